import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// As long as a client with other servers waits before it fails over.
  private static let responseTimeout = Duration.seconds(5)

  /// Returns when the group's leader answers. A refusal, as of a certificate, ends the wait at once.
  package func waitForLeader(timeout: Duration) async throws {
    // This client stays with the member that its caller has named.
    let probe = try connection.sibling(isPatient: false)
    let request = StatusRequest(skipRoots: true, fromLeader: true).encode()
    let obstacle = AsyncCondition("no server has answered")
    let isReady = try await withDeadline(.now + timeout) {
      var backoff = Backoff(from: .milliseconds(50), to: .milliseconds(500))
      while true {
        do {
          _ = try await probe.run {
            try await $0.unary(
              Self.path("Group/Status"), request, timeout: $0.timeout(allowing: Self.responseTimeout))
          }
          return true
        } catch  where ClientFailure(error).kind == .unreachable {
          obstacle.withLock { $0 = ClientFailure(error).detail }
        }
        // A load balancer may choose another member for the next connection.
        await probe.close()
        try await backoff.wait()
      }
    }
    guard isReady == nil else { return }
    throw ClientFailure(.unreachable, "not ready after \(TimeSpan(timeout)): \(obstacle.withLock { $0 })")
  }

  /// Fails early if the server accepts connections but is frozen. For commands that visit each member in turn.
  package func checkResponds() async throws(ClientFailure) {
    do {
      _ = try await connection.run(isPatient: false) { rpc in
        try await rpc.unary(
          "/grpc.health.v1.Health/Check", ByteBuffer(), timeout: rpc.timeout(allowing: Self.responseTimeout))
      }
    } catch {
      // The command's own call retries or reports any other failure.
      guard (error as? RPCError)?.status.code == .deadlineExceeded else { return }
      throw ClientFailure(
        .unreachable, "the server has not responded for \(Self.responseTimeout.components.seconds) s")
    }
  }
}
