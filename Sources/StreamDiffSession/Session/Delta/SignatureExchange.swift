import StreamDiffCore

/// A sender's open signature requests. The receiver answers them in their order.
final class SignatureExchange: Sendable {
  private struct State {
    var requested = 0
    var answered = 0
    /// By the number of their request, until they are taken.
    var responses: [Int: [UInt8]] = [:]
  }

  private let state = AsyncCondition(State())
  private let send: @Sendable (SyncMessage) -> Void

  /// - Parameter send: queues a message for the receiver.
  init(send: @escaping @Sendable (SyncMessage) -> Void) { self.send = send }

  /// - Returns: the request's number; `nil` if it has no parts, and is not sent.
  func request(_ request: SignatureRequest) -> Int? {
    guard !request.parts.isEmpty else { return nil }
    let number = state.withLock { state in
      defer { state.requested += 1 }
      return state.requested
    }
    send(.signatureRequest(request.encoded))
    return number
  }

  func receive(_ response: [UInt8]) throws {
    try state.update { state in
      guard state.answered < state.requested else {
        throw SyncProtocolError(.protocolViolation, "the receiver sent signatures that were not requested")
      }
      state.responses[state.answered] = response
      state.answered += 1
    }
  }

  func isAnswered(_ number: Int) -> Bool { state.withLock { number < $0.answered } }

  func response(to number: Int?) async throws -> [UInt8]? {
    guard let number else { return nil }
    return try await state.waitUnlessCancelled { $0.responses.removeValue(forKey: number) }
  }
}
