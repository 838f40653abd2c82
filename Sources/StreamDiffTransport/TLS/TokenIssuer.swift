import Glibc
package import StreamDiffCore

/// Issues and revokes tokens with the CA of a directory. All functions block.
///
/// `roles.conf` holds the rights of each token, and `tokens/NAME.crt` its certificate for the list. No key of a token is stored.
package struct TokenIssuer {
  package struct Entry {
    package let name: TokenName
    package let certificate: Certificate
    package let rights: Rights

    /// Seconds since 1970.
    package var issueTime: UInt64 {
      UInt64(
        clamping: Int(certificate.expiryTime) - certificate.lifetime.seconds + CertificateRequest.clockSkew)
    }
  }

  /// The lifetime of a certificate that only serves to ask the members. It allows for members whose clocks are ahead.
  private static let probeLifetime = Duration.seconds(3600)
  /// The part of the limit for `roles.conf` that grants may fill. The rest is left for revocations, whose lines are shorter.
  private static let grantBytes = CredentialFile.maximumBytes / 2

  private let path: String

  package init(_ path: String) { self.path = path }

  package var rolesPath: String { "\(path)/\(TLSFiles.rolesName)" }

  package func roles() throws(TLSError) -> RolesFile {
    try RolesFile(try CredentialFile.readIfPresent(rolesPath) ?? [], path: rolesPath)
  }

  /// - Parameter lifetime: `nil` for that of the CA.
  package func issue(for purpose: TokenPurpose, label: String, lifetime: Duration?, servers: [String])
    throws(TLSError)
    -> (token: AccessToken, entry: Entry)
  {
    var random = SystemRandomNumberGenerator()
    let name = TokenName(label: label, using: &random)
    guard try !roles().rights(of: name.identity).isLockedOut else {
      throw TLSError("a deny rule in \(rolesPath) would match the new token \(name): choose another --name")
    }
    let (token, certificate) = try sign(name.description, role: nil, lifetime: lifetime, servers: servers)
    let record = "\(path)/tokens/\(name).crt"
    try CredentialFile.createParents(of: record)
    // Creating the record fails if the name has ever been used.
    try CredentialFile.create(record, certificate.pem, mode: 0o644)
    do { try append(purpose.grant(to: name), limit: Self.grantBytes) } catch {
      unlink(record)
      throw error
    }
    return (token, Entry(name: name, certificate: certificate, rights: try roles().rights(of: name.identity)))
  }

  package func revoke(_ name: TokenName) throws(TLSError) {
    try append(name.denial, limit: CredentialFile.maximumBytes)
  }

  /// The tokens that have been issued, in the order of their names.
  package func names() throws(TLSError) -> [TokenName] {
    if access("\(path)/tokens", F_OK) != 0, errno == ENOENT { return [] }
    return try CredentialFile.names(in: "\(path)/tokens").filter { $0.hasSuffix(".crt") }.compactMap {
      TokenName(String($0.dropLast(".crt".count)))
    }
  }

  package func entries() throws(TLSError) -> [Entry] {
    let roles = try roles()
    return try names().map { name throws(TLSError) in
      let record = "\(path)/tokens/\(name).crt"
      let certificate = try Certificate.all(in: try CredentialFile.read(record), path: record)[0]
      return Entry(name: name, certificate: certificate, rights: roles.rights(of: name.identity))
    }
  }

  /// Makes credentials that exist only in memory, with which the issuer asks the members.
  /// - Parameter name: a token, to learn how the members treat it; `nil` for a node's rights, which no other grant replaces.
  package func probe(as name: TokenName?, servers: [String]) throws(TLSError) -> TLSFiles {
    let signed = try sign(
      name?.description ?? "streamdiff-invite", role: name == nil ? .node : nil, lifetime: Self.probeLifetime,
      servers: servers)
    return LoadedToken(signed.token, from: "\(path)/ca.crt").files
  }

  private func sign(_ name: String, role: AccessRole?, lifetime: Duration?, servers: [String])
    throws(TLSError)
    -> (token: AccessToken, certificate: Certificate)
  {
    let directory = CertificateDirectory(path)
    let (certificate, key) = try directory.sign(name, role: role, hosts: [], lifetime: lifetime)
    let authorities = try directory.authorities().certificates.map(\.der)
    guard
      let token = AccessToken(
        servers: servers, certificate: certificate.der, key: key.der, authorities: authorities)
    else {
      throw TLSError("\(path)/ca.crt has too many CAs for a token: remove those that are no longer used")
    }
    return (token, certificate)
  }

  /// Adds a line to `roles.conf` unless it is there. A lock on the directory keeps two commands from losing each other's line.
  private func append(_ rule: String, limit: Int) throws(TLSError) {
    let lock = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard lock >= 0 else { throw CredentialFile.failure("lock", path) }
    defer { close(lock) }
    guard flock(lock, LOCK_EX) == 0 else { throw CredentialFile.failure("lock", path) }
    let lineFeed = UInt8(ascii: "\n")
    var bytes = try CredentialFile.readIfPresent(rolesPath) ?? []
    // A server ignores the whole file if one line is wrong.
    _ = try RolesFile(bytes, path: rolesPath)
    guard !bytes.split(separator: lineFeed).contains(where: { $0.elementsEqual(rule.utf8) }) else { return }
    if let last = bytes.last, last != lineFeed { bytes.append(lineFeed) }
    bytes += Array(rule.utf8) + [lineFeed]
    guard bytes.count <= limit else {
      throw TLSError(
        "\(rolesPath) is full: remove the lines of expired tokens, or let machines share a token")
    }
    try CredentialFile.replace(rolesPath, bytes, access: .init(of: rolesPath) ?? .init(mode: 0o644))
  }
}
