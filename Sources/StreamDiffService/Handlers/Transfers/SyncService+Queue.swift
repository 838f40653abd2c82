import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Keeps the clients of waiting sessions from timing out.
extension SyncService {
  /// A waiting pull that accepts signs of life only after the server's hello, as that of a stock gRPC client does.
  struct QueuedPull: Sendable {
    let ticket: SyncRegistry.Ticket
    let call: ServerStream
  }

  /// How long such a pull waits without a hello. Afterwards it holds a view of the state.
  private static let waitBeforeHello = Duration.seconds(20)

  /// - Returns: `nil` when the session has its slot. Otherwise the caller must pass the result to `greetAndWait`.
  func waitForSlot(
    _ ticket: SyncRegistry.Ticket, for hello: Hello, on call: ServerStream, readsSnapshot: Bool
  )
    async throws -> QueuedPull?
  {
    let isPull = hello.role == .receiver && hello.mark == .zero
    if isPull, hello.pullRequest?.takesSignsOfLife == true {
      try await registry.wait(for: ticket, on: call) {
        try await call.send(SyncMessage.rootPatch([]).encode())
      }
      return nil
    }
    // The hello for a part, a snapshot or deadlines costs too much to make without a slot.
    guard isPull, !hello.isPartial, !hello.carriesDeadlines, !readsSnapshot else {
      try await registry.wait(for: ticket, on: call)
      return nil
    }
    let hasSlot = try await registry.wait(for: ticket, on: call, atMost: Self.waitBeforeHello)
    return hasSlot ? nil : QueuedPull(ticket: ticket, call: call)
  }

  /// Sends the server's hello, and then empty reports until the pull has its slot.
  func greetAndWait(
    _ pull: QueuedPull, _ hello: Hello, _ source: ReplicaContent, _ transport: inout ServerSyncTransport,
    _ options: SenderOptions
  ) async throws {
    try await PatchStream.greet(hello, from: source, over: transport, options: options)
    transport.hasGreeted = true
    try await registry.wait(for: pull.ticket, on: pull.call) { [transport] in
      try await transport.send(.report(AdaptationReport()))
    }
  }
}
