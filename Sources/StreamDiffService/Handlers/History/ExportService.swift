import Glibc
import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Snapshots/Export` and `Prove`, which read a snapshot or the present state.
///
/// An export of the present state needs only a view, so it also works on a full disk and while the breaker is open.
struct ExportService: Sendable {
  /// Each holds about 8 MiB.
  private static let maximumExports = 4

  let replica: Replica
  let reads: ReadGate
  let keeper: SnapshotKeeper
  let pool: ReadPool
  let background: ReadPool
  let backups: BackupMonitor
  let filter: @Sendable (SnapshotManifest) async throws -> ExportFilter?
  private let exports = AsyncCondition(0)
  /// Whether the last export has met damage. One that goes to a pipe cannot start again, so the next one checks first.
  private let hasMetDamage = AsyncCondition(false)

  var router: RPCRouter {
    RPCRouter([
      "/\(SnapshotService.name)/Export": .stream(export),
      "/\(SnapshotService.name)/Read": .stream(
        ContentService(replica: replica, keeper: keeper, pool: pool).read),
      "/\(SnapshotService.name)/Prove": .largeUnary { call in call.respondLater { try await prove(call) } },
    ])
  }

  @Sendable private func export(_ stream: ServerStream) async throws {
    let running = exports.withLock { count in
      count += 1
      return count
    }
    defer { exports.withLock { $0 -= 1 } }
    guard running <= Self.maximumExports else {
      throw GRPCStatus(.resourceExhausted, "\(Self.maximumExports) exports are running: try again later")
    }
    let timeout = IdleTimeout()
    let status = GRPCStatus(.deadlineExceeded, "the export made no progress for \(SessionLimits.idle)")
    do {
      try await timeout.run(limit: SessionLimits.idle, timeout: status, on: stream) {
        let bytes = try await stream.request()
        let request = try ExportRequest(decoding: bytes)
        if let read = try await keeper.read(stream.metadata, by: stream.peer, on: replica) {
          return try await read.run(progress: timeout) {
            try await send($0, read.manifest, request, stream, timeout)
          }
        }
        let read = ReadCall(.export, of: nil, stream.metadata, isLocal: request.isLocal)
        do {
          let view = try await reads.admitView(read)
          let manifest = SnapshotManifest(
            index: view.index, kind: .export, created: UInt64(clamping: time(nil)),
            keyspaces: try await pool.run { try view.manifestKeyspaces() })
          try await send(view, manifest, request, stream, timeout)
        } catch {
          throw reads.failure(error, of: read)
        }
      }
    } catch {
      let failure = RPCError(mapping: error)
      if failure.status.code == .dataLoss { hasMetDamage.withLock { $0 = true } }
      throw failure
    }
  }

  private func hasLiveDeadlines(_ name: KeyspaceName, _ stream: ServerStream) async throws -> Bool {
    guard replica.store.keyspace(named: name.deadlines) != nil else { return false }
    let view = try await reads.refreshedView(for: ReadCall(.export, of: name, stream.metadata, isLocal: true))
    return try await pool.run { try view.deadlinePosition(of: name).entries > 0 }
  }

  private static func refusal(ofDeadlinesIn keyspace: KeyspaceName) -> GRPCStatus {
    GRPCStatus(
      .failedPrecondition, "keyspace \(keyspace) has keys that expire: the request must set `reads_deadlines`"
    )
  }

  private func send(
    _ view: StateView, _ all: SnapshotManifest, _ request: ExportRequest, _ stream: ServerStream,
    _ timeout: IdleTimeout
  ) async throws {
    var manifest = all
    manifest.kind = .export
    var chosen: ExportFilter?
    if request.rollback.isEmpty {
      chosen = try await filter(manifest)
    } else {
      let name = try KeyValueService.keyspace(request.rollback)
      guard let keyspace = all[name] else {
        throw GRPCStatus(.notFound, "there is no keyspace \(name) at index \(all.index.rawValue)")
      }
      manifest.keyspaces = [keyspace]
      // Such a client would leave a deadline on each key whose value is unchanged.
      if !request.readsDeadlines, try await hasLiveDeadlines(name, stream) {
        throw Self.refusal(ofDeadlinesIn: name)
      }
    }
    manifest.keyspaces = try await pool.run { [manifest] in try view.addingDeadlines(to: manifest.keyspaces) }
    if !request.readsDeadlines, let keyspace = manifest.keyspaces.first(where: { $0.deadlines != nil }) {
      throw Self.refusal(ofDeadlinesIn: keyspace.name)
    }
    let isLive = all.kind == .export
    @Sendable func send(_ response: ExportResponse) async throws {
      // A view of the live state would keep the replica from reopening, after a repair or the first `member add`.
      guard !isLive || StateFiles(of: replica.store) != nil else {
        throw GRPCStatus(.unavailable, "the server is reopening its state: try again")
      }
      try await stream.send(response.encode())
      timeout.touch()
    }
    let content = try await readableContent(in: manifest, of: view, isLive: isLive, request) {
      try await send(ExportResponse(data: [], bytesRead: 0, bytesTotal: 0))
    }
    let writer = ExportWriter(
      content: content, group: await replica.groupID(pool: pool), filter: chosen,
      includesVersions: request.readsVersions && (request.rollback.isEmpty || request.keepsVersions),
      pool: background)
    try await withTaskExecutorPreference(background) { try await writer.write(to: send) }
    if request.rollback.isEmpty, content.gaps.isEmpty { await backups.exportSent(manifest) }
  }

  /// Finds what the export has to leave out. It reads nothing unless damage is known.
  /// - Throws: the damage if another member can export everything, or if nothing is left.
  private func readableContent(
    in manifest: SnapshotManifest, of view: StateView, isLive: Bool, _ request: ExportRequest,
    progress: @escaping () async throws -> Void
  ) async throws -> ExportContent {
    let refusals = manifest.keyspaces.map { isLive ? replica.refusal(of: $0.name) : nil }
    let maySkip = request.skipsDamaged && request.rollback.isEmpty && (!isLive || replica.isLastCopy)
    if let refusal = refusals.compactMap(\.self).first(where: { !maySkip || $0.code != .damaged }) {
      throw refusal
    }
    let isDamaged =
      hasMetDamage.withLock { $0 } || !replica.store.knownDamage.isEmpty || refusals.contains { $0 != nil }
    let everything = ExportContent(manifest, in: view)
    guard maySkip, request.checksFirst || isDamaged else { return everything }
    var check = ExportCheck(
      content: everything, includesVersions: request.readsVersions, pool: background, progress: progress)
    for (keyspace, refusal) in zip(manifest.keyspaces, refusals) {
      if refusal == nil { try await check.check(keyspace) } else { check.content.leaveOut(keyspace.name) }
    }
    hasMetDamage.withLock { $0 = !check.errors.isEmpty }
    if check.content.manifest.keyspaces.isEmpty {
      if let error = check.errors.first { throw error }
      if let refusal = refusals.compactMap(\.self).first { throw refusal }
    }
    if isLive {
      for error in check.errors { _ = replica.noting(error) }
    } else if let error = check.errors.first {
      keeper.catalog.setDamage("\(error.withoutRemedy)", of: manifest.index)
    }
    return check.content
  }

  private func prove(_ call: UnaryCall) async throws -> ProveResponse {
    let request = try GetRequest(decoding: call.request)
    let name = try KeyValueService.keyspace(request.keyspace)
    try KeyValueService.check(key: request.key)
    let read = ReadCall(.proof, of: name, call.metadata, isLocal: request.isLocal)
    let prove: @Sendable (StateView) async throws -> ProveResponse = { view in
      try await pool.run {
        try Self.prove(request.key, in: name, ServedView(view, of: name, at: read.version))
      }
    }
    if let read = try await keeper.read(call.metadata, by: call.peer, on: replica) {
      return try await read.run(treeOf: name, prove)
    }
    do { return try await prove(reads.admitView(read)) } catch { throw reads.failure(error, of: read) }
  }

  private static func prove(_ key: [UInt8], in name: KeyspaceName, _ served: ServedView) throws
    -> ProveResponse
  {
    let view = served.view
    var response = ProveResponse()
    response.version = served.version
    response.index = view.index
    guard let keyspace = view.keyspace(named: name) else { return response }
    let tree = try view.tree(of: keyspace)
    response.root = tree.root
    response.value = try view.get(key, in: keyspace)
    guard response.value != nil else { return response }
    response.deadline = try view.deadline(of: key, in: name)
    response.proof = try MerkleProof(of: key, in: tree) { range in
      try view.digests(in: keyspace, ranges: [(lower: range.lower, upper: range.upper)]).map(\.digest)
    }
    return response
  }
}
