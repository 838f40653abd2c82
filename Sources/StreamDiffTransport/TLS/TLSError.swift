/// Why a certificate, a key, `roles.conf` or a TLS peer was not accepted.
public struct TLSError: Error, Hashable, Sendable, CustomStringConvertible {
  public let description: String
  /// Whether the other end has not proved to be a trusted server, so that this is no refusal by one.
  package let isFromUntrustedPeer: Bool

  package init(_ description: String, isFromUntrustedPeer: Bool = false) {
    self.description = description
    self.isFromUntrustedPeer = isFromUntrustedPeer
  }
}

extension TLSError {
  /// Explains an error of the TLS library. swift-nio-ssl exposes BoringSSL's reason codes only as text.
  /// - Returns: `nil` if the connection broke without a refusal by either side.
  init?(explaining error: any Error) {
    let text = "\(error)"
    guard let known = Self.reasons.first(where: { text.contains($0.code) }) else { return nil }
    self.init(known.explanation)
  }

  private static let reasons: [(code: String, explanation: String)] = [
    ("ALERT_CERTIFICATE_REQUIRED", "it requires a client certificate (--tls-cert and --tls-key)"),
    ("ALERT_UNKNOWN_CA", "it does not trust the CA that issued our certificate"),
    ("ALERT_DECRYPT_ERROR", "it cannot verify our certificate; it may trust another CA of the same name"),
    ("ALERT_CERTIFICATE_EXPIRED", "by its clock our certificate has expired or is not valid yet"),
    (
      "ALERT_UNSUPPORTED_CERTIFICATE",
      "our certificate lacks a key usage (clientAuth; for a member also serverAuth)"
    ),
    ("ALERT_BAD_CERTIFICATE", "it does not accept our certificate"),
    (
      "ALERT_CERTIFICATE_UNKNOWN",
      "it does not accept our certificate; perhaps it does not trust the CA, or an intermediate CA is missing (its log has the cause)"
    ),
    ("ALERT_PROTOCOL_VERSION", "it does not support TLS 1.3"),
    ("UNSUPPORTED_PROTOCOL", "it does not support TLS 1.3"),
    ("ALERT_HANDSHAKE_FAILURE", "it does not support TLS 1.3 with our algorithms"),
    ("NO_COMMON_SIGNATURE_ALGORITHMS", "it does not support the type of our key"),
    ("NO_APPLICATION_PROTOCOL", "it does not offer HTTP/2 (ALPN h2)"),
    ("PEER_DID_NOT_RETURN_A_CERTIFICATE", "it sent no certificate"),
    ("CERTIFICATE_VERIFY_FAILED", "its certificate cannot be verified"),
    ("WRONG_VERSION_NUMBER", "it does not speak TLS"),
  ]
}
