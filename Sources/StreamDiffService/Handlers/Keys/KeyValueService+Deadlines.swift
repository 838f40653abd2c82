import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// The leader's side of a put with a TTL, and of `Expire` and `ExpireIf`.
extension KeyValueService {
  /// What a write with a deadline has done.
  private struct Outcome {
    var index: LogIndex
    /// Whether the key was absent, or was not what a put expected.
    var isConflict = false
    var deadline: KeyDeadline?
  }

  /// Conflicts with every state. It only uses up an ordinal.
  private static func conflictingOperation(on key: [UInt8]) -> Operation {
    var hash = SHA256()
    // No entry has this digest, because no key is empty.
    let digest = EntryDigest.of(key: [], value: [], using: &hash)
    return Operation(key: key, expectation: .digest(digest), change: .delete)
  }

  private static func expectation(of key: [UInt8], holding value: [UInt8]?) -> Expectation {
    var hash = SHA256()
    return value.map { .digest(EntryDigest.of(key: key, value: $0, using: &hash)) } ?? .absent
  }

  func put(_ request: PutRequest, for ttl: TimeToLive, _ call: UnaryCall) throws {
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .putExpiring)
    let completion: @Sendable (Outcome) throws -> Void = { [counters] outcome in
      guard !outcome.isConflict else {
        guard request.expectation == .any else { throw Self.conflict(at: outcome.index) }
        throw GRPCStatus(.failedPrecondition, "the key has changed, and the disk is too full for a new value")
      }
      counters.put.add(1)
      var response = PutResponse(index: outcome.index)
      response.deadline = outcome.deadline
      call.respond(response.encode())
    }
    try Self.check(key: request.key)
    try admitDeadlines(in: target.keyspace)
    try prepare(ttl, for: request.key, target, call) { [self] deadline, refreshed in
      var operation = Operation(
        key: request.key, expectation: request.expectation, value: request.value, deadline: deadline)
      // A full disk takes the put only in the form of a refresh.
      if let refreshed, refreshed == request.value, request.expectation == .any {
        operation.expectation = Self.expectation(of: request.key, holding: refreshed)
      }
      try write(operation, to: target, call) { [self] in
        try report($0, of: request.key, setting: deadline, target, call, to: completion)
      }
    }
  }

  func expireNow(_ call: UnaryCall) throws {
    let request = try ExpireRequest(decoding: call.request)
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .expire)
    let completion: @Sendable (Outcome) -> Void = { [self] outcome in
      counters.expire.add(1)
      var response = ExpireResponse(
        index: outcome.index, isFound: !outcome.isConflict, deadline: outcome.deadline)
      response.lacksKeyspace = outcome.isConflict && lacked(target.keyspace, at: outcome.index)
      call.respond(response.encode())
    }
    try Self.check(key: request.key)
    try admitDeadlines(in: target.keyspace)
    try prepare(request.ttl, for: request.key, target, call) { [self] deadline, _ in
      var deadlines = target
      deadlines.keyspace = target.keyspace.deadlines
      try write(Operation(settingDeadline: deadline, of: request.key), to: deadlines, call) { [self] in
        try report($0, of: request.key, setting: deadline, target, call, to: completion)
      }
    }
  }

  /// Proposes the key's value again with the new deadline, on the condition that the key still holds it.
  func expireIfNow(_ call: UnaryCall) throws {
    let conditional = try ExpireIfRequest(decoding: call.request)
    let (request, expected) = (conditional.expire, Expectation.digest(conditional.expected))
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .expireIf)
    let completion: @Sendable (Outcome) throws -> Void = { [counters] outcome in
      guard !outcome.isConflict else { throw Self.conflict(at: outcome.index) }
      counters.expire.add(1)
      call.respond(ExpireResponse(index: outcome.index, isFound: true, deadline: outcome.deadline).encode())
    }
    try Self.check(key: request.key)
    try admitDeadlines(in: target.keyspace)
    later(target, call) { [self] in
      let current = try await currentEntry(of: request.key, in: target.keyspace, call)
      guard let value = current.value, Self.expectation(of: request.key, holding: value) == expected else {
        // The session records the conflict, or knows that an earlier attempt succeeded.
        return try write(Self.conflictingOperation(on: request.key), to: target, call) { [self] in
          try report($0, of: request.key, setting: nil, target, call, to: completion)
        }
      }
      try prepare(request.ttl, for: request.key, target, call) { [self] deadline, _ in
        let operation = Operation(key: request.key, expectation: expected, value: value, deadline: deadline)
        try write(operation, to: target, call) { [self] in
          try report($0, of: request.key, setting: deadline, target, call, to: completion)
        }
      }
    }
  }

  /// Computes a write's deadline by a clock that the group confirms. On a full disk, it refuses a key's first deadline.
  /// - Parameter propose: gets the deadline, and on a full disk the key's value.
  private func prepare(
    _ ttl: TimeToLive?, for key: [UInt8], _ target: WriteTarget, _ call: UnaryCall,
    propose: @escaping @Sendable (KeyDeadline?, _ refreshed: [UInt8]?) throws -> Void
  ) throws {
    guard let ttl else { return try propose(nil, nil) }
    let shortage: ReplicaError? = isOwnedByStore(target.keyspace) ? nil : replica.refusalOfData
    if shortage == nil, let origin = replica.clockVerdict?.origin {
      return try propose(origin + ttl.duration, nil)
    }
    later(target, call) { [self] in
      var refreshed: [UInt8]?
      if let shortage {
        let current = try await currentEntry(of: key, in: target.keyspace, call)
        // An `Expire` of an absent key adds nothing either, and tells its client that the key is gone.
        guard current.deadline != nil || current.value == nil && target.method == .expire else {
          throw shortage
        }
        refreshed = current.value
      }
      try propose(try await replica.waitForOrigin() + ttl.duration, refreshed)
    }
  }

  private func later(
    _ target: WriteTarget, _ call: UnaryCall, _ body: @escaping @Sendable () async throws -> Void
  ) {
    Task {
      do { try await body() } catch { fail(call, target.method.rawValue, error) }
    }
  }

  /// Reports a write's outcome. A repeated call has computed a later deadline than was applied, and reports that of its first
  /// attempt instead, or none if that is no longer known.
  private func report(
    _ result: WriteResult, of key: [UInt8], setting deadline: KeyDeadline?, _ target: WriteTarget,
    _ call: UnaryCall, to completion: @escaping @Sendable (Outcome) throws -> Void
  ) throws {
    let outcome = try Self.outcome(of: result, target.ordinal)
    guard !outcome.isConflict else { return try completion(outcome) }
    guard let session = target.session, case .advanced(let advance) = result.outcome, advance.operations == 0
    else {
      // The answer to a write that the group applied is its session's record.
      if case .applied = result.outcome, let session = target.session, let deadline {
        forwardedDeadlines.add(deadline, of: session, target.ordinal)
      }
      return try completion(Outcome(index: outcome.index, deadline: deadline))
    }
    Task {
      do {
        var own = try await firstDeadline(of: session, target.ordinal, appliedAt: outcome.index)
        // The router itself repeats a write whose reply from the store was lost.
        if own == nil, deadline != nil, isOwnedByStore(target.keyspace),
          try await currentEntry(of: key, in: target.keyspace, call).deadline == deadline
        {
          own = deadline
        }
        try completion(Outcome(index: outcome.index, deadline: own))
      } catch {
        // The write was applied, so the client must not learn the opposite from the error of a read.
        call.fail(
          GRPCStatus(.unavailable, "the write was applied, but its deadline cannot be read: \(error)"))
      }
    }
  }

  private func firstDeadline(of session: SessionID, _ ordinal: Ordinal, appliedAt index: LogIndex)
    async throws -> KeyDeadline?
  {
    if let forwarded = forwardedDeadlines.deadline(of: session, ordinal) { return forwarded }
    let search: LogSearch<KeyDeadline> = try await replica.searchLog(
      after: LogIndex(index.rawValue - 1), through: index, on: pool
    ) { $0.deadline(setBy: session, ordinal) }
    return if case .found(let deadline) = search { deadline } else { nil }
  }

  private static func outcome(of result: WriteResult, _ ordinal: Ordinal) throws -> Outcome {
    let (index, isConflict) = try decision(of: result, ordinal)
    return Outcome(index: index, isConflict: isConflict)
  }
}

extension StateView {
  /// Why the state machine would refuse a client's deadline in this keyspace.
  func refusal(ofDeadlinesIn name: KeyspaceName) -> StateMachine.Refusal? {
    if let refusal = controls.mirrorRefusal(toChange: name) { return refusal }
    if isVersioned(name) { return .version(name, .versioned) }
    return keyspace(named: name)?.kind == .directory ? .wrongKind(name, is: .directory) : nil
  }
}
