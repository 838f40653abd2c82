/// The part of the replicated state that concerns all sessions.
public struct SessionTable: Hashable, Sendable {
  /// The latest time in any applied entry.
  public var clock = LogTime.zero
  /// A session last used before this time and before `usedBefore` is expired: its operations are refused, whether its
  /// record still exists or not.
  public var idleSince = LogTime.zero
  public var usedBefore = LogIndex.zero
  /// The number of records, including those of expired sessions.
  public var records = 0

  public init() {}

  public func isExpired(_ use: SessionUse) -> Bool { use.time < idleSince && use.index < usedBefore }

  mutating func advance(to time: LogTime) { clock = max(clock, time) }

  /// Finds the oldest use that is not expired, by binary search: times rise with indices, so expired uses come first.
  /// - Parameter first: returns the first use at or after an index. Called about sixty times at most.
  public func oldestAlive<Failure: Error>(
    _ first: (LogIndex) throws(Failure) -> SessionUse?
  ) throws(Failure) -> SessionUse? {
    var (low, high) = (LogIndex.zero, usedBefore)
    while low < high {
      let middle = low + (high - low) / 2
      if let use = try first(middle), isExpired(use) { low = use.index + 1 } else { high = middle }
    }
    return try first(low)
  }

  /// Decides whether a batch may be applied, and which part of it is new.
  func admit(
    _ id: SessionID, first: Ordinal, count: Int, fence: LogIndex, record: SessionRecord?, at index: LogIndex
  ) -> Admission {
    guard let record else {
      guard fence == .zero, first == Ordinal(1) else { return .refused(.sessionUnknown) }
      guard records < Limits.sessionRecords else { return .refused(.tooManySessions) }
      return .admitted(SessionRecord(id: id, used: SessionUse(index: index, time: clock)), skipping: 0)
    }
    guard !isExpired(record.used) else { return .refused(.sessionExpired) }
    guard record.fence != SessionRecord.revoked else { return .refused(.revoked) }
    guard fence == record.fence else { return .refused(.superseded) }
    let expected = record.lastOrdinal + 1
    guard first <= expected else { return .refused(.gap(expected: expected, found: first)) }
    return .admitted(record, skipping: Int(min(expected - first, UInt64(count))))
  }

  /// The reason for which a session must not be opened; `nil` if it may.
  func refusal(of opening: SessionOpening, record: SessionRecord?) -> StateMachine.Refusal? {
    if let record { return isExpired(record.used) ? .sessionExpired : nil }
    if opening.resumes { return .sessionUnknown }
    return records < Limits.sessionRecords ? nil : .tooManySessions
  }

  enum Admission {
    case refused(StateMachine.Refusal)
    /// The first `skipping` operations of the batch have been decided before.
    case admitted(SessionRecord, skipping: Int)
  }
}

/// Decides when a leader proposes that sessions expire. The record of an expired session is kept for another lifetime,
/// and for at least a minute, so that a late retry of its first operation is refused instead of starting a new session.
///
/// All members must agree on the expiry, so it follows the time that the leader writes into the log, which stands still
/// without a leader. Once the record is gone, a retry of the first operation looks like a new write, and is applied
/// again. A sender that says it was connected before is refused even then.
public struct SessionExpiryPolicy: Hashable, Sendable {
  public static let defaultLifetime = Duration.seconds(3600)
  /// The permitted lifetimes: from a few times `SessionRecord.useGranularity` to a month.
  public static let lifetimes = Duration.milliseconds(200)...Duration.seconds(31 * 86400)

  /// A session expires when it has not been used for this long.
  public let lifetime: Duration
  /// How long the record of an expired session is kept: longer than a client retries a single write.
  public let remembered: Duration

  /// - Parameter remembered: `nil` for the lifetime, or a minute if that is longer.
  public init(lifetime: Duration = defaultLifetime, remembered: Duration? = nil) {
    precondition(Self.lifetimes.contains(lifetime), "a session lifetime of \(lifetime)")
    self.lifetime = lifetime
    self.remembered = remembered ?? max(lifetime, .seconds(60))
  }

  /// The interval between checks. Sessions may live that much longer: a sixteenth of the lifetime, or a minute.
  public var period: Duration { min(lifetime / 16, .seconds(60)) }

  /// - Parameters:
  ///   - now: the group's time.
  ///   - next: the index of the next entry, or one before it.
  ///   - oldest: the oldest use in any record.
  ///   - oldestAlive: the oldest use that is not expired.
  /// - Returns: `nil` when there is nothing to expire or to remove.
  public func command(
    now: LogTime, next: LogIndex, oldest: SessionUse?, oldestAlive: SessionUse?
  ) -> Command? {
    let expiry = SessionExpiry(
      now: now, idleSince: now - lifetime, usedBefore: next, forgetBefore: now - (lifetime + remembered))
    let isDue =
      (oldestAlive.map { $0.time < expiry.idleSince && $0.index < next } ?? false)
      || (oldest.map { $0.time < expiry.forgetBefore && $0.index < next } ?? false)
    return isDue ? .expireSessions(expiry) : nil
  }
}

/// The replicated state of one session. Senders number their operations; the record holds how far they have been
/// decided, so that none is applied twice.
public struct SessionRecord: Hashable, Sendable {
  /// How many of the last operations have a recorded outcome, one bit each. Unary sessions need only the last one.
  public static let outcomesKept = 64

  /// A use is recorded only if the recorded one is at least this old. The index of uses, which has a key for each, then
  /// changes at most twenty times a second per busy session. Short compared with any lifetime.
  static let useGranularity = Duration.milliseconds(50)

  public var id: SessionID
  /// The last operation that has been decided: it and all before it were applied or were conflicts.
  public var lastOrdinal = Ordinal.zero
  /// The log index that decided `lastOrdinal`.
  public var appliedIndex = LogIndex.zero
  /// The number of operations that had no effect because their expectation did not hold.
  public var conflicts: UInt64 = 0
  /// Bit n: operation `lastOrdinal` - n was a conflict.
  public var conflictMask: UInt64 = 0
  /// The log index of the entry that last opened the session; zero for sessions of unary calls. Operations with another
  /// fence are refused.
  public var fence = LogIndex.zero
  /// The fence of a session that lost its keyspace (`KeyspaceWriter`), until it is opened again.
  static let revoked = LogIndex.maximum
  public var used: SessionUse

  public init(id: SessionID, used: SessionUse) { (self.id, self.used) = (id, used) }

  /// The recorded outcome of an operation.
  public enum Outcome: Hashable, Sendable {
    /// Applied at this index. For all but the last operation, the index may be a later one.
    case applied(LogIndex)
    /// Had no effect, with an index as for `applied`.
    case conflict(LogIndex)
    /// Decided too long ago: the outcome is no longer recorded.
    case forgotten
    /// Not received yet.
    case unknown
  }

  public func outcome(of ordinal: Ordinal) -> Outcome {
    guard ordinal > .zero, ordinal <= lastOrdinal else { return .unknown }
    let age = lastOrdinal - ordinal
    guard age < UInt64(Self.outcomesKept) else { return .forgotten }
    return conflictMask >> age & 1 == 1 ? .conflict(appliedIndex) : .applied(appliedIndex)
  }

  /// Records the outcomes of the next `count` operations.
  mutating func advance(by count: Int, conflicts refused: [Ordinal], at index: LogIndex) {
    lastOrdinal = lastOrdinal + UInt64(count)
    conflictMask = count < Self.outcomesKept ? conflictMask << UInt64(count) : 0
    for ordinal in refused where lastOrdinal - ordinal < UInt64(Self.outcomesKept) {
      conflictMask |= 1 << (lastOrdinal - ordinal)
    }
    conflicts += UInt64(refused.count)
    appliedIndex = index
  }

  mutating func use(_ use: SessionUse) {
    if use.time >= used.time + Self.useGranularity { used = use }
  }
}

/// The last use of a session: the index of the log entry, which uses no other session, and its time.
public struct SessionUse: Hashable, Sendable {
  public var index: LogIndex
  public var time: LogTime

  public init(index: LogIndex, time: LogTime) { (self.index, self.time) = (index, time) }
}
