package import StreamDiffCore
package import StreamDiffTransport

/// The transport of a sending session. All of its tasks send through it, so their messages leave in the order of
/// `OutgoingMessages`, whichever task runs first.
///
/// One task at a time passes all waiting messages to the real transport. That is usually the task that has added one, so a
/// chunk needs no switch between tasks. Each caller of `send` adds one message, and the session's machine limits the posts.
package final class SenderOutbox: SyncTransport {
  private struct State {
    var messages = OutgoingMessages()
    var isSending = false
    var isClosed = false
  }

  private let transport: any SyncTransport
  private let state = AsyncCondition(State())

  package init(_ transport: any SyncTransport) { self.transport = transport }

  package var link: ConnectionLink? { transport.link }
  package var endsByReturning: Bool { transport.endsByReturning }

  package func receive() async throws -> SyncMessage? { try await transport.receive() }

  /// Adds a message without waiting, for callers that hold a lock. It has no effect after `close`.
  package func post(_ message: SyncMessage) {
    state.update { if !$0.isClosed { $0.messages.add(message) } }
  }

  /// Returns when the real transport has accepted this message and all earlier ones. Post the hello first.
  package func send(_ message: SyncMessage) async throws { try await flush(adding: message) }

  package func finish() async throws -> Bool {
    try await flush()
    return try await transport.finish()
  }

  /// Sends the posted messages that no other task sends. Returns after `close`, when none is left.
  package func sendPosted() async throws {
    while try await state.waitUnlessCancelled({ $0.messages.isReady ? true : $0.isClosed ? false : nil }) {
      try await flush()
    }
  }

  package func close() { state.update { $0.isClosed = true } }

  private func flush(adding message: SyncMessage? = nil) async throws {
    try await state.waitUnlessCancelled { state -> Void? in
      guard !state.isSending else { return nil }
      state.isSending = true
      return ()
    }
    defer { state.update { $0.isSending = false } }
    if let message { state.withLock { $0.messages.add(message) } }
    while let next = state.withLock({ $0.messages.take() }) {
      do { try await transport.send(next) } catch {
        // A receiver that is done accepts no report. The task that receives learns why it has ended.
        guard case .report = next else { throw error }
      }
    }
  }
}
