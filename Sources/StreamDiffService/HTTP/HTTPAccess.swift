import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// Decides who may see the status over HTTP. Probes do not depend on it.
///
/// Over HTTPS, the client's certificate gives its role. Plain HTTP has the role `reader` with `--insecure`, or if the
/// port is on loopback and `Host` is `localhost` or an IP address.
struct HTTPAccess: Sendable {
  let listener: ServerAddress
  let hasTLS: Bool
  let isInsecure: Bool

  /// - Throws: `.refused` if other machines could connect, and neither TLS nor `isInsecure` is set.
  func check() throws(ClientFailure) {
    guard listener.isLoopback || hasTLS || isInsecure else {
      throw ClientFailure(
        .refused,
        "--http \(listener) is reachable from other machines, which could read the status unencrypted: --insecure allows it, or use TLS (see `streamdiff certs`)"
      )
    }
  }

  func rights(of request: HTTPRequest) -> Rights {
    if request.isEncrypted { return request.rights }
    return isInsecure || listener.isLoopback && Self.isLocal(request.host) ? Rights([.reader]) : Rights()
  }

  /// Explains why `rights(of:)` does not suffice.
  func refusal(of request: HTTPRequest) -> HTTPResponse {
    let remedy =
      listener.isLoopback && !request.isEncrypted
      ? "address this server as localhost or by its IP address, or start it with --insecure"
      : "use HTTPS and a client certificate with the role reader (for /metrics, in all keyspaces)"
    return HTTPResponse(403, "permission denied: \(remedy)\n")
  }

  /// Any other name could belong to a web site that has pointed it at this machine (DNS rebinding).
  private static func isLocal(_ hostHeader: String?) -> Bool {
    guard let hostHeader else { return true }
    guard let host = ServerAddress(hostHeader)?.host else { return false }
    return host.lowercased() == "localhost" || IPAddress(host) != nil
  }
}
