import CX509
import StreamDiffCore

/// The content of a certificate that `certs`, `init` or `invite` issues.
///
/// Those of `init` and `invite` begin in 1970, so that a host whose clock is behind accepts them. Their comment
/// extension, `issued SECONDS`, has the time from which warnings and metrics count the lifetime.
struct CertificateRequest {
  /// `certs` starts a certificate this many seconds in the past, so that a machine with a slow clock accepts it at once.
  static let clockSkew = 3600

  var name: String
  /// `nil` for a CA, and for a token, whose rights come only from `roles.conf`.
  var role: AccessRole?
  /// Valid DNS names and IP addresses.
  var hosts: [String] = []
  /// In seconds since 1970.
  var issueTime: UInt64
  var expiryTime: UInt64
  var startsIn1970: Bool

  /// - Parameter issuer: `nil` for a self-signed certificate.
  func sign(_ key: PrivateKey, issuer: (certificate: Certificate, key: PrivateKey)?) throws(TLSError)
    -> Certificate
  {
    func check(_ isDone: Bool, _ part: String) throws(TLSError) {
      guard isDone else { throw TLSError("libcrypto cannot set the \(part) of the certificate for \(name)") }
    }
    guard let new = X509_new() else { preconditionFailure("libcrypto is out of memory") }
    let certificate = Certificate(owning: new)
    defer { withExtendedLifetime((key, issuer)) {} }
    let parent = issuer?.certificate.pointer ?? new
    try check(X509_set_version(new, Int(X509_VERSION_3)) == 1, "version")
    try check(
      ASN1_INTEGER_set_uint64(X509_get_serialNumber(new), .random(in: 1 ... .max)) == 1, "serial number")
    let start = startsIn1970 ? 0 : Int(issueTime) - Self.clockSkew
    try check(ASN1_TIME_set(X509_getm_notBefore(new), start) != nil, "start")
    try check(ASN1_TIME_set(X509_getm_notAfter(new), Int(clamping: expiryTime)) != nil, "expiry")
    try check(X509_set_pubkey(new, key.pointer) == 1, "public key")
    let isAuthority = issuer == nil && role == nil
    let unit = isAuthority ? Certificate.authorityUnit : role.map(Certificate.unit)
    for case (let field, let text?) in [("OU", unit), ("CN", name)] {
      try check(
        X509_NAME_add_entry_by_txt(X509_get_subject_name(new), field, MBSTRING_UTF8, text, -1, -1, 0) == 1,
        field)
    }
    try check(X509_set_issuer_name(new, X509_get_subject_name(parent)) == 1, "issuer")
    var context = X509V3_CTX()
    X509V3_set_ctx(&context, parent, new, nil, nil, 0)
    var fields = extensions(isAuthority: isAuthority)
    if startsIn1970 { fields.append(("nsComment", "\(Certificate.issueComment)\(issueTime)")) }
    for (field, text) in fields {
      let value = X509V3_EXT_nconf(nil, &context, field, text)
      defer { X509_EXTENSION_free(value) }
      try check(value != nil && X509_add_ext(new, value, -1) == 1, field)
    }
    try check(X509_sign(new, (issuer?.key ?? key).pointer, EVP_sha256()) > 0, "signature")
    return certificate
  }

  /// Extensions in the syntax of x509v3_config(5).
  private func extensions(isAuthority: Bool) -> [(String, String)] {
    guard !isAuthority else {
      return [
        ("basicConstraints", "critical,CA:TRUE,pathlen:0"), ("keyUsage", "critical,keyCertSign,cRLSign"),
        ("subjectKeyIdentifier", "hash"),
      ]
    }
    var extensions = [
      ("basicConstraints", "critical,CA:FALSE"), ("keyUsage", "critical,digitalSignature"),
      ("extendedKeyUsage", role == .node ? "serverAuth,clientAuth" : "clientAuth"),
      ("subjectKeyIdentifier", "hash"), ("authorityKeyIdentifier", "keyid:always"),
    ]
    let names = hosts.map { host in IPAddress(host).map { "IP:\($0)" } ?? "DNS:\(host)" }
    if !names.isEmpty { extensions.append(("subjectAltName", names.joined(separator: ","))) }
    return extensions
  }
}
