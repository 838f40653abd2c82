package import StreamDiffFiles
import StreamDiffWire

/// `etcd://HOST:PORT[,…]`, `redis://HOST:PORT[,…][/DATABASE]` or `redis+sentinel://HOST:PORT[,…]/SERVICE[/DATABASE]`;
/// `etcds` and `rediss` require TLS. It never holds a password.
package struct StoreAddress: Hashable, Sendable, CustomStringConvertible {
  package enum Kind: String, Sendable {
    case etcd, redis

    var defaultPort: Int { self == .etcd ? 2379 : 6379 }
  }

  private static let schemes: [String: (kind: Kind, usesTLS: Bool)] = [
    "etcd": (.etcd, false), "etcds": (.etcd, true), "redis": (.redis, false), "rediss": (.redis, true),
    "valkey": (.redis, false), "valkeys": (.redis, true),
  ]

  private static let sentinelSuffix = "+sentinel"
  private static let sentinelPort = 26379

  package let kind: Kind
  package let usesTLS: Bool
  package let endpoints: [ServerAddress]
  /// The name under which the endpoints, which are then Sentinels, monitor the primary.
  package let service: String?
  /// The number of the Redis database; 0 for etcd.
  package let database: Int

  /// Whether the text has the form of a URL, so that a misspelled scheme is not taken for a file's path.
  package static func isURL(_ text: String) -> Bool {
    let rest = text.drop { $0.isLetter || $0.isNumber || $0 == "+" || $0 == "-" }
    return rest.startIndex > text.startIndex && rest.hasPrefix("://")
  }

  /// - Throws: `.unsuitable`. The message does not quote the text, which may contain a password.
  package init(_ text: String) throws(StoreError) {
    let name = text.prefix { $0 != ":" }
    let hasSentinels = name.lowercased().hasSuffix(Self.sentinelSuffix)
    let base = name.dropLast(hasSentinels ? Self.sentinelSuffix.count : 0)
    guard Self.isURL(text), let scheme = Self.schemes[base.lowercased()],
      !hasSentinels || scheme.kind == .redis
    else {
      throw StoreError(
        .unsuitable,
        "a store's address starts with etcd:// or redis://, or for TLS etcds:// or rediss://; for Sentinel with redis+sentinel:// or rediss+sentinel://"
      )
    }
    guard !text.contains("@"), !text.contains("?") else {
      let namesDatabase =
        scheme.kind == .redis && text.split { "?&".contains($0) }.contains { $0.hasPrefix("db=") }
      throw StoreError(
        .unsuitable,
        "a store's address takes no user, password or options; put them in the file of --store-credentials"
          + (namesDatabase ? ". The database is the path: for ?db=2, write redis://HOST:PORT/2" : ""))
    }
    let hosts = text.dropFirst(name.count + 3).prefix { $0 != "/" }
    var path = text[hosts.endIndex...].split(separator: "/")[...]
    service = hasSentinels ? try Self.service(path.popFirst()) : nil
    database = try Self.database(in: path, of: scheme.kind)
    let defaultPort = hasSentinels ? Self.sentinelPort : scheme.kind.defaultPort
    var endpoints: [ServerAddress] = []
    for host in hosts.split(separator: ",", omittingEmptySubsequences: false) {
      let hasPort = host.contains(":") && !host.hasSuffix("]")
      guard let endpoint = ServerAddress(hasPort ? "\(host)" : "\(host):\(defaultPort)"),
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

  private static func service(_ name: Substring?) throws(StoreError) -> String {
    guard let name, name.utf8.allSatisfy({ 0x21...0x7e ~= $0 }) else {
      throw StoreError(
        .unsuitable,
        "an address of Sentinels has the form redis+sentinel://HOST:PORT[,HOST:PORT…]/SERVICE[/DATABASE]")
    }
    return String(name)
  }

  private static func database(in path: ArraySlice<Substring>, of kind: Kind) throws(StoreError) -> Int {
    guard let text = path.first else { return 0 }
    guard kind == .redis, path.count == 1, text.allSatisfy(\.isNumber), let number = Int32(text) else {
      let exception = kind == .redis ? " other than the number of a database" : ""
      throw StoreError(.unsuitable, "a store's address has no path\(exception); select keys with --prefix")
    }
    return Int(number)
  }

  func scheme(usingTLS: Bool) -> String {
    kind.rawValue + (usingTLS ? "s" : "") + (service == nil ? "" : Self.sentinelSuffix)
  }

  package var description: String {
    let hosts = endpoints.map(\.description).joined(separator: ",")
    return "\(scheme(usingTLS: usesTLS))://\(hosts)\(service.map { "/\($0)" } ?? "")"
      + (database == 0 ? "" : "/\(database)")
  }

  /// Makes a driver, which connects at its first use.
  /// - Parameter timeout: the limit for each request.
  package func open(
    scope: StoreScope, credentials: StoreCredentials, timeout: Duration = .seconds(5),
    cluster: ClusterMemory = ClusterMemory()
  ) throws(StoreError) -> any ExternalStore {
    guard kind == .redis || !scope.carriesDeadlines else { throw .leases }
    let dialer = StoreDialer(
      address: self, login: credentials.login(for: self), timeout: timeout, cluster: cluster,
      needsDeadlines: scope.carriesDeadlines)
    for endpoint in endpoints { try dialer.check(endpoint) }
    switch kind {
    case .etcd: return EtcdStore(dialer, scope: scope)
    case .redis: return RedisStore(dialer, scope: scope)
    }
  }

  /// Checks with new connections that a member of etcd serves reads, or that every primary of Redis accepts the login.
  package func probe(
    scope: StoreScope, credentials: StoreCredentials, timeout: Duration, cluster: ClusterMemory
  ) async throws {
    let dialer = StoreDialer(
      address: self, login: credentials.login(for: self), timeout: timeout, cluster: cluster)
    switch kind {
    case .etcd:
      let client = EtcdClient(dialer)
      defer { client.close() }
      // A member without a quorum accepts connections, too.
      let range = EtcdRange(key: scope.prefix + StoreScope.marker)
      try await client.call("KV/Range", range.encode(), isWrite: false) { _ in }
    case .redis:
      let router = RedisRouter(dialer)
      defer { router.close() }
      _ = try await router.freshMap().primaries.concurrentMap { try await router.connection(to: $0) }
    }
  }
}
