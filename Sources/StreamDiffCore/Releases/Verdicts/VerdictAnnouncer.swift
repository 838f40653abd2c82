/// Decides when the changing verdict of one keyspace is worth a message.
///
/// A problem is announced once it has lasted for a moment, and again when more machines have it. It is cleared once it has
/// stayed away for a time that grows with each relapse, so a flapping machine simply counts as sick. The pause between two
/// messages grows too, so a fleet that fails makes only a few.
package struct VerdictAnnouncer: Sendable {
  package struct Announcement: Hashable, Sendable {
    /// All that are announced now, the new and the worse ones first. Without any, the keyspace is healthy again.
    package let problems: [FleetProblem]
    package let isWorse: Bool
  }

  private struct Tracked {
    /// As it was last seen.
    var problem: FleetProblem
    var lastSeen: Duration
    /// The number of machines, at least 1 while the problem exists.
    var size: Int = 0
    var announcedSize: Int = 0
    /// The first and the last sighting of a size that is not announced yet. Short gaps do not restart the wait.
    var worse: (since: Duration, last: Duration)?
    var betterSince: Duration?
    var hasImproved: Bool = false
    var relapses: Int = 0
    var lastRaised: Duration = .zero

    /// When the present size may be announced; `nil` if it is.
    var due: Duration? {
      if size > announcedSize { return worse.map { $0.since + settleTime } }
      return betterSince.map { $0 + recoveryTimes[min(relapses, recoveryTimes.count - 1)] }
    }

    mutating func observe(_ seen: FleetProblem?, now: Duration) {
      size = seen.map { max(1, $0.machines) } ?? 0
      if let seen { (problem, lastSeen) = (seen, now) }
      if size > announcedSize {
        worse = (worse?.since ?? now, now)
      } else if let last = worse?.last, now - last > longestGap {
        worse = nil
      }
      betterSince = size < announcedSize ? betterSince ?? now : nil
    }

    mutating func announce(now: Duration) {
      if size > announcedSize {
        relapses = now - lastRaised > memory ? 0 : relapses + (hasImproved ? 1 : 0)
        lastRaised = now
      }
      hasImproved = size < announcedSize
      (announcedSize, worse, betterSince) = (size, nil, nil)
    }
  }

  package static let settleTime: Duration = .seconds(2)
  /// By the number of relapses.
  package static let recoveryTimes: [Duration] = [.seconds(5), .seconds(30), .seconds(300), .seconds(900)]
  /// After the first, second and each further message of one incident.
  package static let pauses: [Duration] = [.seconds(5), .seconds(20), .seconds(60)]
  private static let longestGap: Duration = .seconds(60)
  /// How long a relapse counts.
  private static let memory: Duration = .seconds(3600)

  private var tracked: [FleetProblem.Key: Tracked] = [:]
  private var messages: Int = 0
  private var pauseEnd: Duration = .zero

  package init() {}

  /// Whether it remembers nothing, and can be thrown away.
  package var isIdle: Bool { tracked.isEmpty }

  /// When an unchanged verdict may be announced; `nil` if it has been.
  package var nextCheck: Duration? {
    let endsIncident = tracked.values.allSatisfy { $0.size == 0 }
    let times = tracked.values.compactMap(\.due)
    guard let first = times.min(), let last = times.max() else { return nil }
    return endsIncident ? min(last, max(first, pauseEnd)) : max(first, pauseEnd)
  }

  package mutating func observe(_ problems: [FleetProblem], now: Duration) -> Announcement? {
    let seen = Dictionary(problems.map { ($0.key, $0) }) { first, _ in first }
    for (key, problem) in seen where tracked[key] == nil {
      tracked[key] = Tracked(problem: problem, lastSeen: now)
    }
    for key in tracked.keys { tracked[key]?.observe(seen[key], now: now) }
    tracked = tracked.filter { $0.value.announcedSize > 0 || now - $0.value.lastSeen <= Self.memory }

    let due = tracked.filter { $0.value.due.map { $0 <= now } ?? false }
    let raised = Set(due.filter { $0.value.size > $0.value.announcedSize }.keys)
    let endsIncident = tracked.allSatisfy {
      $0.value.size == 0 && ($0.value.announcedSize == 0 || due[$0.key] != nil)
    }
    guard !due.isEmpty, now >= pauseEnd || endsIncident else { return nil }
    for key in due.keys { tracked[key]?.announce(now: now) }
    // A problem that has only lost machines is no news.
    guard !raised.isEmpty || due.values.contains(where: { $0.size == 0 }) else { return nil }

    let standing = tracked.values.filter { $0.announcedSize > 0 }.map(\.problem).sorted(
      by: FleetProblem.precedes)
    pauseEnd = standing.isEmpty ? now : now + Self.pauses[min(messages, Self.pauses.count - 1)]
    messages = standing.isEmpty ? 0 : messages + 1
    return Announcement(
      problems: standing.filter { raised.contains($0.key) } + standing.filter { !raised.contains($0.key) },
      isWorse: !raised.isEmpty)
  }
}
