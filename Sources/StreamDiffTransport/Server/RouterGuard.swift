package import StreamDiffWire

extension RPCRouter {
  package typealias UnaryBody = @Sendable (UnaryCall) -> Void
  package typealias StreamBody = @Sendable (ServerStream) async throws -> Void

  /// Returns the same methods, each of which first asks `refusal` about the call's metadata.
  package func guarded(by refusal: @escaping @Sendable (Metadata) -> RPCError?) -> RPCRouter {
    intercepted { call, _, body in
      guard let error = refusal(call.metadata) else { return body(call) }
      call.fail(error.status, trailers: error.trailers)
    } stream: { stream, body in
      if let error = refusal(stream.metadata) { throw error }
      try await body(stream)
    }
  }

  /// Returns the same methods, each of which passes its calls and its handler to one of these functions.
  package func intercepted(
    unary: @escaping @Sendable (UnaryCall, _ path: String, @escaping UnaryBody) -> Void,
    stream: @escaping @Sendable (ServerStream, StreamBody) async throws -> Void
  ) -> RPCRouter {
    var router = RPCRouter()
    router.otherwise = otherwise
    router.onBulk = onBulk
    router.addresses = addresses
    for path in paths {
      guard let original = self[path] else { continue }
      let handler: RPCHandler =
        switch original {
        case .unary(let body): .unary { unary($0, path, body) }
        case .largeUnary(let body): .largeUnary { unary($0, path, body) }
        case .stream(let body): .stream { try await stream($0, body) }
        case .eventLoopStream(let body): .eventLoopStream { try await stream($0, body) }
        }
      if reserved.contains(path) { router.reserve(path, handler) } else { router.register(path, handler) }
    }
    return router
  }
}
