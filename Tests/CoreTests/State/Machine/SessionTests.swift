import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Sessions")
struct SessionTests {
  static let id = SessionID(high: 1, low: 2)
  static let other = SessionID(high: 3, low: 4)

  @Test("repeated operations are skipped, in complete batches and in parts")
  func skipping() throws {
    var state = SessionState()
    let fence = try #require(try state.open(Self.id)).fence
    #expect(fence == LogIndex(1))
    #expect(try state.put(Self.id, 1, count: 5, fence: fence).advance?.operations == 5)
    let again = try #require(try state.put(Self.id, 1, count: 5, fence: fence).advance)
    #expect((again.operations, again.skipped, again.conflicts) == (0, 5, []))
    let part = try #require(try state.put(Self.id, 4, count: 4, fence: fence).advance)
    #expect((part.operations, part.skipped, part.conflicts) == (2, 2, []))
    #expect(part.record.lastOrdinal == Ordinal(7))
    #expect(part.record.appliedIndex == LogIndex(4))
    #expect(state.keys == 7)
    #expect(state.store.sessions.table.records == 1)
  }

  @Test(
    "a batch that does not follow the last one is refused and changes nothing",
    arguments: [
      (7, 1, .gap(expected: Ordinal(6), found: Ordinal(7))), (UInt64.max - 1, 1, nil), (6, 9, .superseded),
    ]
      as [(UInt64, UInt64, StateMachine.Refusal?)])
  func refusals(first: UInt64, fence: UInt64, refusal: StateMachine.Refusal?) throws {
    var state = SessionState()
    _ = try state.open(Self.id)
    _ = try state.put(Self.id, 1, count: 5, fence: LogIndex(1))
    let before = state.store.sessions.records
    let found = try state.put(Self.id, first, fence: LogIndex(fence)).refusal
    #expect(found == refusal ?? .gap(expected: Ordinal(6), found: Ordinal(first)))
    #expect(state.store.sessions.records == before)
    #expect(state.keys == 5)
  }

  @Test("a newer opening refuses batches of the older connection, and continues after the applied ones")
  func fences() throws {
    var state = SessionState()
    let first = try #require(try state.open(Self.id))
    _ = try state.put(Self.id, 1, count: 3, fence: first.fence)
    let second = try #require(try state.open(Self.id))
    #expect((second.lastOrdinal, second.fence) == (Ordinal(3), LogIndex(3)))
    #expect(try state.put(Self.id, 4, fence: first.fence).refusal == .superseded)
    #expect(try state.put(Self.id, 4, fence: .zero).refusal == .superseded)  // nor as a unary call
    #expect(try state.put(Self.id, 4, fence: second.fence).advance?.operations == 1)
    #expect(state.keys == 4)
  }

  @Test("a batch of a session that was never opened is refused; a unary one begins with ordinal 1")
  func beginnings() throws {
    var state = SessionState()
    #expect(try state.put(Self.id, 1, fence: LogIndex(1)).refusal == .sessionUnknown)
    #expect(try state.put(Self.id, 2).refusal == .sessionUnknown)
    #expect(state.store.sessions.records.isEmpty)
    #expect(try state.put(Self.id, 1).advance?.operations == 1)
    #expect(try state.put(Self.id, 3).refusal == .gap(expected: Ordinal(2), found: Ordinal(3)))
    #expect(try state.put(Self.id, 2).advance?.operations == 1)
    #expect(state.keys == 2)
  }

  @Test("the outcome of a unary operation can be asked for again while it is recorded")
  func outcomes() throws {
    var state = SessionState()
    // Every third key is there already: a conflict.
    for ordinal in stride(from: 3, through: 100, by: 3) as StrideThrough<UInt64> {
      let put = Operation(key: SessionState.key(ordinal), change: .put(value: [2]))
      _ = try state.apply(
        .operations(
          OperationBatch(
            keyspace: SessionState.name, kind: .plain, operations: try EncodedOperations([put]))))
    }
    for ordinal in 1...100 as ClosedRange<UInt64> {
      let fresh = try #require(try state.put(Self.id, ordinal).advance)
      let again = try #require(try state.put(Self.id, ordinal).advance)
      #expect((fresh.operations, again.operations, again.skipped) == (1, 0, 1))
      let outcome = fresh.record.outcome(of: Ordinal(ordinal))
      #expect(again.record.outcome(of: Ordinal(ordinal)) == outcome)
      #expect(
        outcome
          == (ordinal.isMultiple(of: 3)
            ? .conflict(LogIndex(state.index.rawValue - 1)) : .applied(LogIndex(state.index.rawValue - 1))))
      #expect(fresh.record.conflicts == ordinal / 3)
      for age in 1...70 as ClosedRange<UInt64> where age < ordinal {
        let old = ordinal - age
        switch again.record.outcome(of: Ordinal(old)) {
        case .applied: #expect(age < 64 && !old.isMultiple(of: 3))
        case .conflict: #expect(age < 64 && old.isMultiple(of: 3))
        case .forgotten: #expect(age >= 64)
        case .unknown: Issue.record("\(old) is unknown")
        }
      }
      #expect(again.record.outcome(of: Ordinal(ordinal + 1)) == .unknown)
      #expect(again.record.outcome(of: .zero) == .unknown)
    }
  }

  @Test("a long batch leaves the outcomes of its last 64", arguments: [1, 63, 64, 65, 200])
  func longBatches(count: Int) throws {
    var state = SessionState()
    let put = Operation(key: SessionState.key(7), change: .put(value: [2]))
    let batch = OperationBatch(
      keyspace: SessionState.name, kind: .plain, operations: try EncodedOperations([put]))
    _ = try state.apply(.operations(batch))
    let fence = try #require(try state.open(Self.id)).fence
    let record = try #require(try state.put(Self.id, 1, count: count, fence: fence).advance).record
    #expect(record.conflicts == (count >= 7 ? 1 : 0))
    let outcome = record.outcome(of: Ordinal(7))
    switch count {
    case ..<7: #expect(outcome == .unknown)
    case ..<71: #expect(outcome == .conflict(state.index))
    default: #expect(outcome == .forgotten)
    }
  }

  @Test("a batch refused for its keyspace's kind uses up no ordinal, and begins no session")
  func kinds() throws {
    var state = SessionState()
    _ = try state.put(Self.id, 1)
    let wrong = StateMachine.Refusal.wrongKind(SessionState.name, is: .plain)
    #expect(try state.put(Self.id, 2, kind: .directory).refusal == wrong)
    #expect(try state.put(Self.other, 1, kind: .directory).refusal == wrong)
    #expect(state.store.sessions.records.keys.map(\.self) == [Self.id])
    #expect(state.store.sessions.table.records == 1)
    #expect(try state.put(Self.id, 2).advance?.operations == 1)
  }

  @Test("at the limit of sessions, a new one is refused and an old one continues")
  func bound() throws {
    var state = SessionState()
    _ = try state.put(Self.id, 1)
    let fence = try #require(try state.open(Self.other)).fence
    state.store.sessions.table.records = Limits.sessionRecords
    let new = SessionID(high: 5, low: 6)
    #expect(try state.put(new, 1).refusal == .tooManySessions)
    #expect(try state.apply(.openSession(SessionOpening(new))).refusal == .tooManySessions)
    #expect(try state.put(Self.id, 2).advance?.operations == 1)
    #expect(
      try state.put(Self.other, 3, fence: fence).refusal == .gap(expected: Ordinal(1), found: Ordinal(3)))
    #expect(try state.open(Self.other) != nil)
  }

  @Test(
    "at the limit of sessions, an election still records its epoch",
    arguments: [FeatureLevel.batches, .ledger])
  func epochAtTheBound(level: FeatureLevel) throws {
    var state = SessionState()
    _ = try state.apply(.featureLevel(level))
    state.store.sessions.table.records = Limits.sessionRecords
    let command = Epoch.opening(EpochID(high: 5, low: 6), term: Term(2), after: Term(1))
    _ = try state.apply(command)
    guard case .openSession(let opening) = command else { preconditionFailure("an epoch opens a session") }
    let keyspace = try #require(opening.writes?.keyspace)
    // A member of the former release would not record it, and the roots would differ.
    let isRecorded = state.store.writer(of: keyspace) != nil
    let records = state.store.sessions.table.records
    #expect(isRecorded == (level == .ledger))
    #expect(records == Limits.sessionRecords)
  }

  // MARK: Expiry

  @Test("a session not used for a lifetime is refused, and its record is removed after another one")
  func expiry() throws {
    var state = SessionState()
    let policy = SessionExpiryPolicy(lifetime: .seconds(10), remembered: .seconds(10))
    _ = try state.put(Self.id, 1)
    let fence = try #require(try state.open(Self.other)).fence
    state.now = LogTime(milliseconds: 6_000)
    _ = try state.put(Self.other, 1000, fence: fence)  // a gap: no use
    _ = try state.put(Self.other, 1, fence: fence)
    state.now = LogTime(milliseconds: 10_000)
    #expect(try state.expire(policy) == nil)
    #expect(try state.put(Self.id, 1).advance?.skipped == 1)  // that was a use
    state.now = LogTime(milliseconds: 16_001)
    #expect(try state.expire(policy) == .expired(forgotten: 0))
    #expect(try state.expire(policy) == nil)
    #expect(try state.put(Self.other, 2, fence: fence).refusal == .sessionExpired)
    #expect(try state.open(Self.other) == nil)
    #expect(try state.put(Self.id, 2).advance?.operations == 1)

    state.now = LogTime(milliseconds: 26_000)
    #expect(try state.expire(policy) == nil)
    state.now = LogTime(milliseconds: 26_001)
    #expect(try state.expire(policy) == .expired(forgotten: 1))
    #expect(Array(state.store.sessions.records.keys) == [Self.id])
    #expect(state.store.sessions.table.records == 1)
    #expect(try state.put(Self.other, 2, fence: fence).refusal == .sessionUnknown)
    // It may begin anew, but not for a sender that knows it was there before.
    #expect(
      try state.apply(.openSession(SessionOpening(Self.other, resumes: true))).refusal == .sessionUnknown)
    state.now = LogTime(milliseconds: 100_000)
    #expect(try state.expire(policy) == .expired(forgotten: 1))
    #expect(state.store.sessions.table.records == 0)
    #expect(try state.expire(policy) == nil)
  }

  @Test("an expired session's first operation is refused while its record exists")
  func lateRetry() throws {
    var state = SessionState()
    let policy = SessionExpiryPolicy(lifetime: .seconds(1), remembered: .seconds(1))
    _ = try state.put(Self.id, 1)
    state.now = LogTime(milliseconds: 1_500)
    _ = try state.expire(policy)
    #expect(try state.put(Self.id, 1).refusal == .sessionExpired)
    #expect(state.keys == 1)
  }

  @Test("an expired session's record outlives a client's retries, however short the lifetime")
  func shortLife() {
    #expect(SessionExpiryPolicy(lifetime: .milliseconds(200)).remembered == .seconds(60))
    #expect(SessionExpiryPolicy().remembered == SessionExpiryPolicy.defaultLifetime)
  }

  @Test("no time or index in the future expires anything, and a bound never moves back")
  func watermark() throws {
    var state = SessionState()
    state.now = LogTime(milliseconds: 5_000)
    _ = try state.put(Self.id, 1)
    let far = LogTime(milliseconds: .max)
    _ = try state.apply(
      .expireSessions(
        SessionExpiry(
          now: LogTime(milliseconds: 6_000), idleSince: far, usedBefore: LogIndex(.max), forgetBefore: .zero
        )))
    #expect(state.store.sessions.table.idleSince == LogTime(milliseconds: 6_000))
    #expect(state.store.sessions.table.usedBefore == state.index)
    let table = state.store.sessions.table
    _ = try state.apply(
      .expireSessions(
        SessionExpiry(
          now: .zero, idleSince: LogTime(milliseconds: 1), usedBefore: LogIndex(1), forgetBefore: .zero)))
    #expect(state.store.sessions.table == table)
    // A leader whose clock is behind: what it stamps counts as now.
    state.now = .zero
    #expect(try state.put(Self.other, 1).advance?.record.used.time == LogTime(milliseconds: 6_000))
    #expect(try state.put(Self.other, 2).advance?.operations == 1)
    #expect(try state.put(Self.id, 2).refusal == .sessionExpired)
  }

  @Test("one command removes a limited number of records; the next continues")
  func forgettingInParts() throws {
    var state = SessionState()
    let count = SessionExpiry.forgottenAtOnce + 10
    for number in 1...UInt64(count) { _ = try state.open(SessionID(high: 0, low: number)) }
    let policy = SessionExpiryPolicy(lifetime: .seconds(1), remembered: .seconds(1))
    state.now = LogTime(milliseconds: 10_000)
    #expect(try state.expire(policy) == .expired(forgotten: SessionExpiry.forgottenAtOnce))
    #expect(state.store.sessions.table.records == 10)
    #expect(try state.expire(policy) == .expired(forgotten: 10))
    #expect(state.store.sessions.records.isEmpty)
  }

  @Test("a busy session's use is recorded no more often than needed; its operations always are")
  func granularity() throws {
    var state = SessionState()
    _ = try state.put(Self.id, 1)
    let first = try #require(state.store.sessions.records[Self.id]).used
    state.now = LogTime(milliseconds: 49)
    #expect(try state.put(Self.id, 2).advance?.record.used == first)
    state.now = LogTime(milliseconds: 50)
    let record = try #require(try state.put(Self.id, 3).advance).record
    #expect(record.used == SessionUse(index: state.index, time: state.now))
    #expect(record.lastOrdinal == Ordinal(3))
  }

  @Test("times saturate at the limits of their type")
  func times() {
    #expect(LogTime(milliseconds: 5) - .seconds(1) == .zero)
    #expect(LogTime(milliseconds: .max) + .seconds(1) == LogTime(milliseconds: .max))
    #expect(LogTime.zero + .microseconds(1999) == LogTime(milliseconds: 1))
    #expect(LogTime(milliseconds: 7) + .seconds(-1) == LogTime(milliseconds: 7))
  }
}
