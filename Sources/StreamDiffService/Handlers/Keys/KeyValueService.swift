import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
public import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.KeyValue`: single keys and ranges.
///
/// It is a class because each call's closures capture it, and a struct would retain every one of its parts.
public final class KeyValueService: Sendable {
  static let name = "streamdiff.v1.KeyValue"

  let replica: Replica
  let pool: ReadPool
  let counters: ServiceCounters
  /// Learns how long writes take, and slows transfers in their favour.
  let governor: SendGovernor
  /// `nil`: followers always redirect.
  let forwarding: LeaderForwarding?
  let reads: ReadGate
  let migrations: MigrationRouter?
  let forwardedDeadlines = ForwardedDeadlines()
  private let snapshots: SnapshotKeeper?

  init(
    replica: Replica, pool: ReadPool, counters: ServiceCounters, governor: SendGovernor,
    forwarding: LeaderForwarding?, followerReads: FollowerReadGate?, migrations: MigrationRouter?,
    snapshots: SnapshotKeeper?
  ) {
    self.replica = replica
    self.pool = pool
    self.counters = counters
    self.governor = governor
    self.forwarding = forwarding
    reads = ReadGate(replica: replica, followerReads: followerReads, migrations: migrations)
    self.migrations = migrations
    self.snapshots = snapshots
  }

  /// `WatchService` serves `Watch`.
  public var router: RPCRouter {
    RPCRouter([
      "/\(Self.name)/Get": .largeUnary(get),
      "/\(Self.name)/Put": .unary(put),
      "/\(Self.name)/PutExpiring": .unary(put),
      "/\(Self.name)/Expire": .unary(expire),
      "/\(Self.name)/ExpireIf": .unary(expireIf),
      "/\(Self.name)/Delete": .unary(delete),
      "/\(Self.name)/Scan": .stream(scan),
    ])
  }

  // MARK: Get

  /// Responds on the event loop when the value is in memory, and from a thread that may block otherwise.
  @Sendable private func get(_ call: UnaryCall) {
    do throws(WireError) {
      let request = try GetRequest(decoding: call.request)
      let read = ReadCall(.get, of: KeyspaceName(request.keyspace), call.metadata, isLocal: request.isLocal)
      reads.admit(read) { [self] admission in
        switch admission {
        case .failure(let error): fail(call, "Get", reads.failure(error, of: read))
        case .success(.snapshot): call.respondLater { try await self.readSnapshot(request, call) }
        case .success(let source):
          guard request.isLocal || read.version != nil || !routeToStore(request, from: source, call) else {
            return
          }
          readState(request, read, call)
        }
      }
    } catch {
      call.fail(GRPCStatus(error))
    }
  }

  private func readSnapshot(_ request: GetRequest, _ call: UnaryCall) async throws -> GetResponse {
    let name = try Self.keyspace(request.keyspace)
    try Self.check(key: request.key)
    let read = try await snapshot(call.metadata, by: call.peer)
    counters.get.add(1)
    let version = VersionRead(inView: call.metadata)
    return try await read.run { [pool] view in
      try await pool.run { try Self.get(request, in: name, ServedView(view, of: name, at: version)) }
    }
  }

  private static func get(_ request: GetRequest, in name: KeyspaceName, _ served: ServedView) throws
    -> GetResponse
  {
    let keyspace = served.view.keyspace(named: name)
    let value = try keyspace.flatMap { try served.view.get(request.key, in: $0) }
    var response = request.response(value: value, index: served.view.index, kind: keyspace?.kind)
    response.version = served.version
    if value != nil { response.deadline = try served.view.deadline(of: request.key, in: name) }
    return response
  }

  /// The snapshot that a call's metadata names.
  func snapshot(_ metadata: Metadata, by peer: String) async throws -> SnapshotRead {
    guard let read = try await snapshots?.read(metadata, by: peer, on: replica) else {
      throw GRPCStatus(.unimplemented, "this service keeps no snapshots")
    }
    return read
  }

  private func readState(_ request: GetRequest, _ read: ReadCall, _ call: UnaryCall) {
    do {
      let keyspace = try read.keyspace ?? Self.keyspace(request.keyspace)
      try Self.check(key: request.key)
      // This also refuses a key in a damaged range.
      let cached = try replica.get(request.key, in: keyspace, blocking: false)
      // Evaluate it after a read, since the value may have come with the keyspace's first deadline.
      let needsView: @Sendable () -> Bool = { [replica] in
        read.version != nil || replica.store.hasVersionsOrDeadlines(keyspace)
      }
      if !needsView() {
        if respond(to: call, request, cached, keyspace) { return }
      } else if read.version == nil, let entry = try replica.cachedEntry(request.key, in: keyspace) {
        if respond(to: call, request, entry.read, keyspace, deadline: entry.deadline) { return }
      }
      let isTaken = pool.submit { [self] in
        do {
          if !needsView() {
            let found = try replica.get(request.key, in: keyspace, blocking: true)
            if !needsView(), respond(to: call, request, found, keyspace) { return }
          }
          let served = try ServedView(replica.view(), of: keyspace, at: read.version)
          let response = try Self.get(request, in: keyspace, served)
          counters.get.add(1)
          call.respond(response.encode())
        } catch {
          fail(call, read, error)
        }
      }
      guard isTaken else {
        throw GRPCStatus(.resourceExhausted, "too many reads wait for the disk: try again later")
      }
    } catch let status as GRPCStatus {
      call.fail(status)
    } catch {
      fail(call, read, error)
    }
  }

  /// The leader may be able to read what a follower cannot.
  private func fail(_ call: UnaryCall, _ read: ReadCall, _ error: any Error) {
    let failure = reads.failure(error, of: read)
    fail(call, "Get", read.consistency == .local ? failure : replica.redirect ?? failure)
  }

  /// - Returns: `false` when the read would have to wait for the disk.
  private func respond(
    to call: UnaryCall, _ request: GetRequest, _ read: ReadResult, _ keyspace: KeyspaceName,
    deadline: KeyDeadline? = nil
  ) -> Bool {
    var response: GetResponse
    let kind = replica.store.keyspace(named: keyspace)?.kind
    switch read {
    case .found(let value, let index): response = request.response(value: value, index: index, kind: kind)
    case .absent(let index): response = GetResponse(value: nil, index: index, kind: kind)
    case .wouldBlock: return false
    }
    response.deadline = deadline
    counters.get.add(1)
    call.respond(response.encode())
    return true
  }

  // MARK: Writes

  @Sendable private func put(_ call: UnaryCall) { whenLeading(call, "Put") { try $0.putNow($1) } }
  @Sendable private func delete(_ call: UnaryCall) { whenLeading(call, "Delete") { try $0.deleteNow($1) } }
  @Sendable private func expire(_ call: UnaryCall) { whenLeading(call, "Expire") { try $0.expireNow($1) } }
  @Sendable private func expireIf(_ call: UnaryCall) {
    whenLeading(call, "ExpireIf") { try $0.expireIfNow($1) }
  }

  private func whenLeading(
    _ call: UnaryCall, _ method: String, wasHeld: Bool = false,
    _ body: @escaping @Sendable (KeyValueService, UnaryCall) throws -> Void
  ) {
    if SnapshotRead.isRequested(by: call.metadata) { return call.fail(SnapshotRead.writeRefusal) }
    if VersionRead(call.metadata) != nil { return call.fail(VersionRead.writeRefusal) }
    if replica.takesProposals {
      do { return try body(self, call) } catch { return fail(call, method, error) }
    }
    if !wasHeld, replica.awaitsElection, call.request.readableBytes <= CallHold.maximumRequestBytes {
      Task {
        await replica.holdDuringElection(deadline: call.deadline)
        whenLeading(call, method, wasHeld: true, body)
      }
      return
    }
    if let redirect = replica.redirect { return fail(call, method, redirect) }
    replica.whenLeading { [self] error in
      do {
        if let error { throw error }
        try body(self, call)
      } catch {
        fail(call, method, error)
      }
    }
  }

  private func putNow(_ call: UnaryCall) throws {
    let request = try PutRequest(decoding: call.request)
    if let ttl = request.ttl { return try put(request, for: ttl, call) }
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .put)
    let operation = Operation(
      key: request.key, expectation: request.expectation, change: .put(value: request.value))
    try write(operation, to: target, call) { [counters] result in
      let index = try Self.index(of: result, target.ordinal)
      counters.put.add(1)
      call.respond(PutResponse(index: index).encode())
    }
  }

  private func deleteNow(_ call: UnaryCall) throws {
    let request = try DeleteRequest(decoding: call.request)
    let target = try WriteTarget(request.keyspace, request.session, request.ordinal, .delete)
    let operation = Operation(key: request.key, expectation: request.expectation, change: .delete)
    try write(operation, to: target, call) { [self] result in
      var response = DeleteResponse(index: try Self.index(of: result, target.ordinal))
      response.lacksKeyspace = lacked(target.keyspace, at: response.index)
      counters.delete.add(1)
      call.respond(response.encode())
    }
  }

  /// Whether the keyspace is known not to have existed at an index.
  func lacked(_ keyspace: KeyspaceName, at index: LogIndex) -> Bool {
    replica.store.keyspace(named: keyspace) == nil && migrations?.record(of: keyspace) == nil
      && replica.store.drops.refusal(ofPushTo: keyspace, since: index) == nil
  }

  /// Proposes one operation as a log entry of its own.
  /// - Parameter completion: ends the call, or throws its error.
  func write(
    _ operation: Operation, to target: WriteTarget, _ call: UnaryCall,
    completion: @escaping @Sendable (WriteResult) throws -> Void
  ) throws {
    if operation.change != .delete { try replica.checkCreation(of: target.keyspace) }
    let batch = try target.batch(of: operation)
    if try routeToOwner(operation, as: batch, after: nil, call, target.method, completion: completion) {
      return
    }
    let start = ContinuousClock.now
    try replica.submit(.operations(batch)) { [self] result in
      do {
        let applied = try result.get()
        governor.committed(in: start.duration(to: .now))
        if try !routeToOwner(
          operation, as: batch, after: applied.outcome, call, target.method, completion: completion)
        {
          try completion((applied.index, applied.outcome))
        }
      } catch {
        fail(call, target.method.rawValue, error)
      }
    }
  }

  /// Ends a call with `error`, or forwards it if the error only says that another member leads.
  func fail(_ call: UnaryCall, _ method: String, _ error: any Error) {
    fail(call, path: "/\(Self.name)/\(method)", error)
  }

  func fail(_ call: UnaryCall, path: String, _ error: any Error) {
    let failure = RPCError(mapping: error)
    if let forwarding, let target = LeaderForwarding.target(after: failure, call.metadata) {
      return forwarding.forward(call, path, to: target)
    }
    call.fail(failure.status, trailers: failure.trailers)
  }

  /// - Returns: the log index that applied the operation.
  /// - Throws: why it had no effect, or that this is no longer known.
  static func index(of applied: WriteResult, _ ordinal: Ordinal) throws -> LogIndex {
    let (index, isConflict) = try decision(of: applied, ordinal)
    if isConflict { throw conflict(at: index) }
    return index
  }

  static func conflict(at index: LogIndex) -> GRPCStatus {
    GRPCStatus(.aborted, "the key does not hold what was expected at entry \(index.rawValue)")
  }

  /// - Throws: why the operation was refused, or that its outcome is no longer known.
  static func decision(of applied: WriteResult, _ ordinal: Ordinal) throws -> (
    index: LogIndex, isConflict: Bool
  ) {
    switch applied.outcome {
    case .applied(_, let conflicts): return (applied.index, !conflicts.isEmpty)
    case .advanced(let advance):
      switch advance.record.outcome(of: ordinal) {
      case .applied(let index): return (index, false)
      case .conflict(let index): return (index, true)
      case .forgotten:
        throw GRPCStatus(
          .aborted,
          "operation \(ordinal.rawValue) was decided; its outcome is no longer kept: the session is at "
            + "\(advance.record.lastOrdinal.rawValue)")
      case .unknown: preconditionFailure("operation \(ordinal.rawValue) was not decided")
      }
    case .refused(let refusal): throw SyncProtocolError(refusal)
    case .none, .opened, .expired, .published:
      preconditionFailure("operations were applied as \(applied.outcome)")
    }
  }

  // MARK: Limits

  static func keyspace(_ text: String) throws(GRPCStatus) -> KeyspaceName {
    guard let name = KeyspaceName(text) else {
      throw GRPCStatus(
        .invalidArgument,
        "keyspace \(text.prefix(160).debugDescription): a name is 1 to \(KeyspaceName.maximumBytes) of "
          + "A-Z a-z 0-9 . _ -")
    }
    return name
  }

  static func check(key: [UInt8]) throws(GRPCStatus) {
    guard !key.isEmpty, key.count <= Limits.keyBytes else {
      throw GRPCStatus(.invalidArgument, "a key of \(key.count) bytes: it takes 1 to \(Limits.keyBytes)")
    }
  }
}

extension GetRequest {
  /// The response, with the entry's digest if this request asks for it.
  func response(value: [UInt8]?, index: LogIndex, kind: KeyspaceKind?) -> GetResponse {
    var response = GetResponse(value: value, index: index, kind: kind)
    guard wantsDigest, let value else { return response }
    var hash = SHA256()
    response.digest = EntryDigest.of(key: key, value: value, using: &hash)
    return response
  }
}

// MARK: Scan

extension KeyValueService {
  /// Bytes of keys and values in one page, before the entry that exceeds it.
  static let pageBytes = 256 << 10
  /// Bytes of the largest page, encoded: an entry of the largest key and value, or so many small ones.
  package static let longestPage = Limits.valueBytes + Limits.keyBytes + (128 << 10)

  @Sendable private func scan(_ stream: ServerStream) async throws {
    do { try await ScanCall(stream, of: self).run() } catch { throw RPCError(mapping: error) }
    counters.scan.add(1)
  }
}
