extension ServerAddress {
  /// Chooses the address at which a program on the same machine reaches the server that listens on this one.
  /// - Parameters:
  ///   - advertised: where other machines find the server.
  ///   - certifiedHosts: the names and addresses in the server's certificate.
  ///   - isCertified: whether a client accepts the server's certificate for a host; always true without TLS.
  package func forLocalClients(
    advertised: [ServerAddress], certifiedHosts: [String], isCertified: (String) -> Bool
  ) -> ServerAddress {
    let direct =
      switch host {
      case "0.0.0.0", "*", "127.0.0.1": ["127.0.0.1", "localhost"]
      // Linux accepts IPv4 on this socket too, and containers often lack ::1.
      case "::": ["127.0.0.1", "::1", "localhost"]
      case "::1": ["::1", "localhost"]
      default: [host]
      }
    let named = certifiedHosts.filter { !$0.contains("*") }
    let candidates =
      direct.map { ServerAddress(host: $0, port: port) } + advertised
      + named.map { ServerAddress(host: $0, port: port) }
    return candidates.first { !$0.isWildcard && isCertified($0.host) } ?? candidates[0]
  }
}
