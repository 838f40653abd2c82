import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffSync
import StreamDiffTransport
import StreamDiffWire

/// The leader's side of a put with a TTL, and of `Expire`.
extension KeyValueService {
  /// What a write with a deadline has done.
  private struct Outcome {
    var index: LogIndex
    /// Whether the key was absent, or was not what a put expected.
    var isConflict = false
    var deadline: KeyDeadline?
  }

  /// Conflicts with every state. It uses up an ordinal without needing `FeatureLevel.deadlines`.
  private static func conflictingOperation(on key: [UInt8]) -> Operation {
    var hash = SHA256()
    // No entry has this digest, because no key is empty.
    let digest = EntryDigest.of(key: [], value: [], using: &hash)
    return Operation(key: key, expectation: .digest(digest), change: .delete)
  }

  func put(_ request: PutRequest, for ttl: TimeToLive, _ call: UnaryCall) throws {
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .putExpiring)
    let completion: @Sendable (Outcome) throws -> Void = { [counters] outcome in
      guard !outcome.isConflict else { throw Self.conflict(at: outcome.index) }
      counters.put.add(1)
      var response = PutResponse(index: outcome.index)
      response.deadline = outcome.deadline
      call.respond(response.encode())
    }
    try Self.check(key: request.key)
    try admitDeadlines(in: target.keyspace)
    let propose: @Sendable () throws -> Void = { [self] in
      let deadline = KeyDeadline.now + ttl.duration
      let operation = Operation(
        key: request.key, expectation: request.expectation, value: request.value, deadline: deadline)
      try write(operation, to: target, call) { [self] in
        try report($0, of: request.key, setting: deadline, target, call, to: completion)
      }
    }
    if replica.store.featureLevel >= .deadlines { return try propose() }
    // Checks the size of the value.
    _ = try EncodedOperations([Operation(key: request.key, change: .put(value: request.value))])
    beforeFirstDeadline(of: request.key, target, call, propose) { [self] current in
      var hash = SHA256()
      let digest = current.map { EntryDigest.of(key: request.key, value: $0, using: &hash) }
      if [.any, digest.map(Expectation.digest) ?? .absent].contains(request.expectation) { return false }
      try write(Self.conflictingOperation(on: request.key), to: target, call) {
        try completion(Self.outcome(of: $0, target.ordinal))
      }
      return true
    }
  }

  func expireNow(_ call: UnaryCall) throws {
    let request = try ExpireRequest(decoding: call.request)
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .expire)
    let completion: @Sendable (Outcome) -> Void = { [self] outcome in
      counters.expire.add(1)
      var response = ExpireResponse(
        index: outcome.index, isFound: !outcome.isConflict, deadline: outcome.deadline)
      response.lacksKeyspace = outcome.isConflict && lacks(target.keyspace)
      call.respond(response.encode())
    }
    try Self.check(key: request.key)
    try admitDeadlines(in: target.keyspace)
    let propose: @Sendable () throws -> Void = { [self] in
      let deadline = request.ttl.map { KeyDeadline.now + $0.duration }
      var deadlines = target
      deadlines.keyspace = target.keyspace.deadlines
      try write(Operation(settingDeadline: deadline, of: request.key), to: deadlines, call) { [self] in
        try report($0, of: request.key, setting: deadline, target, call, to: completion)
      }
    }
    if replica.store.featureLevel >= .deadlines { return try propose() }
    beforeFirstDeadline(of: request.key, target, call, propose) { [self] current in
      if current != nil, request.ttl != nil { return false }
      // The session must record a conflict exactly if the key is absent, since a retry is answered from it. A deletion
      // from a keyspace that does not exist succeeds without an effect.
      var (operation, place) = (Self.conflictingOperation(on: request.key), target)
      if current != nil {
        operation.expectation = .absent
        place.keyspace = try Self.keyspace("unused-\(UInt64.random(in: 0 ... .max))")
      }
      try write(operation, to: place, call) { completion(try Self.outcome(of: $0, target.ordinal)) }
      return true
    }
  }

  /// Raises the feature level and proposes the write, unless that is refused or would set no deadline. The level
  /// prevents a downgrade, so such a call must not raise it.
  /// - Parameter answer: gets the key's value in a state without deadlines, and returns whether it has taken the call.
  private func beforeFirstDeadline(
    of key: [UInt8], _ target: WriteTarget, _ call: UnaryCall,
    _ propose: @escaping @Sendable () throws -> Void,
    unless answer: @escaping @Sendable ([UInt8]?) throws -> Bool
  ) {
    Task {
      do {
        try await replica.waitUntilCurrent()
        let name = target.keyspace
        let value = try await pool.run { [replica] () -> [UInt8]? in
          let view = try replica.view()
          if let refusal = view.refusal(ofDeadlinesIn: name) { throw SyncProtocolError(refusal) }
          return try view.keyspace(named: name).flatMap { try view.get(key, in: $0) }
        }
        // The level never falls, so the view had no deadlines either.
        if replica.store.featureLevel < .deadlines, try answer(value) { return }
        // A full disk would accept the level, and then refuse the write.
        if replica.store.featureLevel < .deadlines, let refusal = replica.refusalOfData { throw refusal }
        try await replica.require(.deadlines)
        try propose()
      } catch {
        fail(call, target.method.rawValue, error)
      }
    }
  }

  /// A session does not record deadlines, and a repeated call has computed a later one than was applied. Such a call
  /// reports the key's current deadline.
  private func report(
    _ result: WriteResult, of key: [UInt8], setting deadline: KeyDeadline?, _ target: WriteTarget,
    _ call: UnaryCall, to completion: @escaping @Sendable (Outcome) throws -> Void
  ) throws {
    let outcome = try Self.outcome(of: result, target.ordinal)
    guard !outcome.isConflict, deadline != nil else { return try completion(outcome) }
    guard case .advanced(let advance) = result.outcome, advance.operations == 0 else {
      return try completion(Outcome(index: outcome.index, deadline: deadline))
    }
    Task {
      do {
        let current = try await currentDeadline(of: key, in: target.keyspace, call)
        try completion(Outcome(index: outcome.index, deadline: current))
      } catch {
        // The write was applied, so the client must not learn the opposite from the error of a read.
        call.fail(
          GRPCStatus(.unavailable, "the write was applied, but its deadline cannot be read: \(error)"))
      }
    }
  }

  private static func outcome(of result: WriteResult, _ ordinal: Ordinal) throws -> Outcome {
    let (index, isConflict) = try decision(of: result, ordinal)
    return Outcome(index: index, isConflict: isConflict)
  }
}

extension StateView {
  /// Why the state machine would refuse a client's deadline in this keyspace.
  fileprivate func refusal(ofDeadlinesIn name: KeyspaceName) -> StateMachine.Refusal? {
    if let refusal = controls.mirrorRefusal(toChange: name) { return refusal }
    if isVersioned(name) { return .version(name, .versioned) }
    return keyspace(named: name)?.kind == .directory ? .wrongKind(name, is: .directory) : nil
  }
}
