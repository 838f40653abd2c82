import Glibc
package import StreamDiffCore

/// Decides which versions of a repository stay. A version stays if any rule keeps it.
package struct RetentionPolicy: Hashable, Sendable {
  /// A unit of the calendar in UTC. Weeks begin on Monday.
  package enum Period: String, CaseIterable, Sendable {
    case hourly, daily, weekly, monthly, yearly
  }

  package enum Reason: Hashable, Sendable, CustomStringConvertible {
    case newest, last, within
    /// The newest version of its period.
    case period(Period)
    /// The oldest version, while there are fewer periods than the rule asks for.
    case oldest(Period)
    /// No later version has this keyspace.
    case lastWith(KeyspaceName)
    /// In all later versions, this keyspace is empty or missing.
    case lastWithEntries(KeyspaceName)
    /// The policy has no rules.
    case unrestricted

    package var description: String {
      switch self {
      case .newest: "newest"
      case .last: "last"
      case .within: "within"
      case .period(let period): period.rawValue
      case .oldest(let period): "oldest \(period.rawValue)"
      case .lastWith(let keyspace): "last with keyspace \(keyspace)"
      case .lastWithEntries(let keyspace): "last with entries in \(keyspace)"
      case .unrestricted: "no policy"
      }
    }
  }

  /// What the policy needs to know about a version.
  package struct Candidate: Hashable, Sendable {
    package let number: UInt64
    /// Seconds since 1970, by the writer's clock.
    package let time: UInt64
    package let keyspaces: [KeyspaceName]
    /// Those of `keyspaces` that have no entries.
    package var emptyKeyspaces: [KeyspaceName]

    package init(number: UInt64, time: UInt64, keyspaces: [KeyspaceName], emptyKeyspaces: [KeyspaceName] = [])
    {
      (self.number, self.time, self.keyspaces, self.emptyKeyspaces) = (
        number, time, keyspaces, emptyKeyspaces
      )
    }
  }

  /// How many of the newest versions stay.
  package var last = 0
  /// For how many periods the newest version stays. Periods without a version do not count.
  package var periods: [Period: Int] = [:]
  /// Versions stay that were the latest at any time in this many seconds before the newest.
  package var within: UInt64?
  /// For how many seconds the objects of a removed version stay, so that running readers can finish.
  package var grace: UInt64 = 3600
  /// Keyspaces whose last version may be removed.
  package var forgottenKeyspaces: Set<KeyspaceName> = []
  /// Versions that go whatever the rules say, without a grace period. Their manifests may be unreadable.
  package var forgottenVersions: Set<UInt64> = []

  package init() {}

  /// Without rules, every version stays.
  package var hasRules: Bool { last > 0 || within != nil || periods.values.contains { $0 > 0 } }

  /// - Parameter versions: in ascending order of their numbers. Their times need not ascend.
  /// - Returns: the versions that stay, by number, each with at least one reason.
  package func reasons(toKeep versions: [Candidate], now: UInt64) -> [UInt64: [Reason]] {
    guard let newest = versions.last, let oldest = versions.first else { return [:] }
    var reasons: [UInt64: [Reason]] = [:]
    func keep(_ version: Candidate, _ reason: Reason) { reasons[version.number, default: []].append(reason) }

    keep(newest, .newest)
    if !hasRules { for version in versions.dropLast() { keep(version, .unrestricted) } }
    for version in versions.suffix(last) { keep(version, .last) }
    if let within {
      // A writer whose clock is far ahead must not make all other versions look old.
      let end = min(newest.time, now)
      let start = end - min(end, within)
      // After a quiet week, the state of a minute ago is in a version that is a week old.
      for (version, next) in zip(versions, versions.dropFirst() + [newest])
      where version.time >= start || next.time > start {
        keep(version, .within)
      }
    }
    for period in Period.allCases {
      let count = periods[period] ?? 0
      var seen: Set<Int> = []
      for version in versions.reversed() where seen.count < count {
        if seen.insert(period.index(of: version.time)).inserted {
          keep(version, .period(period))
        } else if version == oldest {
          keep(version, .oldest(period))
        }
      }
    }
    var (held, heldWithEntries) = (forgottenKeyspaces, forgottenKeyspaces)
    for version in versions.reversed() {
      let isKept = reasons[version.number] != nil
      let empty = Set(version.emptyKeyspaces)
      for keyspace in version.keyspaces {
        let isLast = held.insert(keyspace).inserted
        let isLastWithEntries = !empty.contains(keyspace) && heldWithEntries.insert(keyspace).inserted
        guard !isKept, isLast || isLastWithEntries else { continue }
        keep(version, isLast ? .lastWith(keyspace) : .lastWithEntries(keyspace))
      }
    }
    return reasons
  }

  /// Whether the grace period of a version that was removed at `time` is over.
  func hasExpired(retiredAt time: UInt64, now: UInt64) -> Bool { now - min(now, time) >= grace }
}

extension RetentionPolicy.Period {
  /// Equal for two times if and only if they are in the same period.
  fileprivate func index(of time: UInt64) -> Int {
    let day = Int(time / 86_400)
    switch self {
    case .hourly: return Int(time / 3600)
    case .daily: return day
    case .weekly: return (day + 3) / 7  // day 0 was a Thursday
    case .monthly, .yearly:
      var seconds = time_t(clamping: time)
      var date = tm()
      guard gmtime_r(&seconds, &date) != nil else { return .max }
      return Int(date.tm_year) * 12 + (self == .monthly ? Int(date.tm_mon) : 0)
    }
  }
}
