import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// Tells a publisher without a copy of the newest version what it needs for a patch. See `SignatureBase`.
extension SyncService {
  private static let answerBytes: Int = 256 << 10
  /// Each holds a view and a few megabytes. Further publishers compare.
  private static let maximumQuestions: Int = 8

  /// Ends without a complete answer if the publisher should compare. It holds neither the writer's turn nor a slot, because the
  /// push that runs beside it may have the last one.
  func answerQuestion(in hello: Hello, on stream: ServerStream) async throws {
    let (name, settings) = (hello.keyspace, tuning.settings(for: stream.peer))
    let others = runningQuestions.withLock { count in
      defer { count += 1 }
      return count
    }
    defer { runningQuestions.withLock { $0 -= 1 } }
    guard others < Self.maximumQuestions, hello.role == .sender, !hello.isCompareOnly,
      settings.delta == .auto, !settings.wantsFewestBytes,
      replica.store.keyspace(named: name)?.kind == .directory
    else { return }
    let mayList = replica.patches.takesRoughPatch(of: name, from: stream.peer)
    let view = try await replica.refreshedView(of: name)
    let found = try? await pool.run { [status = replica.patches.replica.status] in
      let content = try ReplicaContent(view, keyspace: name).readInFileOrder.reportingDamage(to: status)
      return try BaseSigner(hello.baseQuestion, about: content, mayList: mayList)
    }
    guard let signer = found else { return }
    let timeout = IdleTimeout()
    let transport = ServerSyncTransport(stream, timeout: timeout)
    let status = GRPCStatus(.deadlineExceeded, "the publisher has not read its answer")
    try await timeout.run(limit: SessionLimits.idle, timeout: status, on: stream) { [pool] in
      func send(_ bytes: [UInt8]) async throws {
        for start in stride(from: 0, to: bytes.count, by: Self.answerBytes) {
          let part = PackedWriter(bytes: Array(bytes[start...].prefix(Self.answerBytes)))
          try await transport.send(.rootPatch(part.compressed))
        }
      }
      try await send(signer.lists)
      // The publisher waits meanwhile, so two threads sign.
      for part in stride(from: 0, to: signer.signatureParts, by: 2) {
        async let next = pool.run {
          part + 1 < signer.signatureParts ? try signer.signatures(part: part + 1) : []
        }
        guard let first = try? await pool.run({ try signer.signatures(part: part) }),
          let second = try? await next
        else { return }
        try await send(first + second)
      }
    }
  }
}
