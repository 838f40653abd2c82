import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Group/DropKeyspace` and `Compact`: the calls that free disk space.
struct MaintenanceService: Sendable {
  private static let reportPeriod = Duration.seconds(1)

  let replica: Replica
  let sessions: SyncRegistry
  let dropStuck: Replica.StuckDrop

  var router: RPCRouter {
    RPCRouter([
      "/\(GroupService.name)/DropKeyspace": .unary(dropKeyspace),
      "/\(GroupService.name)/Compact": .stream(compact),
    ])
  }

  // MARK: Drop

  @Sendable private func dropKeyspace(_ call: UnaryCall) {
    call.respondLater {
      let writer = WriterText.client(claiming: call.peer, verifiedAs: call.caller.identity)
      return try await drop(DropKeyspaceRequest(decoding: call.request), by: writer)
    }
  }

  private func drop(_ request: DropKeyspaceRequest, by writer: String) async throws -> DropKeyspaceResponse {
    guard !request.keyspace.isEmpty, let name = KeyspaceName(request.keyspace) else {
      throw GRPCStatus(.invalidArgument, "name the keyspace to drop: 1 to 128 of A-Z a-z 0-9 . _ -")
    }
    // A single server that replays its log may halt during the wait.
    do {
      if replica.stuckKeyspace != name { try await replica.waitForLeader() }
      if replica.stuckKeyspace != name { try await replica.waitUntilCurrent() }
    } catch  where replica.stuckKeyspace == name {}
    var response = DropKeyspaceResponse()
    guard let keyspace = replica.store.keyspace(named: name), request.id == 0 || request.id == keyspace.id
    else {
      guard !request.isDryRun, wasDropped(request.id) else {
        throw GRPCStatus(
          .notFound, "there is no keyspace \(name)" + (request.id == 0 ? "" : " with id \(request.id)"),
          reason: request.id == 0 ? .missingKeyspace(name) : nil)
      }
      response.id = request.id
      response.index = replica.store.appliedIndex
      return response
    }
    if let refusal = replica.store.controls.migrationRefusal(toDrop: name) {
      throw SyncProtocolError(refusal)
    }
    if request.isDryRun { return try await measure(keyspace) }
    if replica.stuckKeyspace == name { return try await drop(stuck: keyspace) }
    // The state refuses their next operations anyway, but an idle push would keep its view, and with it the disk space.
    let pushes = sessions.pushes(to: name)
    response.id = keyspace.id
    let applied = try await replica.propose(.dropKeyspace(name, id: keyspace.id))
    if case .refused(let refusal) = applied.outcome { throw SyncProtocolError(refusal) }
    response.index = applied.index
    for push in pushes { push.end(SyncProtocolError(StateMachine.Refusal.dropped(name))) }
    replica.onRemoval.current?(FleetEvent(removalOf: nil, in: name, by: writer))
    await replica.forgetTopModes(of: name)
    return response
  }

  /// A halted replica applies no proposal, so the drop takes effect while the replica opens again.
  private func drop(stuck keyspace: KeyspaceRecord) async throws -> DropKeyspaceResponse {
    let next = try await dropStuck(keyspace)
    guard next.store.keyspace(named: keyspace.name)?.id != keyspace.id else {
      throw GRPCStatus(.failedPrecondition, "keyspace \(keyspace.name) is in use by a mirror or a migration")
    }
    // Damage in another keyspace may halt it again, which does not undo this drop.
    try? await next.waitForLeader()
    var response = DropKeyspaceResponse()
    (response.id, response.index) = (keyspace.id, next.applied)
    return response
  }

  private func wasDropped(_ id: UInt32) -> Bool {
    id > 0 && id <= replica.store.drops.highestID && !replica.store.keyspaces.contains { $0.id == id }
  }

  private func measure(_ keyspace: KeyspaceRecord) async throws -> DropKeyspaceResponse {
    var response = DropKeyspaceResponse()
    response.id = keyspace.id
    do {
      let view = try await replica.refreshedView(of: keyspace.name)
      let position = try view.position(of: keyspace)
      response.index = view.index
      response.hasSize = true
      response.entries = position.entries
      response.bytes = position.bytes
    } catch let error as ReplicaError where error.code == .damaged {
      // A damaged keyspace can be dropped too.
      response.index = replica.applied
    }
    return response
  }

  // MARK: Compact

  @Sendable private func compact(_ stream: ServerStream) async throws {
    do {
      let bytes = try await stream.request()
      _ = try CompactRequest(decoding: bytes)
      let before = stateBytes + Int(StateFiles(of: replica.store)?.bufferedBytes ?? 0)
      let result = AsyncCondition<Result<Void, ReplicaError>?>(nil)
      replica.compact { failure in result.update { $0 = failure.map { .failure($0) } ?? .success(()) } }
      try await race(
        { try await result.waitUnlessCancelled { $0 }.get() },
        {
          while true {
            try await Task.sleep(for: Self.reportPeriod)
            try await stream.send(report(before: before).encode())
          }
        },
        { try await stream.failWhenDraining() })
      var last = report(before: before)
      last.space = await withCheckedContinuation { continuation in
        replica.refreshedView(of: nil) { view in
          continuation.resume(returning: (try? view.get()).flatMap { replica.space.measure(replica, $0) })
        }
      }
      try await stream.send(last.encode())
    } catch {
      throw RPCError(mapping: error)
    }
  }

  private var stateBytes: Int { Int(StateFiles(of: replica.store)?.totalBytes ?? 0) }

  private func report(before: Int) -> CompactResponse {
    var response = CompactResponse()
    response.nodeID = replica.raft.id
    response.bytesBefore = before
    response.bytesNow = stateBytes
    return response
  }
}
