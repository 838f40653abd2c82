package import StreamDiffSync

/// `etcd://HOST:PORT[,…]` or `redis://HOST:PORT[,…]`; `etcds` and `rediss` require TLS. It never holds a password.
package struct StoreAddress: Hashable, Sendable, CustomStringConvertible {
  package enum Kind: String, Sendable {
    case etcd, redis

    var defaultPort: Int { self == .etcd ? 2379 : 6379 }
  }

  private static let schemes: [String: (kind: Kind, usesTLS: Bool)] = [
    "etcd": (.etcd, false), "etcds": (.etcd, true), "redis": (.redis, false), "rediss": (.redis, true),
    "valkey": (.redis, false), "valkeys": (.redis, true),
  ]

  package let kind: Kind
  package let usesTLS: Bool
  package let endpoints: [ServerAddress]

  /// Whether the text has the form of a URL, so that a misspelled scheme is not taken for a file's path.
  package static func isURL(_ text: String) -> Bool {
    let rest = text.drop { $0.isLetter || $0.isNumber || $0 == "+" || $0 == "-" }
    return rest.startIndex > text.startIndex && rest.hasPrefix("://")
  }

  /// - Throws: `.unsuitable`. The message does not quote the text, which may contain a password.
  package init(_ text: String) throws(StoreError) {
    let name = text.prefix { $0 != ":" }
    guard Self.isURL(text), let scheme = Self.schemes[name.lowercased()] else {
      throw StoreError(
        .unsuitable, "a store's address starts with etcd:// or redis://, or for TLS etcds:// or rediss://")
    }
    guard !text.contains("@"), !text.contains("?") else {
      throw StoreError(
        .unsuitable,
        "a store's address takes no user, password or options; put them in the file of --store-credentials")
    }
    let hosts = text.dropFirst(name.count + 3).prefix { $0 != "/" }
    let path = text[hosts.endIndex...]
    guard path.count <= 1 || (scheme.kind == .redis && path == "/0") else {
      let databases = scheme.kind == .redis ? ", and only database 0 is supported" : ""
      throw StoreError(.unsuitable, "a store's address has no path\(databases); select keys with --prefix")
    }
    var endpoints: [ServerAddress] = []
    for host in hosts.split(separator: ",", omittingEmptySubsequences: false) {
      let hasPort = host.contains(":") && !host.hasSuffix("]")
      guard let endpoint = ServerAddress(hasPort ? "\(host)" : "\(host):\(scheme.kind.defaultPort)"),
        endpoint.port > 0
      else {
        throw StoreError(.unsuitable, "a store's address has the form \(name)://HOST:PORT[,HOST:PORT…]")
      }
      endpoints.append(endpoint)
    }
    kind = scheme.kind
    usesTLS = scheme.usesTLS
    self.endpoints = endpoints
  }

  package var description: String {
    "\(kind.rawValue)\(usesTLS ? "s" : "")://\(endpoints.map(\.description).joined(separator: ","))"
  }

  /// Makes a driver, which connects at its first use.
  /// - Parameter timeout: the limit for each request.
  package func open(
    scope: StoreScope, credentials: StoreCredentials, timeout: Duration = .seconds(5)
  ) throws(StoreError) -> any ExternalStore {
    let dialer = StoreDialer(address: self, login: credentials.login(for: self), timeout: timeout)
    for endpoint in endpoints { try dialer.check(endpoint) }
    switch kind {
    case .etcd: return EtcdStore(dialer, scope: scope)
    case .redis: return RedisStore(dialer, scope: scope)
    }
  }
}
