import CX509
import NIOSSL
import StreamDiffCore

/// The CAs of one file. The system's CAs are never trusted.
///
/// Every certificate of a peer is verified here, on both sides of a connection. BoringSSL's verifier is not used: it
/// needs a root CA, and refuses name constraints on IP addresses.
///
/// A file may hold an issuing CA without its root, and then admits only the certificates below that CA. If it also
/// holds the root, the root's dates and constraints apply too. A constraint on DNS names leaves URIs and most common
/// names free, so a rule that relies on it needs the prefix `DNS:`.
struct TrustedAuthorities: Sendable {
  /// In characters; RFC 5280 allows no more. The name comes from an unverified peer and goes into the log.
  private static let longestIssuerName = 64

  let certificates: [Certificate]
  /// The certificates at which a path may end: the roots, and each issuing CA whose own issuer is not in the file. The
  /// other CAs only complete paths, so that the dates and constraints of the CAs above them still apply.
  private let anchors: [Certificate]
  let path: String
  private let parsed: ParsedCertificates = ParsedCertificates()

  init(pem: [UInt8], path: String) throws(TLSError) {
    let certificates = try Certificate.all(in: pem, path: path)
    anchors = certificates.filter { Self.isAnchor($0, among: certificates) }
    guard !anchors.isEmpty else {
      throw TLSError(
        "\(path) holds no root CA or issuing CA; add the certificate of '\(certificates[0].issuer)'")
    }
    self.certificates = certificates
    self.path = path
  }

  private static func isAnchor(_ certificate: Certificate, among all: [Certificate]) -> Bool {
    if X509_self_signed(certificate.pointer, 0) == 1 { return true }
    // Only 1 means basicConstraints with CA:TRUE; the other results are guesses about old formats.
    guard X509_check_ca(certificate.pointer) == 1 else { return false }
    let issuer = X509_get_issuer_name(certificate.pointer)
    return !all.contains {
      X509_NAME_cmp(X509_get_subject_name($0.pointer), issuer) == 0 && certificate.isSigned(by: $0)
    }
  }

  /// Whether every path that `earlier` accepted is still accepted.
  func covers(_ earlier: TrustedAuthorities) -> Bool {
    earlier.certificates.allSatisfy(certificates.contains) && earlier.anchors.allSatisfy(anchors.contains)
  }

  /// Verifies the certificates that the other side of a handshake has sent.
  /// - Parameter host: the name or address that a server's certificate must have; `nil` for a client's certificate.
  /// - Returns: the certificate, then its intermediates.
  func verify(_ presented: [NIOSSLCertificate], host: String?) throws(TLSError) -> [Certificate] {
    let encoded = presented.compactMap { try? $0.toDERBytes() }
    let chain = encoded.compactMap(parsed.certificate)
    guard let leaf = chain.first, chain.count == presented.count else {
      throw TLSError("its certificate cannot be read")
    }
    let untrusted = problem(with: chain, for: host == nil ? .client : .server)
    if let problem = untrusted ?? host.flatMap({ leaf.problem(forHost: $0) }) {
      throw TLSError("its certificate \(problem)")
    }
    for (certificate, der) in zip(chain, encoded) { parsed.keep(certificate, as: der) }
    return chain
  }

  /// Validates a certification path (RFC 5280 §6).
  /// - Parameter chain: a certificate, then intermediate CAs that may help.
  /// - Returns: why the certificate is not valid, as the predicate of a sentence; `nil` if it is valid.
  func problem(with chain: [Certificate], for purpose: Certificate.Purpose) -> String? {
    guard let leaf = chain.first else { return "is missing" }
    if let problem = leaf.timeProblem { return problem }
    if chain.contains(where: hasForgeableSignature) {
      return "is not valid: MD4 and MD5 signatures can be forged"
    }
    let store = X509_STORE_new()
    let context = X509_STORE_CTX_new()
    let intermediates = OPENSSL_sk_new_null()
    defer {
      X509_STORE_CTX_free(context)
      X509_STORE_free(store)
      OPENSSL_sk_free(intermediates)
      ERR_clear_error()
      withExtendedLifetime(chain) {}
    }
    precondition(store != nil && context != nil && intermediates != nil, "libcrypto is out of memory")
    for anchor in anchors { X509_STORE_add_cert(store, anchor.pointer) }
    for each in certificates + chain.dropFirst() {
      OPENSSL_sk_push(intermediates, UnsafeRawPointer(each.pointer))
    }
    guard X509_STORE_CTX_init(context, store, leaf.pointer, intermediates) == 1,
      X509_STORE_CTX_set_purpose(context, purpose.code) == 1
    else { return "cannot be verified" }
    // Level 2 is 112 bits of security: no SHA-1 signatures, and RSA keys of 2048 bits or more. Released servers
    // accept both from clients, and an upgrade must not lock those clients out.
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(context), purpose == .server ? 2 : 0)
    X509_STORE_CTX_set_flags(context, UInt(X509_V_FLAG_PARTIAL_CHAIN))
    if X509_verify_cert(context) == 1 { return nil }
    switch X509_STORE_CTX_get_error(context) {
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN,
      X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT, X509_V_ERR_CERT_SIGNATURE_FAILURE:
      let issuer = (chain.last ?? leaf).issuer.prefix(Self.longestIssuerName)
      let hint = chain.count == 1 ? ", and no intermediate CA follows the certificate" : ""
      return "is from an unknown CA: '\(issuer)' is not in \(path)\(hint)"
    case X509_V_ERR_INVALID_PURPOSE:
      let owner = leaf.isValid(for: purpose) ? "its CA" : "it"
      return "is not valid for this purpose: \(owner) lacks the key usage \(purpose)Auth"
    case X509_V_ERR_CERT_HAS_EXPIRED: return "is from a CA that has expired"
    case let code: return "is not valid: \(String(cString: X509_verify_cert_error_string(Int(code))))"
    }
  }

  private func hasForgeableSignature(_ certificate: Certificate) -> Bool {
    var digest = NID_undef
    X509_get_signature_info(certificate.pointer, &digest, nil, nil, nil)
    return [NID_md2, NID_md4, NID_md5].contains(digest) && !anchors.contains(certificate)
  }

  /// The role in a certificate counts only if a CA made by `streamdiff certs` signed it. Other CAs may copy whatever
  /// subject an applicant asks for.
  func identity(of certificate: Certificate) -> CallerIdentity {
    let role = AccessRole.allCases.first { certificate.hasUnit(Certificate.unit(for: $0)) }
    let isAssigned = certificates.contains {
      $0.hasUnit(Certificate.authorityUnit) && certificate.isSigned(by: $0)
    }
    return CallerIdentity(names: certificate.names, role: isAssigned ? role : nil)
  }
}
