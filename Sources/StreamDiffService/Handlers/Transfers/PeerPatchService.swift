import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Peer/Patch`: gives the leader's patches to the other members, so that a group encodes each one once.
struct PeerPatchService: Sendable {
  private static let path: String = "/streamdiff.v1.Peer/Patch"
  private static let partBytes: Int = 256 << 10

  let replica: Replica
  let pool: ReadPool

  var router: RPCRouter { RPCRouter([Self.path: .stream(serve)]) }

  /// Makes this member ask the leader before it encodes.
  func fetch(through forwarding: LeaderForwarding) {
    replica.patches.leader.set { [weak replica] request, receive in
      guard let target = replica?.redirect.flatMap({ Redirect(RPCError(mapping: $0)) }) else {
        throw Fallback.unknownBase
      }
      let leader = try await forwarding.connect(to: target)
      defer { withExtendedLifetime(leader) {} }
      let call = try await leader.open(Self.path)
      try await withTaskCancellationHandler {
        try await call.sendLast(request.encode())
        while let bytes = try await call.next() { try await receive(PatchReply(decoding: bytes)) }
      } onCancel: {
        call.cancel()
      }
    }
  }

  @Sendable private func serve(_ stream: ServerStream) async throws {
    do {
      let bytes = try await stream.request()
      let patch = try await find(PatchRequest(decoding: bytes)) { prospect, steps in
        // A member that no longer leads may be fetching this patch itself.
        guard replica.redirect == nil else { throw Fallback.unknownBase }
        var reply = PatchReply()
        (reply.steps, reply.progress) = (steps, prospect?.wait.progress ?? RootPatchProgress())
        try await stream.send(reply.encode())
      }
      var reply = PatchReply()
      (reply.checksum, reply.progress.output) = (patch.checksum, patch.byteCount)
      for offset in stride(from: 0, to: patch.byteCount, by: Self.partBytes) {
        reply.data = try await pool.run { try patch.read(from: offset, count: Self.partBytes) }
        try await stream.send(reply.encode())
      }
    } catch let fallback as Fallback {
      throw RPCError(fallback == .smallGain ? .outOfRange : .notFound, fallback.description)
    } catch {
      throw RPCError(mapping: error)
    }
  }

  private func find(_ request: PatchRequest, _ judge: RootPatchKeeper.Judge) async throws -> RootPatch {
    let (keeper, name) = (replica.patches, request.keyspace)
    guard let keyspace = replica.store.keyspace(named: name), request.from != request.to else {
      throw Fallback.unknownBase
    }
    guard replica.store.isVersioned(name) else {
      let key = RootPatchCache.Key(
        keyspace: keyspace.id, from: request.from, to: request.to, omitting: request.omitted)
      return try await keeper.chain(
        ofPushes: key, omitting: request.omitted, atMost: 1, isAwaited: request.isAwaited, judge)[0]
    }
    let content = try await pool.run {
      try replica.store.view().pinned(to: request.to, of: name).map { try ReplicaContent($0, keyspace: name) }
    }
    guard let content else { throw Fallback.unknownBase }
    if request.from == KeyspacePosition.empty.root, request.omitted.isEmpty {
      return try await keeper.firstCopy(of: content, in: keyspace, isAwaited: request.isAwaited, judge)
    }
    return try await keeper.chain(
      from: request.from, to: content, omitting: request.omitted, isAwaited: request.isAwaited, on: pool,
      judge)[0]
  }
}
