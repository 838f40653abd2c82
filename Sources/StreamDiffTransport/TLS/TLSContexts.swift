import NIOCore
import NIOSSL

/// One version of the certificate, the key and the CAs, ready for handshakes. A reload replaces the whole object, which
/// also invalidates all session tickets.
final class TLSContexts: Sendable {
  /// The content of the files.
  struct Source: Equatable, Sendable {
    var certificate: [UInt8] = []
    var key: [UInt8] = []
    var ca: [UInt8]

    init(certificate: [UInt8], key: [UInt8], ca: [UInt8]) {
      self.certificate = certificate
      self.key = key
      self.ca = ca
    }

    init(reading files: TLSFiles) throws(TLSError) {
      if let token = files.token {
        self = try token.currentSource()
        return
      }
      ca = try CredentialFile.read(files.ca)
      if let path = files.certificate { certificate = try CredentialFile.read(path) }
      if let path = files.key { key = try CredentialFile.read(path) }
    }
  }

  static let applicationProtocol = "h2"

  let source: Source
  /// This side's certificate and intermediates; empty for a client without a certificate.
  let chain: [Certificate]
  let authorities: TrustedAuthorities
  /// Serves both directions. It requires the peer's certificate, which each handler verifies with `authorities`.
  let context: NIOSSLContext
  /// For a server's HTTP/1.1 port. It verifies a client's certificate, but admits probes that have none.
  let httpContext: NIOSSLContext?
  /// For the connections that a server opens on the `ControlLane`.
  let controlContext: NIOSSLContext?

  init(
    _ source: Source, files: TLSFiles, purpose: Certificate.Purpose,
    adjust: (inout TLSConfiguration) -> Void = { _ in }
  ) throws(TLSError) {
    let authorities = try TrustedAuthorities(pem: source.ca, path: files.ca)
    var chain: [Certificate] = []
    var key: PrivateKey?
    if let path = files.certificate, let keyPath = files.key {
      chain = try Certificate.all(in: source.certificate, path: path)
      key = try PrivateKey(pem: source.key, path: keyPath)
      guard key?.belongs(to: chain[0]) == true else {
        throw TLSError("the key in \(keyPath) does not belong to the certificate in \(path)")
      }
      if let problem = chain[0].timeProblem { throw TLSError("the certificate in \(path) \(problem)") }
      guard chain[0].isValid(for: purpose) else {
        throw TLSError("\(path) is not a \(purpose) certificate: it lacks the key usage \(purpose)Auth")
      }
    } else if purpose == .server || files.certificate != nil || files.key != nil {
      throw TLSError("TLS needs both a certificate and its key (--tls-cert and --tls-key)")
    }
    do {
      var configuration = try Self.configuration(chain, key, authorities)
      adjust(&configuration)
      context = try NIOSSLContext(configuration: configuration)
      configuration.applicationProtocols.append(ControlLane.applicationProtocol)
      controlContext = purpose == .server ? try NIOSSLContext(configuration: configuration) : nil
      configuration.applicationProtocols = ["http/1.1"]
      configuration.certificateVerification = .optionalVerification
      httpContext = purpose == .server ? try NIOSSLContext(configuration: configuration) : nil
    } catch {
      throw TLSError(
        "\(files.certificate ?? files.ca) cannot be used for TLS (use ECDSA, RSA or Ed25519): \(error)")
    }
    self.source = source
    self.chain = chain
    self.authorities = authorities
  }

  private static func configuration(
    _ chain: [Certificate], _ key: PrivateKey?, _ authorities: TrustedAuthorities
  ) throws -> TLSConfiguration {
    func converted(_ certificate: Certificate) throws -> NIOSSLCertificate {
      try NIOSSLCertificate(bytes: certificate.der, format: .der)
    }
    var configuration = TLSConfiguration.makeClientConfiguration()
    configuration.minimumTLSVersion = .tlsv13
    configuration.applicationProtocols = [applicationProtocol]
    configuration.certificateVerification = .noHostnameVerification
    configuration.trustRoots = .certificates(try authorities.certificates.map(converted))
    configuration.certificateChain = try chain.map { .certificate(try converted($0)) }
    configuration.privateKey = try key.map { .privateKey(try NIOSSLPrivateKey(bytes: $0.pem, format: .pem)) }
    // BoringSSL's default list lacks Ed25519 and P-521.
    configuration.verifySignatureAlgorithms = [
      .ecdsaSecp256R1Sha256, .ecdsaSecp384R1Sha384, .ecdsaSecp521R1Sha512, .ed25519, .rsaPssRsaeSha256,
      .rsaPssRsaeSha384, .rsaPssRsaeSha512, .rsaPkcs1Sha256, .rsaPkcs1Sha384, .rsaPkcs1Sha512,
    ]
    // HTTP/2 detects truncation by itself, so there is no need to wait for the peer's close_notify.
    configuration.shutdownTimeout = .zero
    return configuration
  }
}
