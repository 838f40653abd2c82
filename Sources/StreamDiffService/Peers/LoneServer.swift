import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Answers the replicas of a group that call a server which was always alone.
///
/// A member whose directory is missing, and which starts without its flags, would become an empty store at a member's address, and take the
/// writes of the group's clients. It stops as soon as one of the others calls it.
final class LoneServer: Sendable {
  private let replica: Replica
  private let logger: Logger
  private let fail: @Sendable (PeerRefusal) -> Void
  /// Whether a call was logged: whoever connects can make any number of them.
  private let hasLogged = Atomic<Bool>(false)

  /// - Parameter fail: ends the server.
  init(_ replica: Replica, logger: Logger, fail: @escaping @Sendable (PeerRefusal) -> Void) {
    (self.replica, self.logger, self.fail) = (replica, logger, fail)
  }

  var router: RPCRouter {
    var router = RPCRouter()
    router.reserve(PeerNetwork.path, .eventLoopStream { try await self.answer($0) })
    return router
  }

  private func answer(_ stream: ServerStream) async throws {
    guard let bytes = try await stream.next() else { return }
    guard case .hello(let hello, _)? = try? PeerMessage(decoding: bytes) else {
      throw GRPCStatus(.invalidArgument, "a member says hello first")
    }
    if let group = hello.group, let member = group[hello.callee] {
      let refusal = PeerRefusal(
        .foreign,
        "group \(group.group) takes this server for its member \(member.node.rawValue), which is directory \(member.directory), and this "
          + "one is another: put the member's files back, or remove it from the group and use another address"
      )
      if replica.wasNew { fail(refusal) }
      if !hasLogged.exchange(true, ordering: .relaxed) { logger.error("\(refusal)") }
    }
    let refusal = PeerRefusal(
      .foreign,
      "this server is a group of one, with data of its own: to join another group, start it with an empty directory and --join"
    )
    try await stream.send(PeerMessage.refusal(refusal).encode())
  }
}
