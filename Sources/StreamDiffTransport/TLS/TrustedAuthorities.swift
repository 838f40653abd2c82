import CX509
import StreamDiffCore

/// The CAs of one file. The system's CAs are never trusted.
struct TrustedAuthorities: Sendable {
  let certificates: [Certificate]
  let path: String

  init(pem: [UInt8], path: String) throws(TLSError) {
    certificates = try Certificate.all(in: pem, path: path)
    self.path = path
    guard certificates.contains(where: { X509_self_signed($0.pointer, 0) == 1 }) else {
      throw TLSError("\(path) holds no root CA; add the certificate of '\(certificates[0].issuer)'")
    }
  }

  /// Validates a certification path (RFC 5280 §6).
  /// - Parameter chain: a certificate, then intermediate CAs that may help.
  /// - Returns: why the certificate is not valid, as the predicate of a sentence; `nil` if it is valid.
  func problem(with chain: [Certificate], for purpose: Certificate.Purpose) -> String? {
    guard let leaf = chain.first else { return "is missing" }
    if let problem = leaf.timeProblem { return problem }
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
    for authority in certificates { X509_STORE_add_cert(store, authority.pointer) }
    for each in chain.dropFirst() { OPENSSL_sk_push(intermediates, UnsafeRawPointer(each.pointer)) }
    guard X509_STORE_CTX_init(context, store, leaf.pointer, intermediates) == 1,
      X509_STORE_CTX_set_purpose(context, purpose.code) == 1
    else { return "cannot be verified" }
    // Level 2 is 112 bits of security: no SHA-1 signatures, and RSA keys of 2048 bits or more.
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(context), 2)
    if X509_verify_cert(context) == 1 { return nil }
    switch X509_STORE_CTX_get_error(context) {
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN,
      X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT, X509_V_ERR_CERT_SIGNATURE_FAILURE:
      return "is from an unknown CA: '\(leaf.issuer)' is not in \(path)"
    case X509_V_ERR_CERT_HAS_EXPIRED: return "is from a CA that has expired"
    case let code: return "is not valid: \(String(cString: X509_verify_cert_error_string(Int(code))))"
    }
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
