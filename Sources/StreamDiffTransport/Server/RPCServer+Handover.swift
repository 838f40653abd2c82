import NIOCore
import StreamDiffCore
package import StreamDiffWire

/// Draining for a successor that takes over the listening socket. New clients wait meanwhile, so it has to be brief.
extension RPCServer {
  package typealias CallFilter = @Sendable (GRPCRequestHead) -> Bool

  private static let handshakeGrace = Duration.seconds(2)
  /// How long a client has to read the status of an ended call. A frozen one must not keep new clients waiting.
  private static let statusGrace = Duration.milliseconds(500)
  private static let pollInterval = Duration.milliseconds(20)

  /// Keeps serving until the matching streams that are open now have ended, `timeout` passes or the task is cancelled.
  package func waitForStreams(matching filter: @escaping CallFilter, timeout: Duration) async {
    let open: @Sendable (ServerConnection) -> [Task<Void, Never>] = { connection in
      connection.calls.values.compactMap { call in
        if case .stream(_, let task) = call.kind, filter(call.head) { task } else { nil }
      }
    }
    let awaited = Set(await onConnections(open).joined())
    await poll(for: timeout) { await awaited.isDisjoint(with: onConnections(open).joined()) }
  }

  /// Drains, but lets handshakes finish first, and ends at once the calls that their clients can resume.
  package func handOver(interrupting isResumable: @escaping CallFilter, grace: Duration) async {
    await channel.stopAccepting(childLoops: shared.loops)
    await poll(for: Self.handshakeGrace) {
      await !onConnections { $0.isOpen && !$0.isEstablished }.contains(true)
    }
    let start = ContinuousClock.now
    await withTaskGroup(of: Void.self) { group in
      group.addTask {
        // Repeated, because calls arrive until the client has read the GOAWAY.
        while (try? await Task.sleep(for: Self.pollInterval * 5)) != nil {
          _ = await self.onConnections { connection in
            let resumable = connection.calls.values.filter { isResumable($0.head) }
            for call in resumable { connection.end(call, ServerStream.shuttingDown.status) }
            let losesNothing = !resumable.isEmpty && resumable.count == connection.calls.count
            if .now > start + (losesNothing ? .zero : grace) + Self.statusGrace {
              connection.closeNow("the server is upgrading")
            }
          }
        }
      }
      await drain(grace: grace)
      group.cancelAll()
    }
  }

  private func poll(for timeout: Duration, until isDone: () async -> Bool) async {
    let deadline = ContinuousClock.now + timeout
    while await !isDone(), .now < deadline, !Task.isCancelled {
      try? await Task.sleep(for: Self.pollInterval)
    }
  }

  /// Runs `body` for each connection, on its loop.
  private func onConnections<Value: Sendable>(_ body: @escaping @Sendable (ServerConnection) -> Value) async
    -> [Value]
  {
    let connections = shared.connections
    let results = AsyncCondition<[Value]>([])
    for connection in connections {
      shared.queue(for: connection.eventLoop).post {
        let value = body(connection.value)
        results.update { $0.append(value) }
      }
    }
    return await results.wait { $0.count == connections.count ? $0 : nil }
  }
}
