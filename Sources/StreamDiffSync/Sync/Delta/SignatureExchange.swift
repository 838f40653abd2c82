import DequeModule
import StreamDiffCore

/// A sender's open signature requests. The receiver answers them in their order.
final class SignatureExchange: Sendable {
  private struct State {
    var unanswered = 0
    var responses: Deque<[UInt8]> = []
  }

  private let state = AsyncCondition(State())
  private let send: @Sendable (SyncMessage) -> Void

  /// - Parameter send: queues a message for the receiver.
  init(send: @escaping @Sendable (SyncMessage) -> Void) { self.send = send }

  func request(_ request: SignatureRequest) {
    state.withLock { $0.unanswered += 1 }
    send(.signatureRequest(request.encoded))
  }

  func receive(_ response: [UInt8]) throws {
    try state.update { state in
      guard state.unanswered > 0 else {
        throw SyncProtocolError(.protocolViolation, "the receiver sent signatures that were not requested")
      }
      state.unanswered -= 1
      state.responses.append(response)
    }
  }

  func nextResponse() async throws -> [UInt8] {
    try await state.waitUnlessCancelled { $0.responses.popFirst() }
  }
}
