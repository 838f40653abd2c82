import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension RPCClient {
  /// Whether the caller may write to any keyspace. Every role may ask.
  func mayWrite() async throws -> Bool {
    var request = StatusRequest(skipRoots: true, fromLeader: false)
    request.isForReader = true
    let path = StreamDiffClient.path("Group/Status")
    let response = try await unary(path, request.encode(), timeout: Dialer.connectTimeout)
    return try StatusResponse(decoding: response).callerMayWrite
  }
}

extension StreamDiffClient {
  /// Asks once for each certificate of this client whether it may write. It uses the connections that other calls have made.
  /// - Parameters:
  ///   - follows: whether to go on after the first connection.
  ///   - onWriter: takes the name of a certificate that may write.
  package func watchWriteAccess(follows: Bool, onWriter: @Sendable (String) -> Void) async throws {
    let connection = reads.connection
    var connections = 0
    var answered: Certificate?
    repeat {
      connections = try await connection.waitForConnection(after: connections)
      guard let certificate = tls?.ownCertificate, certificate != answered,
        let mayWrite = try? await connection.current?.mayWrite()
      else { continue }
      answered = certificate
      if mayWrite { onWriter(certificate.name) }
    } while follows
  }
}
