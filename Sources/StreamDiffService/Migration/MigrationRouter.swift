import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// A scan of an ordered store at one revision.
///
/// It reports the log index from before its read, and waits until the copier has passed its revision. A watch after
/// that index therefore ends with the store's content, although it may first report older values.
struct StoreScan: Sendable {
  fileprivate let keyspace: KeyspaceName
  fileprivate let prefix: [UInt8]
  /// A revision identifies a state only in the store that this link has fenced.
  fileprivate let link: StoreLink
  /// A watch after this index reports every key whose content differs from the scan's, now or later.
  let index: LogIndex
  let firstPage: StorePage
}

/// Takes the leader's KeyValue calls for migrating keyspaces to the owner, and holds them while there is none.
///
/// While the store owns, it serves single keys, and etcd also serves scans. Scans of Redis, proofs and mirrors wait
/// until the copy has caught up, and read that. Watches, pulls and snapshots read the copy at once, so they may lack
/// acknowledged writes, and see a partial keyspace during the first copy. A forwarded write takes two round trips and
/// two commits, and needs all shards. With Redis, exactly-once writes and linearizable reads hold only as long as it
/// loses no write.
final class MigrationRouter: Sendable {
  private struct State {
    var calls = 0
    var bytes = 0
    var lastTicket = 0
    /// The newest write of each session that has one in flight.
    var sessions: [SessionID: (ticket: Int, task: Task<Void, Never>)] = [:]
  }

  /// Unary calls that are held or forwarded, and the bytes of their requests.
  private static let maximumCalls = 4000
  private static let maximumBytes = 64 << 20
  private static let maximumHold = TimeAmount(CutoverLimits.maximumPause + .milliseconds(500))

  private let host: MigrationHost
  private let state = Mutex(State())

  private var replica: Replica { host.environment.replica }

  init(_ host: MigrationHost) { self.host = host }

  func record(of name: KeyspaceName) -> MigrationRecord? { replica.store.controls.migration(of: name) }

  /// Whether a call that depends on this key needs the router although the group owns it, since the key may be due.
  func mayBeDue(_ key: [UInt8], in name: KeyspaceName, _ record: MigrationRecord) -> Bool {
    record.plan.movesDeadlines && host[name].mayBeDue(key)
  }

  /// Runs `body` in a task, after the earlier calls of its session.
  /// - Throws: if too many calls are waiting.
  func enqueue(_ call: UnaryCall, session: SessionID? = nil, _ body: @escaping @Sendable () async -> Void)
    throws
  {
    let bytes = call.request.readableBytes
    try state.withLock { state in
      guard state.calls < Self.maximumCalls, state.bytes + bytes <= Self.maximumBytes else {
        throw RPCError.status(
          GRPCStatus(.resourceExhausted, "too many calls are waiting for a migration: try again later"),
          trailers: RPCError.notApplied)
      }
      state.calls += 1
      state.bytes += bytes
      state.lastTicket += 1
      let ticket = state.lastTicket
      let previous = session.flatMap { state.sessions[$0]?.task }
      let task = Task {
        await previous?.value
        await body()
        self.state.withLock { state in
          state.calls -= 1
          state.bytes -= bytes
          if let session, state.sessions[session]?.ticket == ticket { state.sessions[session] = nil }
        }
      }
      if let session { state.sessions[session] = (ticket, task) }
    }
  }

  // MARK: Calls

  /// Checks a read that follows a ReadIndex, and offers it to the shadow reader.
  func admitRead(of key: [UInt8], in name: KeyspaceName, _ record: MigrationRecord) throws {
    try Self.check(key, record)
    if record.phase == .shadow { host.coordinator(of: name)?.shadow.offer(key) }
  }

  /// Call it after a ReadIndex. If the owner changes during the read, the former one is by then a copy of the new one,
  /// so the value was current at some moment of the call.
  func get(_ key: [UInt8], in name: KeyspaceName, deadline: NIODeadline?) async throws -> (
    value: [UInt8]?, deadline: KeyDeadline?
  ) {
    let found: StoreRecord = try await route(name, deadline: deadline, isWrite: false) {
      try await host[name].liveRecord(of: key)
    } store: { link, _ in
      try await link.record(of: key)
    }
    if case .unsupported(let reason) = found.content { throw GRPCStatus(unsupported: key, reason) }
    return (found.value, found.deadline)
  }

  /// Reads the first page of the owning store, which fixes the revision of the scan.
  /// - Returns: `nil` if the group has all that the scan must see.
  func beginScan(of name: KeyspaceName, prefix: [UInt8], after key: [UInt8], deadline: NIODeadline?)
    async throws -> StoreScan?
  {
    try await route(name, deadline: deadline, isWrite: false) { () -> StoreScan?? in
      .some(nil)
    } store: { link, progress -> StoreScan?? in
      // Taken before the revision, so that every later change of the store enters the log after it.
      let index = replica.store.appliedIndex
      guard let page = try await Self.firstPage(of: link, prefix: prefix, after: key) else {
        guard try await catchUp(name, progress) else { return .none }
        return .some(nil)
      }
      // After a cutover the store is a copy that lags.
      guard record(of: name)?.owner == .store else { return .none }
      // A key that changes and changes back while the copier is not following leaves no trace in the log.
      let isWatchable = try await progress.catchUp()
      return StoreScan(
        keyspace: name, prefix: prefix, link: link, index: isWatchable ? index : .unwatchable, firstPage: page
      )
    }
  }

  /// Reads a later page. The store keeps the scan's revision, also after a cutover.
  func page(of scan: StoreScan, from cursor: StoreCursor, deadline: NIODeadline?) async throws -> StorePage {
    func read() async throws -> StorePage? {
      guard (try? scan.link.check()) != nil else {
        throw GRPCStatus(
          .unavailable,
          "the migration of keyspace \(scan.keyspace) left its store during the scan: scan again")
      }
      return try await scan.link.store.orderedScan(of: scan.prefix, from: cursor)
    }
    return try await route(scan.keyspace, deadline: deadline, isWrite: false) { () -> StorePage? in
      do { return try await read() } catch let error as StoreError { throw RPCError(store: error) }
    } store: { _, _ in
      try await read()
    }
  }

  /// Waits until the group has every write that the owner acknowledged before the call. Call it after a ReadIndex.
  func catchUp(_ name: KeyspaceName) async throws {
    _ = try await route(name, deadline: nil, isWrite: false, delaysFinish: false) { () -> Bool? in
      true
    } store: { _, progress in
      try await catchUp(name, progress) ? true : nil
    }
  }

  private func catchUp(_ name: KeyspaceName, _ progress: MigrationProgress) async throws -> Bool {
    guard record(of: name)?.suspension == nil else { throw RPCError(suspendedCopyOf: name) }
    return try await progress.catchUp()
  }

  /// Skips empty pages, because the store fixes no revision when it refuses a page as too large.
  /// - Returns: `nil` if the store has no key order.
  private static func firstPage(of link: StoreLink, prefix: [UInt8], after key: [UInt8]) async throws
    -> StorePage?
  {
    var cursor = StoreCursor.snapshot(after: key)
    while let page = try await link.store.orderedScan(of: prefix, from: cursor) {
      guard page.records.isEmpty, let next = page.next else { return page }
      cursor = next
    }
    return nil
  }

  /// - Parameter batch: `operation` as the group would apply it. One that is addressed to `KeyspaceName.deadlines` changes
  ///   the key's deadline alone, and is a conflict if the key is absent.
  func write(_ operation: Operation, as batch: OperationBatch, deadline: NIODeadline?) async throws
    -> WriteResult
  {
    let receipt = batch.session.map {
      StoreReceipt(session: $0, ordinal: batch.firstOrdinal, key: operation.key)
    }
    let name = batch.keyspace.deadlinesOwner ?? batch.keyspace
    var doubt: WriteInDoubt?
    do {
      return try await route(name, deadline: deadline, isWrite: true) { () -> WriteResult? in
        guard try await host[name].expireIfDue(operation.key) else { return nil }
        let applied = try await replica.propose(.operations(batch))
        return applied.outcome == .refused(.migrating(name))
          ? nil : (applied.index, applied.outcome)
      } store: { link, progress in
        if let record = record(of: name) { try Self.check(operation.key, record) }
        let isOnDeadline = name != batch.keyspace
        func forward() async throws -> WriteResult? {
          try await link.forward(
            operation, isOnDeadline: isOnDeadline, receipt: receipt, ledger: progress.ledger)
        }
        do {
          return try await isOnDeadline ? forward() : host[name].forwarding(operation, progress, forward)
        } catch let error as WriteInDoubt {
          doubt = error
          if receipt == nil { throw error }
          return nil
        }
      }
    } catch {
      throw doubt.map { GRPCStatus(.unavailable, "\($0.cause); whether the change was made is unknown") }
        ?? error
    }
  }

  // MARK: Routes

  /// Tries the owner until `group` or `store` returns a value. `nil` waits for the next route.
  /// - Parameter delaysFinish: whether `migrate finish` counts the call as an application's use of the store.
  private func route<Value>(
    _ name: KeyspaceName, deadline: NIODeadline?, isWrite: Bool, delaysFinish: Bool = true,
    group: () async throws -> Value?, store: (StoreLink, MigrationProgress) async throws -> Value?
  ) async throws -> Value {
    let end = min(deadline ?? .distantFuture, .now() + Self.maximumHold)
    let routes = host.environment.routes
    var obstacle = "the leader is not ready"
    var needsReadIndex = isWrite
    while let version = routes.withLock({ $0 }), .now() < end {
      if exchange(&needsReadIndex, with: true) { try await replica.waitUntilCurrent() }
      let record = record(of: name)
      if let refusal = record?.refusal(ofCallsTo: name) { throw refusal }
      switch (isWrite ? record?.writeRoute : record?.readRoute) ?? .group {
      case .group: if let value = try await group() { return value }
      case .wait, .suspended, .moved: obstacle = "a cutover is running"
      case .store:
        guard let progress = host.coordinator(of: name)?.progress else { break }
        if delaysFinish { progress.forwardedCall() }
        obstacle = progress.problem ?? "the leader is still reading the store"
        do {
          if let link = progress.link, let value = try await store(link, progress) { return value }
        } catch let error as StoreError {
          guard error.code != .full, error.code != .unsuitable else { throw RPCError(store: error) }
          obstacle = error.detail
        }
      }
      try await routes.waitUnlessCancelled { $0 == version ? nil : () }
    }
    throw RPCError.status(
      GRPCStatus(.unavailable, "keyspace \(name) is being migrated: \(obstacle)"),
      trailers: RPCError.notApplied)
  }

  private static func check(_ key: [UInt8], _ record: MigrationRecord) throws(GRPCStatus) {
    guard record.plan.contains(key) else { throw GRPCStatus(.failedPrecondition, record.exclusion(of: key)) }
  }
}

extension MigrationRecord {
  /// The error for calls that have no route until an operator acts.
  func refusal(ofCallsTo name: KeyspaceName) -> RPCError? {
    switch readRoute {
    case .group, .store, .wait: nil
    case .moved:
      .status(
        GRPCStatus(.failedPrecondition, "keyspace \(name) has moved to \(plan.store)"),
        trailers: Metadata(fields: RPCError.notApplied.fields + [HeaderField("streamdiff-moved", plan.store)])
      )
    case .suspended:
      RPCError(
        final: .unavailable, "the migration of keyspace \(name) is suspended: see `streamdiff migrate status`"
      )
    }
  }
}

extension RPCError {
  /// An error with which neither a retry nor another member helps.
  fileprivate init(final code: GRPCStatusCode, _ message: String) {
    self = .status(
      GRPCStatus(code, message), trailers: Metadata(fields: Self.notApplied.fields + [Self.noRetry]))
  }

  /// The error for a read that needs the group's copy while that does not follow the store.
  init(suspendedCopyOf name: KeyspaceName) {
    self.init(
      final: .unavailable,
      "the group's copy of keyspace \(name) is out of date, because its migration is suspended: see "
        + "`streamdiff migrate status`")
  }

  init(store error: StoreError) {
    switch error.code {
    case .full: self.init(final: .resourceExhausted, error.detail)
    case .denied, .unsuitable, .replaced, .fenced: self.init(final: .failedPrecondition, error.detail)
    case .unavailable, .unknownOutcome, .gap: self.init(final: .unavailable, error.detail)
    }
  }
}
