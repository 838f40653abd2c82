import CX509
import Glibc
package import StreamDiffCore

/// An X.509 certificate. It never changes, and libcrypto lets threads share an object that they only read.
package final class Certificate: @unchecked Sendable, Equatable {
  /// The side of a connection that presents a certificate.
  enum Purpose {
    case server, client
    var code: CInt { self == .server ? X509_PURPOSE_SSL_SERVER : X509_PURPOSE_SSL_CLIENT }
  }

  /// `streamdiff certs` writes a role, or `authorityUnit` for a CA, as the subject's organizational unit.
  static func unit(for role: AccessRole) -> String { "streamdiff:\(role.rawValue)" }
  static let authorityUnit = "streamdiff:ca"
  /// A certificate that starts in 1970 has a comment with this text and its time of issue, in seconds since 1970.
  static let issueComment = "issued "
  /// 9999-12-31 23:59:59, the expiry of a certificate without an end (RFC 5280 §4.1.2.5).
  package static let noExpiry: UInt64 = 253_402_300_799
  /// The time by which libcrypto judges certificates, in seconds since 1970.
  package static var currentTime: UInt64 { UInt64(clamping: time(nil)) }

  let pointer: OpaquePointer

  init(owning pointer: OpaquePointer) { self.pointer = pointer }
  deinit { X509_free(pointer) }

  convenience init?(der: [UInt8]) {
    guard let pointer = MemoryBIO.reading(der, { d2i_X509_bio($0, nil) }) else { return nil }
    self.init(owning: pointer)
  }

  /// Reads every certificate of a PEM file, at least one. A damaged one is an error: skipping it would drop a CA.
  static func all(in file: [UInt8], path: String) throws(TLSError) -> [Certificate] {
    let pem = try tidiedPEM(file, path: path)
    let found = MemoryBIO.reading(pem) { bio in
      var found: [Certificate] = []
      while let next = PEM_read_bio_X509(bio, nil, { _, _, _, _ in -1 }, nil) {
        found.append(Certificate(owning: next))
      }
      return found
    }
    // Either marker shows that a certificate was meant, even if an editor has replaced its dashes.
    let markers = ["BEGIN CERTIFICATE", "END CERTIFICATE"].map { marker in
      pem.ranges(of: Array(marker.utf8)).count { !" \n".utf8.contains(pem[$0.upperBound]) }
    }
    guard markers.allSatisfy({ found.count >= $0 }) else {
      throw TLSError("\(path): certificate \(found.count + 1) is damaged or incomplete")
    }
    guard !found.isEmpty else { throw TLSError("\(path) holds no certificate in PEM format") }
    return found
  }

  /// Blocks.
  package static func all(inFile path: String) throws(TLSError) -> [Certificate] {
    try all(in: try CredentialFile.read(path), path: path)
  }

  package static func == (a: Certificate, b: Certificate) -> Bool { X509_cmp(a.pointer, b.pointer) == 0 }

  var der: [UInt8] { MemoryBIO.writing { i2d_X509_bio($0, pointer) } }
  var pem: [UInt8] { MemoryBIO.writing { PEM_write_bio_X509($0, pointer) } }

  // MARK: Names

  /// The common names, then the subject alternative names.
  package var names: [CallerIdentity.Name] {
    var names = Self.fields(NID_commonName, of: X509_get_subject_name(pointer)).map {
      CallerIdentity.Name(.common, $0)
    }
    guard let list = OpaquePointer(X509_get_ext_d2i(pointer, NID_subject_alt_name, nil, nil)) else {
      return names
    }
    defer { GENERAL_NAMES_free(list) }
    let kinds: [CInt: CallerIdentity.Name.Kind] = [
      GEN_DNS: .dns, GEN_IPADD: .ip, GEN_URI: .uri, GEN_EMAIL: .email,
    ]
    for index in 0..<OPENSSL_sk_num(list) {
      var type: CInt = 0
      let entry = OPENSSL_sk_value(list, index).assumingMemoryBound(to: GENERAL_NAME.self)
      guard let value = GENERAL_NAME_get0_value(entry, &type), let kind = kinds[type] else { continue }
      let string = value.assumingMemoryBound(to: ASN1_STRING.self)
      let bytes = Array(
        UnsafeBufferPointer(start: ASN1_STRING_get0_data(string), count: Int(ASN1_STRING_length(string))))
      if kind != .ip {
        names.append(.init(kind, bytes))
      } else if let address = Self.address(bytes) {
        names.append(.init(kind, address.description.utf8))
      }
    }
    return names
  }

  package var name: String { CallerIdentity(names: names, role: nil).description }
  package var hosts: [String] { names.filter { $0.kind == .dns || $0.kind == .ip }.map(\.value) }
  package var isAuthority: Bool { X509_check_ca(pointer) != 0 }

  package var issuer: String {
    Self.fields(NID_commonName, of: X509_get_issuer_name(pointer)).first.map { printable($0) } ?? "unnamed"
  }

  func hasUnit(_ unit: String) -> Bool {
    Self.fields(NID_organizationalUnitName, of: X509_get_subject_name(pointer)).contains(Array(unit.utf8))
  }

  private static func fields(_ nid: CInt, of name: OpaquePointer?) -> [[UInt8]] {
    var fields: [[UInt8]] = []
    var index = X509_NAME_get_index_by_NID(name, nid, -1)
    while index >= 0 {
      var text: UnsafeMutablePointer<UInt8>?
      let count = ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(name, index)))
      if count > 0 { fields.append(Array(UnsafeBufferPointer(start: text, count: Int(count)))) }
      CRYPTO_free(text, nil, 0)
      index = X509_NAME_get_index_by_NID(name, nid, index)
    }
    return fields
  }

  private static func address(_ bytes: [UInt8]) -> IPAddress? {
    guard bytes.count == 4 || bytes.count == 16 else { return nil }
    return withUnsafeTemporaryAllocation(of: CChar.self, capacity: Int(INET6_ADDRSTRLEN)) { text in
      inet_ntop(bytes.count == 4 ? AF_INET : AF_INET6, bytes, text.baseAddress, socklen_t(text.count))
        .flatMap { IPAddress(String(cString: $0)) }
    }
  }

  // MARK: Validity

  /// Negative once the certificate has expired.
  package var secondsLeft: Int { Self.seconds(until: X509_get0_notAfter(pointer)) }
  /// Counts from the recorded time of issue, or else from the start of the validity.
  package var lifetime: CertificateLifetime {
    CertificateLifetime(
      seconds: Int(expiryTime) - Int(recordedIssueTime ?? startTime), secondsLeft: secondsLeft)
  }
  /// The end of the validity, as `2031-01-02 03:04:05Z`.
  package var expiry: String { Self.text(X509_get0_notAfter(pointer)) }

  /// The end of the validity, in seconds since 1970.
  package var expiryTime: UInt64 { Self.unixTime(X509_get0_notAfter(pointer)) }
  /// The start of the validity, in seconds since 1970.
  package var startTime: UInt64 { Self.unixTime(X509_get0_notBefore(pointer)) }
  /// When StreamDiff issued the certificate, in seconds since 1970.
  package var issueTime: UInt64 { recordedIssueTime ?? startTime + UInt64(CertificateRequest.clockSkew) }

  private var recordedIssueTime: UInt64? {
    guard let value = X509_get_ext_d2i(pointer, NID_netscape_comment, nil, nil) else { return nil }
    let string = value.assumingMemoryBound(to: ASN1_STRING.self)
    defer { ASN1_STRING_free(string) }
    let bytes = UnsafeBufferPointer(
      start: ASN1_STRING_get0_data(string), count: Int(ASN1_STRING_length(string)))
    let comment = String(decoding: bytes, as: UTF8.self)
    guard comment.hasPrefix(Self.issueComment) else { return nil }
    return UInt64(comment.dropFirst(Self.issueComment.count)).map { min($0, expiryTime) }
  }

  /// Why the certificate is not valid at this time, as the predicate of a sentence.
  package var timeProblem: String? {
    if secondsLeft < 0 { return "expired at \(expiry)" }
    let start = X509_get0_notBefore(pointer)
    return Self.seconds(until: start) > 0 ? "is not valid before \(Self.text(start))" : nil
  }

  /// Whether a subject alternative name covers `host`. The common name does not count (RFC 9525 §2).
  func isValid(forHost host: String) -> Bool {
    if let address = IPAddress(host.prefix { $0 != "%" }) {
      return X509_check_ip_asc(pointer, address.description, 0) == 1
    }
    // To libcrypto a leading dot means any subdomain.
    guard !host.hasPrefix(".") else { return false }
    let name = host.hasSuffix(".") ? String(host.dropLast()) : host
    let flags = UInt32(X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS)
    return X509_check_host(pointer, name, name.utf8.count, flags, nil) == 1
  }

  /// Why the certificate is not valid for `host`, as the predicate of a sentence.
  func problem(forHost host: String) -> String? {
    guard !isValid(forHost: host) else { return nil }
    let valid =
      hosts.isEmpty ? "it has no subjectAltName" : "only for \(hosts.prefix(8).joined(separator: ", "))"
    return "is not valid for the host name \(host) (\(valid))"
  }

  func isValid(for purpose: Purpose) -> Bool { X509_check_purpose(pointer, purpose.code, 0) == 1 }

  func isSigned(by authority: Certificate) -> Bool {
    defer { ERR_clear_error() }
    return X509_verify(pointer, X509_get0_pubkey(authority.pointer)) == 1
  }

  private static func unixTime(_ time: UnsafePointer<ASN1_TIME>?) -> UInt64 {
    var fields = tm()
    return ASN1_TIME_to_tm(time, &fields) == 1 ? UInt64(clamping: timegm(&fields)) : 0
  }

  private static func seconds(until time: UnsafePointer<ASN1_TIME>?) -> Int {
    var days: CInt = 0
    var seconds: CInt = 0
    guard ASN1_TIME_diff(&days, &seconds, nil, time) == 1 else { return -1 }
    return Int(days) * 86_400 + Int(seconds)
  }

  private static func text(_ time: UnsafePointer<ASN1_TIME>?) -> String {
    printable(MemoryBIO.writing { ASN1_TIME_print_ex($0, time, UInt(ASN1_DTFLGS_ISO8601)) })
  }
}

/// A private key in libcrypto.
final class PrivateKey {
  let pointer: OpaquePointer

  /// Generates an ECDSA P-256 key, which every TLS 1.3 implementation supports (RFC 8446 §9.1).
  init() throws(TLSError) {
    let context = EVP_PKEY_CTX_new_from_name(nil, "EC", nil)
    defer { EVP_PKEY_CTX_free(context) }
    var key: OpaquePointer?
    guard EVP_PKEY_keygen_init(context) == 1, EVP_PKEY_CTX_set_group_name(context, "P-256") == 1,
      EVP_PKEY_generate(context, &key) == 1, let key
    else { throw TLSError("libcrypto cannot generate a P-256 key") }
    pointer = key
  }

  init(pem file: [UInt8], path: String) throws(TLSError) {
    let pem = try tidiedPEM(file, path: path)
    // Without a callback, libcrypto would ask for a passphrase on the terminal.
    let key = MemoryBIO.reading(pem) { PEM_read_bio_PrivateKey($0, nil, { _, _, _, _ in -1 }, nil) }
    guard let key else { throw TLSError("\(path) holds no unencrypted private key in PEM format") }
    pointer = key
  }

  init?(der: [UInt8]) {
    guard let key = MemoryBIO.reading(der, { d2i_PrivateKey_bio($0, nil) }) else { return nil }
    pointer = key
  }

  deinit { EVP_PKEY_free(pointer) }

  var der: [UInt8] { MemoryBIO.writing { i2d_PrivateKey_bio($0, pointer) } }
  var pem: [UInt8] { MemoryBIO.writing { PEM_write_bio_PrivateKey($0, pointer, nil, nil, 0, nil, nil) } }

  func belongs(to certificate: Certificate) -> Bool {
    defer { ERR_clear_error() }
    return X509_check_private_key(certificate.pointer, pointer) == 1
  }
}

/// - Returns: lines that each end with a line feed.
private func tidiedPEM(_ file: [UInt8], path: String) throws(TLSError) -> [UInt8] {
  guard !ConfigurationText.isUTF16(file) else { throw TLSError("\(path): \(ConfigurationText.utf16Advice)") }
  return ConfigurationText.tidied(file)
}

/// Connects byte arrays to libcrypto's stream functions.
private enum MemoryBIO {
  static func reading<Value>(_ bytes: [UInt8], _ body: (OpaquePointer) -> Value) -> Value {
    guard let bio = BIO_new(BIO_s_mem()) else { preconditionFailure("libcrypto is out of memory") }
    defer {
      BIO_free(bio)
      ERR_clear_error()
    }
    BIO_write(bio, bytes, CInt(bytes.count))
    return body(bio)
  }

  /// - Returns: what `body` wrote; nothing if it failed.
  static func writing(_ body: (OpaquePointer) -> CInt) -> [UInt8] {
    reading([]) { bio in
      guard body(bio) == 1 else { return [] }
      let count = BIO_ctrl_pending(bio)
      var bytes = [UInt8](repeating: 0, count: count)
      BIO_read(bio, &bytes, CInt(count))
      return bytes
    }
  }
}
