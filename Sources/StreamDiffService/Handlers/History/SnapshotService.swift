import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// The methods of `streamdiff.v1.Snapshots` that manage snapshots and leases.
struct SnapshotService: Sendable {
  static let name = "streamdiff.v1.Snapshots"

  let replica: Replica
  let keeper: SnapshotKeeper
  let pool: ReadPool

  private var catalog: SnapshotCatalog { keeper.catalog }

  var router: RPCRouter {
    var router = RPCRouter()
    func add(
      _ method: String,
      _ body: @escaping @Sendable (SnapshotRequest, UnaryCall) async throws -> SnapshotResponse
    ) {
      router.register(
        "/\(Self.name)/\(method)",
        .unary { call in
          call.respondLater {
            let request = try SnapshotRequest(decoding: call.request)
            var response = try await body(request, call).restricted(to: call.caller)
            if request.countsFiles { await countFiles(in: &response.snapshots, for: call.peer) }
            return response
          }
        })
    }
    add("Create") { _, _ in try await create() }
    add("List") { _, _ in SnapshotResponse(snapshots: catalog.snapshots) }
    add("Delete") { request, _ in try await delete(request) }
    add("Reset") { _, _ in
      keeper.resetBreaker()
      return SnapshotResponse()
    }
    add("Acquire") { request, call in try await acquire(request.index, for: call.peer) }
    add("Renew") { request, _ in
      try catalog.renew(request.lease, on: request.index)
      return SnapshotResponse()
    }
    add("Release") { request, _ in
      catalog.release(request.lease)
      return SnapshotResponse()
    }
    add("Leases") { _, _ in SnapshotResponse(leases: catalog.leases) }
    add("Revoke") { request, _ in
      SnapshotResponse(leases: catalog.revoke { $0.id == request.lease || $0.index == request.index })
    }
    return router
  }

  func create() async throws -> SnapshotResponse {
    try await replica.waitForLeader()
    // Measures the disk now, because a flush that runs out of space ends all writes.
    try await FileThreads.run { () throws in try replica.checkSpace() }
    if let reason = replica.readOnly { throw reason }
    if let reason = keeper.refusal { throw GRPCStatus(.failedPrecondition, reason) }
    let index = try await replica.propose(SnapshotMark.manual.command).index
    do {
      try await keeper.settle(index)
      guard let snapshot = catalog[index], keeper.failure(of: index) == nil else {
        throw keeper.failure(of: index) ?? SnapshotCatalog.missing(index)
      }
      return SnapshotResponse(snapshots: [snapshot])
    } catch {
      // Other members may have succeeded, and would keep a snapshot that the caller does not know.
      if catalog[index] == nil { _ = try? await replica.propose(SnapshotMark.delete(index).command) }
      throw error
    }
  }

  /// Counts the newest snapshot first, and opens only those with a root that has not been counted.
  private func countFiles(in snapshots: inout [SnapshotInfo], for holder: String) async {
    let deadline = ContinuousClock.now + FileCounter.timeLimit
    let counter = replica.fileCounter
    for position in snapshots.indices.reversed() where snapshots[position].damage == nil {
      let manifest = snapshots[position].manifest
      for (index, keyspace) in manifest.keyspaces.enumerated() where keyspace.kind == .directory {
        var files = counter[keyspace.root]
        if files == nil, .now < deadline {
          let read = try? SnapshotRead(of: manifest.index, in: catalog, lease: nil, holder: holder)
          files = try? await read?.run(treeOf: keyspace.name) { view in
            // Opening the snapshot may have used up the time, and each call is to make progress.
            let end = max(deadline, .now + FileCounter.timeLimit / 4)
            return await counter.files(
              in: keyspace.name, withRoot: keyspace.root, of: view, on: pool, until: end)
          }
        }
        snapshots[position].manifest.keyspaces[index].files = files
      }
    }
  }

  private func delete(_ request: SnapshotRequest) async throws -> SnapshotResponse {
    let index = request.index
    guard index > .zero else { throw SnapshotCatalog.missing(index) }
    let snapshot = catalog[index]
    if request.isLocal || replica.members == nil && replica.readOnly != nil {
      keeper.delete(index)
    } else {
      // Even if the leader lacks it: other members may have it.
      _ = try await replica.propose(SnapshotMark.delete(index).command)
    }
    try await keeper.settle(index)
    guard let snapshot else { throw SnapshotCatalog.missing(index) }
    if catalog[index] != nil, let failure = keeper.failure(of: index) { throw failure }
    return SnapshotResponse(snapshots: [snapshot])
  }

  private func acquire(_ index: LogIndex, for holder: String) async throws -> SnapshotResponse {
    try await keeper.expect(index, on: replica)
    guard let snapshot = catalog[index] else {
      if let redirect = replica.redirect { throw redirect }
      throw SnapshotCatalog.missing(index)
    }
    let lease = try catalog.grant(index, to: holder)
    do {
      // Opens it now, while the client can still choose another member.
      try await SnapshotRead(of: index, in: catalog, lease: lease.id, holder: holder).run { _ in }
    } catch {
      catalog.release(lease.id)
      throw error
    }
    return SnapshotResponse(snapshots: [snapshot], leases: [lease])
  }
}

extension SnapshotResponse {
  /// Without the keyspaces that `caller` may not read.
  fileprivate func restricted(to caller: Caller) -> Self {
    var response = self
    for position in snapshots.indices where !caller.rights.allows(Permission(.reader)) {
      response.snapshots[position].manifest.keyspaces.removeAll {
        !caller.rights.allows(Permission(.reader, in: .keyspace($0.name)))
      }
      // The detail may name a key.
      if snapshots[position].damage != nil { response.snapshots[position].damage = "damaged" }
    }
    return response
  }
}
