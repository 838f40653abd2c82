import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// A client that competes for one lock, as the manual's recipe does.
struct LockClient {
  /// One put, however often it is sent.
  struct Claim {
    let session: SessionID
    /// When it was first sent, on a correct clock.
    let start: KeyDeadline
    /// The answer to the last attempt, and the deadline that this attempt computed.
    let answer = AsyncCondition<(applied: Applied, deadline: KeyDeadline)?>(nil)
    /// The log around the first attempt, which the leader searches for the answer to a retry.
    let history = AsyncCondition<LogHistory.Answer?>(nil)
  }

  static let count = 3
  static let ttl = Duration.seconds(3)
  static let key = Array("lock".utf8)

  var claim: Claim?
  /// The value and the fencing token of its last success, and until when it trusts that.
  var held: (value: [UInt8], token: LogIndex, until: KeyDeadline)?
}

extension VirtualGroup {
  mutating func useLock(by client: Int) throws {
    guard expiry?.hasEnded == false, let state = expiry?.locks[client] else { return }
    var pause = Duration.milliseconds(100 + random.below(300))
    defer { simulation.add(.lock(client: client), after: pause) }
    guard let leader = anyLeader(), leader.replica.store.featureLevel >= .deadlines else { return }
    if let held = state.held {
      // It also releases a lock that may have passed to another client.
      guard random.oneIn(held.until > trueTime ? 20 : 2) else { return }
      expiry?.locks[client].held = nil
      if random.oneIn(2) { try release(held.value, on: leader) }
      return
    }
    let claim =
      state.claim ?? LockClient.Claim(session: SessionID(high: 2, low: random.next()), start: trueTime)
    expiry?.locks[client].claim = claim
    guard let (applied, deadline) = claim.answer.withLock({ $0.take() }) else {
      return try send(claim, to: leader)
    }
    guard case .advanced(let advance) = applied.outcome,
      case .applied(let index) = advance.record.outcome(of: Ordinal(1))
    else {
      expiry?.locks[client].claim = nil
      return
    }
    guard advance.operations == 0 else {
      // The reply is lost, and the retry comes after the lock may have expired.
      if random.oneIn(2) {
        pause = .milliseconds(random.below(8000))
        return
      }
      return try take(claim, by: client, token: index, deadline: deadline)
    }
    var own: KeyDeadline?
    if case .sections(let sections)? = claim.history.withLock({ $0 }),
      let entry = try? sections.first.map(LogSectionReader().read)?.first(where: { $0.index == index })
    {
      own = try Command(decoding: entry.payload).deadline(setBy: claim.session, Ordinal(1))
      guard own != nil else { throw Broken("entry \(index.rawValue) lacks the deadline of a repeated put") }
      expiry?.count(.repeatedClaim)
    }
    try take(claim, by: client, token: index, deadline: own)
  }

  private mutating func send(_ claim: LockClient.Claim, to leader: VirtualProcess) throws {
    guard let deadline = try origin(on: leader).map({ $0 + LockClient.ttl }) else { return }
    let put = Operation(
      key: LockClient.key, expectation: .absent, value: claim.session.bytes, deadline: deadline)
    let batch = OperationBatch(
      keyspace: ExpiryWorkload.name, kind: .plain, session: claim.session,
      operations: try EncodedOperations([put]))
    try? leader.replica.submit(.operations(batch), now: leader.time(at: simulation.now)) {
      [log = leader.replica.logHistory] result in
      guard let applied = try? result.get() else { return }
      claim.answer.withLock { $0 = (applied, deadline) }
      guard case .advanced(let advance) = applied.outcome, advance.operations == 0 else { return }
      let first = advance.record.appliedIndex
      log.locate(first...first, isForWatcher: false) { found in claim.history.withLock { $0 = found } }
    }
    simulation.schedule(leader)
  }

  /// The client trusts the lock for its TTL from the first attempt, and also until the deadline that it was told.
  private mutating func take(
    _ claim: LockClient.Claim, by client: Int, token: LogIndex, deadline: KeyDeadline?
  )
    throws
  {
    expiry?.locks[client].claim = nil
    let promised = claim.start + (LockClient.ttl - ExpiryWorkload.clockBound)
    let until = max(promised, deadline ?? promised) + (.zero - ExpiryWorkload.clockNoise)
    guard until > trueTime else {
      expiry?.count(.lateClaim)
      return
    }
    for other in expiry?.locks.compactMap(\.held) ?? [] where other.until > trueTime {
      throw Broken("two clients hold one lock, with the tokens \(other.token.rawValue) and \(token.rawValue)")
    }
    expiry?.locks[client].held = (claim.session.bytes, token, until)
    expiry?.count(.heldLock)
  }

  private mutating func release(_ value: [UInt8], on leader: VirtualProcess) throws {
    var hash = SHA256()
    let own = EntryDigest.of(key: LockClient.key, value: value, using: &hash)
    let deletion = Operation(key: LockClient.key, expectation: .digest(own), change: .delete)
    let batch = OperationBatch(
      keyspace: ExpiryWorkload.name, kind: .plain, operations: try EncodedOperations([deletion]))
    send(.operations(batch), to: leader)
  }
}
