import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Applies a member's fence to its calls.
extension GroupFence {
  /// Whether a fenced member serves a method: operators still need its state, and other members its answers.
  static func isExempt(_ path: String) -> Bool {
    let paths = [SuccessionQuestion.path, SuccessionQuestion.statusPath, PeerNetwork.path]
    return paths.contains(path) || path.hasPrefix("/grpc.")
  }

  /// Comes before the check of roles, because a token may have been granted by the successor alone.
  func refusal(of head: GRPCRequestHead) -> RPCError? {
    guard let refusal = refusal() else { return refusal(ofClientWith: head.metadata) }
    // A client that avoids superseded groups would discard the status. The refusal tells it where the successor is.
    let avoidsGroup = head.path == SuccessionQuestion.statusPath && head.metadata[GroupStanding.field] != nil
    return Self.isExempt(head.path) && !avoidsGroup ? nil : refusal
  }

  /// Ends the open calls of clients when the member is fenced, so that watchers move to the successor.
  func endCalls(of server: RPCServer?) {
    onFence.set { [weak self, weak server] in
      guard let refusal = self?.refusal(mayHaveRun: true) else { return }
      server?.endCalls(with: refusal) { Self.isExempt($0) }
    }
  }

  /// Returns the same methods. Their calls wait until the member knows whether it is fenced.
  fileprivate func guarding(_ router: RPCRouter) -> RPCRouter {
    router.intercepted { call, path, body in
      guard !self.isOpen else { return body(call) }
      if path == SuccessionQuestion.statusPath, !Self.choosesServer(call.request) { return body(call) }
      Task {
        try? await self.untilChecked()
        if let refusal = self.refusal() { return call.fail(refusal.status, trailers: refusal.trailers) }
        call.eventLoop.execute { body(call) }
      }
    } stream: { stream, body in
      if !self.isOpen {
        try await self.untilChecked()
        if let refusal = self.refusal() { throw refusal }
      }
      try await body(stream)
    }
  }

  /// Whether a request for the status looks for a server to use.
  private static func choosesServer(_ message: ByteBuffer) -> Bool {
    (try? StatusRequest(decoding: message))?.fromLeader ?? false
  }
}

extension RPCRouter {
  /// Returns the same methods, which refuse the calls that are meant for another group than the replica's.
  /// - Parameter fence: `nil` for a single server.
  func guarded(for replica: Replica, fence: GroupFence?) -> RPCRouter {
    let router = guarded { replica.refusal(ofCallWith: $0, fence: fence) }
    return fence?.guarding(router) ?? router
  }
}
