import StreamDiffCore
import StreamDiffSync
import StreamDiffTransport

/// Applies one security policy to every connection to a store, also to nodes that a cluster names.
struct StoreDialer: Sendable {
  let address: StoreAddress
  let login: StoreCredentials.Login
  let timeout: Duration

  var connectTimeout: Duration { min(timeout, .seconds(5)) }
  private var usesTLS: Bool { address.usesTLS || login.ca != nil || login.certificate != nil }

  func check(_ endpoint: ServerAddress) throws(StoreError) {
    guard !usesTLS, !login.allowsCleartext, !endpoint.isLoopback else { return }
    throw StoreError(
      .denied,
      "\(endpoint) is another machine, and the connection would not be encrypted: use \(address.kind.rawValue)s://, "
        + "or allow it with --insecure, or with `insecure = true` in the file of --store-credentials")
  }

  /// Runs `open`, which connects and makes a first request, and explains its failure. Certificates are read each time.
  func dial<Connection>(
    _ endpoint: ServerAddress, _ open: (ForeignTLS?) async throws -> Connection
  ) async throws -> Connection {
    try check(endpoint)
    var tls: ForeignTLS?
    do {
      if usesTLS {
        tls = try await FileThreads.run { () throws in
          try ForeignTLS(
            ca: login.ca, certificate: login.certificate, key: login.key, usesHTTP2: address.kind == .etcd)
        }
      }
      return try await open(tls)
    } catch let error as TLSError {
      throw StoreError(.unsuitable, error.description)
    } catch RPCError.unreachable(let reason) {
      throw StoreError(.unavailable, "cannot reach \(address.kind.rawValue) at \(printable(reason.utf8))")
    } catch {
      if let refusal = tls?.refusal { throw StoreError(.denied, "TLS with \(endpoint) failed: \(refusal)") }
      if let error = error as? StoreError, error.code != .unavailable { throw error }
      let expected = "\(address.kind.rawValue) \(usesTLS ? "with" : "without") TLS"
      throw StoreError(.unavailable, "\(error); check that this port serves \(expected)")
    }
  }

  /// The store's own reason for a refusal, with the remedy.
  func denial(_ reason: String) -> StoreError {
    let remedy =
      login.password == nil
      ? "no password is set for this address; see --store-credentials"
      : "check the user, its password and its rights"
    return StoreError(.denied, "\(address) refused access: \(reason) (\(remedy))")
  }
}
