extension TLSCredentials {
  /// The names and addresses in the current certificate.
  package var certifiedHosts: [String] { contexts.chain.first?.hosts ?? [] }

  /// Whether a client that connects to `host` accepts the name in the current certificate.
  package func isCertified(for host: String) -> Bool { contexts.chain.first?.isValid(forHost: host) ?? false }
}
