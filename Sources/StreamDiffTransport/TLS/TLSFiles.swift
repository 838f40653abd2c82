import StreamDiffCore

/// The PEM files with which a client or a server uses TLS. They are read again whenever they change.
public struct TLSFiles: Hashable, Sendable {
  /// What to tell a client without TLS whose server requires it.
  package static let remedy: String =
    "pass a certificate with --tls-cert, --tls-key and --tls-ca, or a token with --token-file or --login"

  public enum Mode: String, Sendable {
    /// Every connection uses TLS.
    case required
    /// For moving a running group to TLS. A server also accepts cleartext callers, and grants them every right. An
    /// outgoing connection uses cleartext if the other side answers the handshake in cleartext.
    case optional
  }

  static let rolesName = "roles.conf"

  /// This side's certificate, followed by any intermediate CAs. Only a client of a TLS proxy can do without one.
  public var certificate: String?
  /// The certificate's private key, not encrypted.
  public var key: String?
  /// One or more root CAs or issuing CAs, against which the other side's certificate is verified.
  public var ca: String
  /// A server's roles file. If `nil`, the server reads `roles.conf` in the directory of `ca` whenever that exists.
  public var roles: String?
  public var mode: Mode
  /// A token that supplies the certificate, the key and the CAs in place of the files.
  package var token: LoadedToken?

  public init(certificate: String?, key: String?, ca: String, roles: String? = nil, mode: Mode = .required) {
    self.certificate = certificate
    self.key = key
    self.ca = ca
    self.roles = roles
    self.mode = mode
  }

  /// `nil` for a token, which has no CA file.
  package var caPath: String? { token == nil ? ca : nil }

  /// The files that a client reads.
  var clientPaths: [String] {
    guard let token else { return [certificate, key, ca].compactMap(\.self) }
    return token.isFile ? [token.place] : []
  }

  var rolesPath: String { roles ?? (BytePath(ca).parentText ?? "") + Self.rolesName }
}
