package import StreamDiffWire

extension RPCRouter {
  /// Returns the same methods, each of which first asks `refusal` about the call's metadata.
  package func guarded(by refusal: @escaping @Sendable (Metadata) -> RPCError?) -> RPCRouter {
    func guarded(_ body: @escaping @Sendable (UnaryCall) -> Void) -> @Sendable (UnaryCall) -> Void {
      { call in
        guard let error = refusal(call.metadata) else { return body(call) }
        call.fail(error.status, trailers: error.trailers)
      }
    }
    func guarded(
      stream body: @escaping @Sendable (ServerStream) async throws -> Void
    ) -> @Sendable (ServerStream) async throws -> Void {
      { stream in
        if let error = refusal(stream.metadata) { throw error }
        try await body(stream)
      }
    }
    var router = RPCRouter()
    for path in paths {
      guard let original = self[path] else { continue }
      let handler: RPCHandler =
        switch original {
        case .unary(let body): .unary(guarded(body))
        case .largeUnary(let body): .largeUnary(guarded(body))
        case .stream(let body): .stream(guarded(stream: body))
        case .eventLoopStream(let body): .eventLoopStream(guarded(stream: body))
        }
      if reserved.contains(path) { router.reserve(path, handler) } else { router.register(path, handler) }
    }
    return router
  }
}
