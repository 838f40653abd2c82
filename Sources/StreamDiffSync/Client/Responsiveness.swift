import NIOCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// As long as a client with other servers waits before it fails over.
  private static let responseTimeout = Duration.seconds(5)

  /// Fails early if the server accepts connections but is frozen. For commands that visit each member in turn.
  package func checkResponds() async throws(ClientFailure) {
    do {
      _ = try await connection.run(isPatient: false) { rpc in
        try await rpc.unary("/grpc.health.v1.Health/Check", ByteBuffer(), timeout: Self.responseTimeout)
      }
    } catch {
      // The command's own call retries or reports any other failure.
      guard (error as? RPCError)?.status.code == .deadlineExceeded else { return }
      throw ClientFailure(
        .unreachable, "the server has not responded for \(Self.responseTimeout.components.seconds) s")
    }
  }
}
