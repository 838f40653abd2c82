import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// Sends pushes to versioned keyspaces through `AtomicPush`.
extension SyncService {
  /// - Parameter ordinary: runs a comparison, or a push to a keyspace without versions.
  func routePush(
    _ hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter, _ tuning: SessionTuning,
    ordinary: () async throws -> Void
  ) async throws {
    if hello.isCompareOnly { return try await ordinary() }
    try replica.checkCreation(of: hello.keyspace)
    if hello.publish?.healsFirst == true {
      try await DamageGate(replica: replica, keyspace: hello.keyspace, pool: pool).checkBeforePush()
    }
    await replica.narrowTopMode(for: hello, on: pool)
    try await runPush(hello, transport, meter, tuning, ordinary: ordinary)
    await replica.settleTopMode(for: hello, on: pool)
  }

  private func runPush(
    _ hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter, _ tuning: SessionTuning,
    ordinary: () async throws -> Void
  ) async throws {
    if hello.publish?.needsVersions == true || replica.store.isVersioned(hello.keyspace) {
      guard !hello.carriesDeadlines else { throw SyncProtocolError(.version(hello.keyspace, .deadlines)) }
      return try await receiveAtomically(hello, transport, meter, tuning)
    }
    do {
      try await ordinary()
    } catch let error as SyncProtocolError where error.code == .refused && hello.publish != nil {
      guard replica.store.isVersioned(hello.keyspace) else { throw error }
      // The client reads its source again, and its next attempt is atomic.
      throw SyncProtocolError(.busy, "another push has made keyspace \(hello.keyspace) versioned")
    }
  }

  private func receiveAtomically(
    _ hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter, _ tuning: SessionTuning
  ) async throws {
    let kind = hello.kind ?? replica.store.keyspace(named: hello.keyspace)?.kind ?? .plain
    var options = ReceiverOptions(keyspace: hello.keyspace, kind: kind, session: hello.session ?? .random())
    options.meter = meter
    options.tuning = tuning
    options.spool = replica.patches.spool
    let sink = ReplicaSink(replica: replica, keyspace: hello.keyspace, kind: kind, session: hello.session)
    sink.isAbandoned.set { transport.isCancelled }
    sink.fillBatches(of: &options)
    sink.patches.request(through: tuning)
    let writer = DraftWriter(sink, replica: replica, keyspace: hello.keyspace)
    let push = try AtomicPush(hello, kind: kind, writer: writer, transport: transport, pool: pool) {
      try await checkArchive($0, of: kind, hello, transport)
    }
    do {
      try await withThrowingTaskGroup(of: Void.self) { [options] group in
        defer { group.cancelAll() }
        group.addTask { try await sink.keepWriter(over: transport.link) }
        try await push.run(options, patches: sink.pushPatches)
      }
    } catch {
      if writer.isOpen, Self.isOver(error, transport) { await sink.leave() }
      throw error
    }
    // Publishing has ended the turn already.
    if writer.isOpen { await sink.leave() }
    counters.push.add(1)
  }
}
