/// Decides when a leader holds due keys back, because their clients have had no chance to refresh them.
///
/// That is so after an election, a regained quorum, a pause of the process, or a time in which refreshes were refused.
package struct RefreshWindow: Sendable {
  /// What the leader knows at one instant.
  package struct Conditions: Sendable {
    /// When it began to serve.
    package var leadingSince: Duration
    /// The time since a majority last answered it; `nil` if it is the only voter.
    package var quorumSilence: Duration?
    /// Whether a full disk or a wrong clock makes it refuse refreshes.
    package var refusesRefreshes: Bool

    package init(leadingSince: Duration, quorumSilence: Duration?, refusesRefreshes: Bool) {
      self.leadingSince = leadingSince
      self.quorumSilence = quorumSilence
      self.refusesRefreshes = refusesRefreshes
    }
  }

  package enum Phase: Hashable, Sendable {
    /// Clients cannot refresh, so nothing is deleted.
    case interrupted
    /// Clients can refresh again. Only keys that `HeldExpiry` has released are deleted.
    case refreshing
    case expiring
  }

  private let length: Duration
  /// After this silence the leader proposes no deletions, since they would commit ahead of the refreshes that clients repeat.
  /// Twice this is an outage.
  private let doubt: Duration
  private var end = Duration.zero
  private var lastCheck: Duration?

  package init(length: Duration, timers: RaftTimers) {
    self.length = length
    doubt = max(.seconds(1), timers.heartbeat * 4)
  }

  /// Call it at least once a second while keys have deadlines. In a group, a longer gap counts as a pause of the process.
  package mutating func phase(under conditions: Conditions, now: Duration) -> Phase {
    defer { lastCheck = now }
    if let silence = conditions.quorumSilence {
      end = max(end, conditions.leadingSince + length)
      if max(silence, now - (lastCheck ?? now)) > doubt * 2 { end = now + length }
    }
    if conditions.refusesRefreshes { end = now + length }
    if conditions.refusesRefreshes || conditions.quorumSilence ?? .zero > doubt { return .interrupted }
    return now < end ? .refreshing : .expiring
  }

  /// The caller stops checking, because it does not lead or no key has a deadline.
  package mutating func suspend() { lastCheck = nil }
}

/// Counts the seconds in which leaders have held due keys back, so that repeated elections cannot put off expiry without bound.
///
/// The seconds form periods. When one ends, the keys that were due at its start are released: no leader holds them back any more.
/// It is a `DisguisedRecord` with three little-endian integers:
///
///     released u64, or 0 | start of the period u64 | seconds u64
///
/// If the table of control records has no room for it, only a leader that outlasts its window deletes keys.
package struct HeldExpiry: Hashable, Sendable {
  package static let key = ControlKey(kind: .zones, keyspace: DisguisedRecord.heldExpiry.name(0))

  /// The latest deadline that is released.
  package private(set) var released: KeyDeadline?
  private var periodStart: KeyDeadline?
  private var seconds: UInt64 = 0

  package init(in controls: ControlTable) {
    var reader = LittleEndianReader(controls[Self.key] ?? [])
    released = reader.u64().flatMap { KeyDeadline(unixMilliseconds: $0) }
    periodStart = reader.u64().flatMap { KeyDeadline(unixMilliseconds: $0) }
    seconds = reader.u64() ?? 0
  }

  /// Counts a second at its start, so that shorter terms count too.
  package mutating func countSecond(at time: KeyDeadline, ofPeriod length: UInt64) {
    if periodStart == nil || seconds >= length { (released, periodStart, seconds) = (periodStart, time, 0) }
    seconds += 1
  }

  package func encode() -> [UInt8] {
    let fields: [UInt64] = [released?.unixMilliseconds ?? 0, periodStart?.unixMilliseconds ?? 0, seconds]
    return fields.flatMap { [UInt8](littleEndian: $0) }
  }
}
