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
  /// `nil`: only the leader serves linearizable reads.
  let followerReads: FollowerReadGate?
  let migrations: MigrationRouter?
  let snapshots: SnapshotKeeper?

  public convenience init(replica: Replica, pool: ReadPool, counters: ServiceCounters, governor: SendGovernor)
  {
    self.init(
      replica: replica, pool: pool, counters: counters, governor: governor, forwarding: nil,
      followerReads: nil, migrations: nil, snapshots: nil)
  }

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
    self.followerReads = followerReads
    self.migrations = migrations
    self.snapshots = snapshots
  }

  /// `WatchService` serves `Watch`.
  public var router: RPCRouter {
    RPCRouter([
      "/\(Self.name)/Get": .largeUnary(get),
      "/\(Self.name)/Put": .unary(put),
      "/\(Self.name)/Delete": .unary(delete),
      "/\(Self.name)/Scan": .stream(scan),
    ])
  }

  // MARK: Get

  /// Responds on the event loop when the value is in memory, and from a thread that may block otherwise.
  @Sendable private func get(_ call: UnaryCall) {
    do throws(WireError) {
      let request = try GetRequest(decoding: call.request)
      if SnapshotRead.isRequested(by: call.metadata) {
        return call.respondLater { try await self.readSnapshot(request, call) }
      }
      if request.isLocal {
        if let moved = relocation(of: KeyspaceName(request.keyspace)) { return fail(call, "Get", moved) }
        return read(request, call)
      }
      if let redirect = replica.redirect {
        guard let followerReads else { return fail(call, "Get", redirect) }
        return followerReads.admit(KeyspaceName(request.keyspace)) { [self] isAdmitted in
          if isAdmitted { return read(request, call) }
          // The leader may have changed during the wait.
          if let current = replica.redirect { fail(call, "Get", current) } else { get(call) }
        }
      }
      replica.whenCurrent { [self] stale in
        if let stale { fail(call, "Get", stale) } else if !routeToStore(request, call) { read(request, call) }
      }
    } catch {
      call.fail(GRPCStatus(error))
    }
  }

  private func readSnapshot(_ request: GetRequest, _ call: UnaryCall) async throws -> GetResponse {
    let name = try Self.keyspace(request.keyspace)
    try Self.check(key: request.key)
    guard let read = try await snapshots?.read(call.metadata, by: call.peer, on: replica) else {
      throw GRPCStatus(.unimplemented, "this service keeps no snapshots")
    }
    counters.get.add(1)
    return try await read.run { [pool] view in
      let keyspace = view.keyspace(named: name)
      let value = try await pool.run { try keyspace.flatMap { try view.get(request.key, in: $0) } }
      return GetResponse(value: value, index: view.index, kind: keyspace?.kind)
    }
  }

  private func read(_ request: GetRequest, _ call: UnaryCall) {
    do {
      let keyspace = try Self.keyspace(request.keyspace)
      try Self.check(key: request.key)
      if respond(to: call, try replica.get(request.key, in: keyspace, blocking: false), keyspace) { return }
      let isTaken = pool.submit { [self] in
        do {
          let read = try replica.get(request.key, in: keyspace, blocking: true)
          guard respond(to: call, read, keyspace) else { preconditionFailure("a blocking read would block") }
        } catch {
          replica.noteDamage(error)
          // The leader may be able to read what a follower cannot.
          fail(call, "Get", request.isLocal ? error : replica.redirect ?? error)
        }
      }
      guard isTaken else {
        throw GRPCStatus(.resourceExhausted, "too many reads wait for the disk: try again later")
      }
    } catch {
      call.fail(GRPCStatus(mapping: error))
    }
  }

  /// - Returns: `false` when the read would have to wait for the disk.
  private func respond(to call: UnaryCall, _ read: ReadResult, _ keyspace: KeyspaceName) -> Bool {
    let response: GetResponse
    let kind = replica.store.keyspace(named: keyspace)?.kind
    switch read {
    case .found(let value, let index): response = GetResponse(value: value, index: index, kind: kind)
    case .absent(let index): response = GetResponse(value: nil, index: index, kind: kind)
    case .wouldBlock: return false
    }
    counters.get.add(1)
    call.respond(response.encode())
    return true
  }

  // MARK: Put and Delete

  @Sendable private func put(_ call: UnaryCall) { whenLeading(call, "Put") { try self.putNow(call) } }
  @Sendable private func delete(_ call: UnaryCall) {
    whenLeading(call, "Delete") { try self.deleteNow(call) }
  }

  private func whenLeading(_ call: UnaryCall, _ method: String, _ body: @escaping @Sendable () throws -> Void)
  {
    if SnapshotRead.isRequested(by: call.metadata) { return call.fail(SnapshotRead.writeRefusal) }
    if let redirect = replica.redirect { return fail(call, method, redirect) }
    replica.whenLeading { [self] error in
      do {
        if let error { throw error }
        try body()
      } catch {
        fail(call, method, error)
      }
    }
  }

  private func putNow(_ call: UnaryCall) throws {
    let request = try PutRequest(decoding: call.request)
    let operation = Operation(
      key: request.key, expectation: request.expectation, change: .put(value: request.value))
    try write(operation, request.keyspace, request.session, request.ordinal, call) { [counters] index in
      counters.put.add(1)
      return PutResponse(index: index).encode()
    }
  }

  private func deleteNow(_ call: UnaryCall) throws {
    let request = try DeleteRequest(decoding: call.request)
    let operation = Operation(key: request.key, expectation: request.expectation, change: .delete)
    try write(operation, request.keyspace, request.session, request.ordinal, call) { [counters] index in
      counters.delete.add(1)
      return DeleteResponse(index: index).encode()
    }
  }

  /// Proposes one operation as a log entry of its own.
  private func write(
    _ operation: Operation, _ keyspace: String, _ session: SessionID?, _ ordinal: Ordinal,
    _ call: UnaryCall, response: @escaping @Sendable (LogIndex) -> ByteBuffer
  ) throws {
    let name = try Self.keyspace(keyspace)
    guard (session == nil) == (ordinal == .zero) else {
      throw GRPCStatus(
        .invalidArgument, session == nil ? "an ordinal without a session" : "a session without an ordinal")
    }
    let batch = OperationBatch(
      keyspace: name, kind: .plain, session: session, firstOrdinal: session == nil ? Ordinal(1) : ordinal,
      operations: try EncodedOperations([operation]))
    let method = operation.change == .delete ? "Delete" : "Put"
    if try routeToOwner(operation, as: batch, after: nil, call, response: response) { return }
    let start = ContinuousClock.now
    try replica.submit(.operations(batch)) { [self] result in
      do {
        let applied = try result.get()
        governor.committed(in: start.duration(to: .now))
        if try routeToOwner(operation, as: batch, after: applied.outcome, call, response: response) { return }
        call.respond(response(try Self.index(of: (applied.index, applied.outcome), ordinal)))
      } catch {
        fail(call, method, error)
      }
    }
  }

  /// Ends a call with `error`, or forwards it if the error only says that another member leads.
  func fail(_ call: UnaryCall, _ method: String, _ error: any Error) {
    let failure = RPCError(mapping: error)
    if let forwarding, let target = LeaderForwarding.target(after: failure, call.metadata) {
      return forwarding.forward(call, "/\(Self.name)/\(method)", to: target)
    }
    call.fail(failure.status, trailers: failure.trailers)
  }

  /// - Returns: the log index that applied the operation.
  /// - Throws: why it had no effect, or that this is no longer known.
  static func index(of applied: WriteResult, _ ordinal: Ordinal) throws -> LogIndex {
    func conflict(_ index: LogIndex) -> GRPCStatus {
      GRPCStatus(.aborted, "the key does not hold what was expected at entry \(index.rawValue)")
    }
    switch applied.outcome {
    case .applied(_, let conflicts):
      guard conflicts.isEmpty else { throw conflict(applied.index) }
      return applied.index
    case .advanced(let advance):
      switch advance.record.outcome(of: ordinal) {
      case .applied(let index): return index
      case .conflict(let index): throw conflict(index)
      case .forgotten:
        throw GRPCStatus(
          .aborted,
          "operation \(ordinal.rawValue) was decided; its outcome is no longer kept: the session is at "
            + "\(advance.record.lastOrdinal.rawValue)")
      case .unknown: preconditionFailure("operation \(ordinal.rawValue) was not decided")
      }
    case .refused(let refusal): throw SyncProtocolError(refusal)
    case .none, .opened, .expired:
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

// MARK: Scan

extension KeyValueService {
  /// Bytes of keys and values in one page, before the entry that exceeds it.
  static let pageBytes = 256 << 10
  /// Entries of one page: small ones cost more than their bytes.
  private static let pageEntries = 8192
  /// Bytes of the largest page, encoded: an entry of the largest key and value, or so many small ones.
  package static let longestPage = Limits.valueBytes + Limits.keyBytes + (128 << 10)

  /// An encoded page, and the key after which the next one begins.
  private struct Page: Sendable {
    var message: ByteBuffer
    var entries: Int
    var last: [UInt8]
    var isLast: Bool
  }

  /// Streams pages of one view. Each page is read by itself, on a thread that may block, and only when its connection has
  /// room for it: while a slow client reads, the call holds nothing but the view.
  @Sendable func scan(_ stream: ServerStream) async throws {
    do {
      guard let bytes = try await stream.next() else {
        throw GRPCStatus(.invalidArgument, "a scan takes one request; there was none")
      }
      let request = try ScanRequest(decoding: bytes)
      let keyspace = try Self.keyspace(request.keyspace)
      guard request.prefix.count <= Limits.keyBytes, request.after.count <= Limits.keyBytes else {
        throw GRPCStatus(.invalidArgument, "prefix and after are keys of at most \(Limits.keyBytes) bytes")
      }
      let timeout = IdleTimeout()
      let status = GRPCStatus(
        .deadlineExceeded, "no page could leave for \(SessionLimits.scanPage): scan again after the last key")
      try await timeout.run(limit: SessionLimits.scanPage, timeout: status, on: stream) { [self] in
        if let read = try await snapshots?.read(stream.metadata, by: stream.peer, on: replica) {
          return try await read.run(progress: timeout) {
            try await self.sendPages(of: $0, keyspace, request, to: stream, timeout)
          }
        }
        if !request.isLocal, let followerReads, await followerReads.admits(keyspace) {
          return try await followerReads.serve {
            try await scanState(request, of: keyspace, to: stream, timeout)
          }
        }
        if !request.isLocal {
          do {
            if let redirect = replica.redirect { throw redirect }
            try await replica.waitUntilCurrent()
          } catch {
            guard let forwarding,
              let target = LeaderForwarding.target(after: RPCError(mapping: error), stream.metadata)
            else { throw error }
            return try await forwarding.forward(stream, request: bytes, to: target) { timeout.touch() }
          }
        }
        try await scanState(request, of: keyspace, to: stream, timeout)
      }
      counters.scan.add(1)
    } catch {
      replica.noteDamage(error)
      throw RPCError(mapping: error)
    }
  }

  private func scanState(
    _ request: ScanRequest, of keyspace: KeyspaceName, to stream: ServerStream, _ timeout: IdleTimeout
  ) async throws {
    guard let request = try await scanStore(request, of: keyspace, to: stream, onPage: timeout.touch)
    else { return }
    let view = try await pool.run { try self.replica.view() }
    if let refusal = replica.refusal(of: keyspace) { throw refusal }
    try await sendPages(of: view, keyspace, request, to: stream, timeout)
  }

  private func sendPages(
    of view: StateView, _ keyspace: KeyspaceName, _ request: ScanRequest, to stream: ServerStream,
    _ timeout: IdleTimeout
  ) async throws {
    guard let record = view.keyspace(named: keyspace) else {
      return try await stream.send(ScanResponse(entries: [], index: view.index, kind: nil).encode())
    }
    // A key before the prefix does not say where to continue.
    var after =
      request.after.isEmpty || request.after.lexicographicallyPrecedes(request.prefix) ? nil : request.after
    var remaining = request.limit == 0 ? Int.max : Int(clamping: request.limit)
    var isFirst = true
    while remaining > 0 {
      let (start, count) = (after, min(remaining, Self.pageEntries))
      try await stream.reserveSpace(for: Self.longestPage)
      let page = try await pool.run {
        try Self.page(of: view, record, request, after: start, maximumEntries: count)
      }
      guard let page else { break }
      remaining -= page.entries
      after = page.last
      isFirst = false
      try await stream.send(page.message)
      timeout.touch()
      if page.isLast { return }
    }
    if isFirst {
      try await stream.send(ScanResponse(entries: [], index: view.index, kind: record.kind).encode())
    }
  }

  /// - Returns: `nil` when nothing follows.
  private static func page(
    of view: StateView, _ record: KeyspaceRecord, _ request: ScanRequest, after: [UInt8]?, maximumEntries: Int
  ) throws(StorageError) -> Page? {
    let page = try view.scan(
      in: record, prefix: request.prefix, after: after, maximumEntries: maximumEntries,
      maximumBytes: pageBytes)
    guard let last = page.entries.last else { return nil }
    let entries = page.entries.map {
      ScanResponse.Entry(key: $0.key, value: request.keysOnly ? [] : $0.value)
    }
    return Page(
      message: ScanResponse(entries: entries, index: view.index, kind: record.kind).encode(),
      entries: entries.count, last: last.key, isLast: page.isLast)
  }
}
