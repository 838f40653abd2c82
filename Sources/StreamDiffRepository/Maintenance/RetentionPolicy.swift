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
    /// The next version has lost many of this keyspace's entries.
    case beforeLoss(KeyspaceName)
    /// It shows later prunes that there was a loss, and when.
    case afterLoss(KeyspaceName)
    /// Its date is far from that of its neighbor, or the newest version is in this machine's future.
    case clock
    case tag(VersionTag)
    /// The tag named this version before its last move.
    case formerTag(VersionTag)
    /// The tag named this version, or had just left it, when the head was lost.
    case lostTag(VersionTag)
    /// It may have had a tag when the head was lost.
    case rebuilt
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
      case .beforeLoss(let keyspace): "before a loss in \(keyspace)"
      case .afterLoss(let keyspace): "after a loss in \(keyspace)"
      case .clock: "doubtful clock"
      case .tag(let name): "tag \(name)"
      case .formerTag(let name): "previous of tag \(name)"
      case .lostTag(let name): "lost tag \(name)"
      case .rebuilt: "from before the rebuild"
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
    /// The keyspaces in which the next candidate has a `KeyspaceLoss`, with their entries in this version.
    package var losses: [KeyspaceName: Int] = [:]
    /// Whether `stable` has named it; `nil` if that is unknown, or the repository has no such channel.
    package var isOnStable: Bool?

    package init(number: UInt64, time: UInt64, keyspaces: [KeyspaceName], emptyKeyspaces: [KeyspaceName] = [])
    {
      (self.number, self.time, self.keyspaces, self.emptyKeyspaces) = (
        number, time, keyspaces, emptyKeyspaces
      )
    }
  }

  /// For how long after a jump of the dates the calendar rules keep one more period.
  private static let doubtSeconds: UInt64 = 30 * 86_400

  /// How many versions stay, in the order of `preferred`.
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
    guard let newest = versions.last else { return [:] }
    var reasons: [UInt64: [Reason]] = [:]
    func keep(_ version: Candidate, _ reason: Reason) { reasons[version.number, default: []].append(reason) }

    keep(newest, .newest)
    if !hasRules { for version in versions.dropLast() { keep(version, .unrestricted) } }
    for position in Self.preferred(among: versions).prefix(last) { keep(versions[position], .last) }
    guard hasRules else { return reasons }
    guard !isBehind(newest.time, now: now) else {
      for version in versions where reasons[version.number] == nil { keep(version, .clock) }
      return reasons
    }
    let clock = VersionClock(versions.map(\.time), now: now)
    if let within, let end = clock.elapsed.last {
      let start = end - min(end, within)
      // After a quiet week, the state of a minute ago is in a version that is a week old.
      for (version, (begin, replaced)) in zip(versions, zip(clock.elapsed, clock.elapsed.dropFirst() + [end]))
      where begin >= start || replaced > start {
        keep(version, .within)
      }
    }
    keepPeriods(of: versions, clock, keep)
    keepLosses(in: versions, clock, keep)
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

  /// The positions in the order in which versions take the places that a rule has: the newest, then those of `stable`, and
  /// last those of other channels. Otherwise previews would push the way back out.
  private static func preferred(among versions: [Candidate]) -> [Int] {
    let older = versions.indices.dropLast().reversed()
    let ranks: [Bool?] = [true, nil, false]
    return [versions.count - 1] + ranks.flatMap { rank in older.filter { versions[$0].isOnStable == rank } }
  }

  /// Whether the rules remove nothing, because this machine's clock is behind the newest version.
  func isBehind(_ newest: UInt64, now: UInt64) -> Bool { hasRules && VersionClock.isFuture(newest, now: now) }

  private func keepPeriods(
    of versions: [Candidate], _ clock: VersionClock, _ keep: (Candidate, Reason) -> Void
  ) {
    guard periods.values.contains(where: { $0 > 0 }) else { return }
    // A clock that has jumped ahead opens a period that must not push a real one out.
    let jump: Int? = versions.indices.dropFirst().last {
      versions[$0].number == versions[$0 - 1].number + 1 && clock.dates[$0] != nil
        && VersionClock.isJump(from: clock.dates[$0 - 1] ?? .max, to: versions[$0].time)
        && clock.present - clock.elapsed[$0] < Self.doubtSeconds
    }
    for period in Period.allCases {
      guard var count = periods[period], count > 0 else { continue }
      if jump != nil { count += 1 }
      var (seen, doubtful): (Set<Int>, Set<Int>) = ([], [])
      for position in Self.preferred(among: versions) where seen.count < count {
        let version: Candidate = versions[position]
        guard let date = clock.dates[position] else {
          // A period with a wrong date keeps its version too, but does not count.
          if doubtful.insert(period.index(of: version.time)).inserted { keep(version, .period(period)) }
          continue
        }
        if seen.insert(period.index(of: date)).inserted {
          keep(version, .period(period))
        } else if version.number == versions[0].number {
          keep(version, .oldest(period))
        }
      }
    }
    if let jump { for version in versions[(jump - 1)...jump] { keep(version, .clock) } }
  }

  /// Of a keyspace's recent losses, the oldest ones keep their versions, and so does the one from the most entries.
  private func keepLosses(
    in versions: [Candidate], _ clock: VersionClock, _ keep: (Candidate, Reason) -> Void
  ) {
    var recent: [KeyspaceName: [(position: Int, entries: Int)]] = [:]
    for position in versions.indices.dropLast()
    where clock.present - clock.elapsed[position + 1] <= KeyspaceLoss.days * 86_400 {
      for (name, entries) in versions[position].losses {
        recent[name, default: []].append((position, entries))
      }
    }
    for (name, losses) in recent.sorted(by: { $0.key < $1.key }) where !forgottenKeyspaces.contains(name) {
      let lastWithEntries: Int? = versions.lastIndex {
        $0.keyspaces.contains(name) && !$0.emptyKeyspaces.contains(name)
      }
      let largest = losses.max { $0.entries < $1.entries }
      // The last version with entries stays anyway.
      for (rank, loss) in losses.enumerated()
      where (rank < KeyspaceLoss.limit || loss.position == largest?.position)
        && loss.position != lastWithEntries
      {
        keep(versions[loss.position], .beforeLoss(name))
        keep(versions[loss.position + 1], .afterLoss(name))
      }
    }
  }

  /// - Returns: `nil` once the grace period is over. It starts again if the clock has jumped since it began.
  func remaining(_ retired: RepositoryHead.Retired, now: UInt64, newest: UInt64) -> RepositoryHead.Retired? {
    guard grace > 0, !forgottenVersions.contains(retired.version.number) else { return nil }
    guard !VersionClock.isFuture(newest, now: now) else { return retired }
    let hasJumped = VersionClock.isJump(from: retired.since + grace, to: now)
    if hasJumped || VersionClock.isFuture(retired.since, now: now) {
      return RepositoryHead.Retired(version: retired.version, since: now)
    }
    return now - min(now, retired.since) >= grace ? nil : retired
  }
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
