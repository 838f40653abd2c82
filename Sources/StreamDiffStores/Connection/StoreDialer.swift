import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// Applies one security policy to every connection to a store, also to nodes that a cluster names.
struct StoreDialer: Sendable {
  let address: StoreAddress
  let login: StoreCredentials.Login
  let timeout: Duration
  var cluster = ClusterMemory()
  /// Whether the servers must be able to report deadlines.
  var needsDeadlines = false
  var dialsSentinels = false

  /// Sentinels share the TLS settings of their service, but never receive its password.
  var forSentinels: Self {
    var login = login
    (login.user, login.password) = (login.sentinelUser, login.sentinelPassword)
    return Self(address: address, login: login, timeout: timeout, dialsSentinels: true)
  }

  var connectTimeout: Duration { min(timeout, .seconds(5)) }
  private var usesTLS: Bool { address.usesTLS || login.ca != nil || login.certificate != nil }

  func check(_ endpoint: ServerAddress) throws(StoreError) {
    guard !usesTLS, !login.allowsCleartext, !endpoint.isLoopback else { return }
    throw StoreError(
      .denied,
      "\(endpoint) is another machine, and the connection would not be encrypted: use \(address.scheme(usingTLS: true))://, "
        + "or allow it with --insecure, or with `insecure = true` in the file of --store-credentials")
  }

  /// - Parameter mode: from the server's reply to HELLO.
  func check(mode: String?, of endpoint: ServerAddress) throws(StoreError) {
    guard mode == nil || (mode == "sentinel") != dialsSentinels else { return }
    let fault =
      if dialsSentinels {
        "is not a Sentinel; list the Sentinels, or use redis://"
      } else if mode == nil {
        "is a proxy; give the address of the primary"
      } else {
        "is a Sentinel; use redis+sentinel://\(endpoint)/SERVICE"
      }
    throw StoreError(.unsuitable, "\(endpoint) \(fault)")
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
    let setting = dialsSentinels ? "sentinel-password" : "password"
    let remedy =
      login.password == nil
      ? "no \(setting) is set for this address; see --store-credentials"
      : "check the user, its \(setting) and its rights"
    return StoreError(.denied, "\(address) refused access: \(reason) (\(remedy))")
  }
}
