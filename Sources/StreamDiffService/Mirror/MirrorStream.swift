import NIOCore
import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// The server's end of a Mirror call.
struct MirrorStream: Sendable {
  static let outOfTurn = GRPCStatus(.invalidArgument, "a mirror message came out of turn")

  let call: ServerStream
  let timeout = IdleTimeout()

  func send(_ message: MirrorMessage) async throws {
    try await call.send(message.encode())
    timeout.touch()
  }

  func next() async throws -> MirrorMessage {
    guard let bytes = try await StreamHeartbeat.next(of: call) else {
      throw GRPCStatus(.cancelled, "the client ended the mirror")
    }
    timeout.touch()
    do { return try MirrorMessage(decoding: bytes) } catch {
      throw SyncProtocolError(.dataLoss, error.detail)
    }
  }
}

extension Replica {
  func mirrorIdentity(on pool: ReadPool) async throws -> MirrorIdentity {
    if let members = store.members { return MirrorIdentity(members) }
    return MirrorIdentity(try await pool.run { try self.directoryID() })
  }
}
