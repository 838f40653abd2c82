import NIOCore
package import StreamDiffCore
package import StreamDiffTransport
import StreamDiffWire

/// Learns how single servers treat a client's credentials. It makes an ordinary call, so it works with every release.
package struct AccessProbe: Sendable {
  package enum Answer: Sendable {
    case allowed
    /// The server has accepted the certificate, and its roles do not allow the call.
    case denied(ClientFailure)
    /// The server cannot be reached, or the TLS handshake has failed.
    case failed(ClientFailure)
  }

  private static let pollInterval = Duration.milliseconds(250)

  private let dialer: Dialer

  /// - Parameter files: `nil` for cleartext.
  package init(_ files: TLSFiles?) throws(ClientFailure) {
    dialer = try Dialer(allowsCleartext: false, files: files)
  }

  /// - Parameter keyspace: the keyspace that the client must be allowed to read; `nil` for any.
  package func ask(_ server: ServerAddress, about keyspace: KeyspaceName? = nil) async -> Answer {
    do {
      let rpc = try await dialer.connect(to: server)
      var request = VersionRequest(keyspace: keyspace?.description ?? "")
      request.isLocal = true
      let path = keyspace == nil ? "/grpc.health.v1.Health/Check" : StreamDiffClient.path("Versions/Log")
      _ = try await rpc.unary(
        path, keyspace == nil ? .init() : request.encode(), timeout: Dialer.connectTimeout)
      return .allowed
    } catch {
      guard case RPCError.status(let status, _) = error else { return .failed(ClientFailure(error)) }
      switch status.code {
      case .permissionDenied: return .denied(ClientFailure(error))
      // The keyspace does not exist yet or has no versions, which a server says only to its readers.
      case .notFound, .failedPrecondition: return .allowed
      default: return .failed(ClientFailure(error))
      }
    }
  }

  /// The verified certificate with which a server answers; `nil` if it does not.
  package func certificate(of server: ServerAddress) async -> Certificate? {
    try? await dialer.connect(to: server).serverCertificate
  }

  /// Whether the server says that the client may write to some keyspace.
  package func mayWrite(at server: ServerAddress) async -> Bool {
    (try? await dialer.connect(to: server).mayWrite()) ?? false
  }

  /// Asks until the server allows the client or denies it, as `isAllowed` expects.
  /// - Returns: `nil` once it does, or its last answer after `deadline`.
  package func wait(for server: ServerAddress, isAllowed: Bool, until deadline: ContinuousClock.Instant) async
    -> Answer?
  {
    while true {
      let answer = await ask(server)
      switch (answer, isAllowed) {
      case (.allowed, true), (.denied, false): return nil
      default:
        guard .now < deadline, (try? await Task.sleep(for: Self.pollInterval)) != nil else { return answer }
      }
    }
  }
}
