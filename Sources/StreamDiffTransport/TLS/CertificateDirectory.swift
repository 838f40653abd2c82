import Glibc
package import StreamDiffCore

/// A directory with a CA (`ca.crt`, `ca.key`) and the certificates that it issued (`NAME.crt`, `NAME.key`).
package struct CertificateDirectory {
  package struct Issued {
    package let certificate: Certificate
    package let certificatePath: String
    package let keyPath: String
  }

  package struct Entry {
    package let file: String
    /// `nil` if the file cannot be read.
    package var certificate: Certificate?
    package var role: AccessRole?
    /// The rights that a server with this directory's `ca.crt` and `roles.conf` grants; `nil` for a CA.
    package var rights: Rights?
    package var problem: String?
  }

  private let path: String
  private let startsIn1970: Bool

  /// - Parameter startsIn1970: whether new certificates are valid however far a machine's clock is behind.
  package init(_ path: String, startsIn1970: Bool = false) {
    self.path = path.hasSuffix("/") ? String(path.dropLast()) : path
    self.startsIn1970 = startsIn1970
  }

  /// Whether `name` can be both a common name and a file name.
  package static func isName(_ name: String) -> Bool {
    isWord(name[...], limit: 64, punctuation: "._-@") && !name.hasPrefix(".") && name != "ca"
  }

  /// Whether `host` is an IP address or a DNS name, which may begin with `*.`.
  package static func isHost(_ host: String) -> Bool {
    if let address = IPAddress(host) { return !["0.0.0.0", "::"].contains(address.description) }
    let labels = host.dropFirst(host.hasPrefix("*.") ? 2 : 0).split(
      separator: ".", omittingEmptySubsequences: false)
    return host.utf8.count <= 253 && labels.allSatisfy { isWord($0, limit: 63, punctuation: "_-") }
      && labels.last?.allSatisfy(\.isNumber) == false
  }

  private static func isWord(_ text: Substring, limit: Int, punctuation: String) -> Bool {
    (1...limit).contains(text.utf8.count)
      && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || punctuation.contains($0)) }
  }

  package static let rolesHeader: String =
    "# ROLE [KEYSPACE, ...] = NAME, ...\n# `streamdiff invite` adds a line for each token and each revocation.\n"

  /// - Parameters:
  ///   - lifetime: `nil` for no end.
  ///   - keyHoldsCertificate: whether `ca.key` also gets the certificate, so that this one file can restore the CA.
  package func createAuthority(lifetime: Duration?, keyHoldsCertificate: Bool = false) throws(TLSError)
    -> Issued
  {
    // During a rotation two CAs share a file, and verifiers look an issuer up by its name.
    let name = "StreamDiff CA \(String(UInt32.random(in: 0x1000_0000 ... .max), radix: 16))"
    let key = try PrivateKey()
    let request = makeRequest(name, at: Certificate.currentTime, lifetime: lifetime)
    let certificate = try request.sign(key, issuer: nil)
    return try store(certificate, key: keyHoldsCertificate ? key.pem + certificate.pem : key.pem, as: "ca")
  }

  /// Writes a `roles.conf` without rules, unless there is one. A member admits the tokens of `invite` only if its own file has
  /// this one's stamp, so the file must exist before the members get their copies.
  /// - Returns: the path of a new file.
  package func createRolesFile() throws(TLSError) -> String? {
    let file = "\(path)/\(TLSFiles.rolesName)"
    var status = stat()
    guard lstat(file, &status) != 0 else { return nil }
    let stamp = RolesStamp(setup: .random(in: RolesStamp.setups), serial: 0)
    try CredentialFile.create(file, Array("\(stamp)\n\(Self.rolesHeader)".utf8), mode: 0o644)
    return file
  }

  /// Where the CA's key is, or is to be created. This user's own link `ca.key` may lead to another volume, which a server that
  /// reads the directory need not mount.
  package var authorityKeyPath: String {
    let link = "\(path)/ca.key"
    var status = stat()
    var bytes = [UInt8](repeating: 0, count: Int(PATH_MAX))
    guard lstat(link, &status) == 0, status.st_uid == geteuid() else { return link }
    let count = readlink(link, &bytes, bytes.count)
    guard count > 0 else { return link }
    let target = String(decoding: bytes[..<count], as: UTF8.self)
    return target.hasPrefix("/") ? target : "\(path)/\(target)"
  }

  /// Writes a missing `ca.crt` from the certificate in `ca.key`.
  package func recoverAuthority() throws(TLSError) {
    guard let certificate = try? Certificate.all(inFile: "\(path)/ca.key").first else {
      throw TLSError("this ca.key does not hold the CA's certificate: give a directory that also has ca.crt")
    }
    try CredentialFile.replace("\(path)/ca.crt", certificate.pem, access: .init(mode: 0o644))
  }

  /// - Throws: unless the CA can issue certificates now.
  package func checkAuthority() throws(TLSError) { _ = try signingAuthority() }

  /// Issues a certificate that expires after `lifetime`, or with the CA if that is earlier.
  /// - Parameter output: where the files go, if not here.
  package func issue(
    _ name: String, role: AccessRole, hosts: [String] = [], lifetime: Duration, into output: Self? = nil
  ) throws(TLSError) -> Issued {
    let (certificate, key) = try sign(name, role: role, hosts: hosts, lifetime: lifetime)
    return try (output ?? self).store(certificate, key: key.pem, as: name)
  }

  /// Replaces the certificate and the key of a server. The files keep their permissions, and the certificate its hosts.
  /// - Parameters:
  ///   - name: that of the files.
  ///   - subject: the common name of the new certificate.
  package func renewNode(_ name: String, as subject: String, adding hosts: [String], lifetime: Duration)
    throws(TLSError) -> Certificate
  {
    let certificatePath = "\(path)/\(name).crt"
    let former =
      (try? Certificate.all(in: CredentialFile.read(certificatePath), path: certificatePath))?[0].hosts ?? []
    let (certificate, key) = try sign(
      subject, role: .node, hosts: former + hosts.filter { !former.contains($0) }, lifetime: lifetime)
    for (file, bytes) in [("\(path)/\(name).key", key.pem), (certificatePath, certificate.pem)] {
      try CredentialFile.replace(file, bytes, access: .init(of: file) ?? .init(mode: 0o600))
    }
    return certificate
  }

  /// Makes a certificate and its key without storing them.
  /// - Parameter lifetime: `nil` for that of the CA.
  func sign(_ name: String, role: AccessRole?, hosts: [String], lifetime: Duration?) throws(TLSError) -> (
    Certificate, PrivateKey
  ) {
    guard Self.isName(name), hosts.allSatisfy(Self.isHost) else {
      throw TLSError("the name or a host is not valid")
    }
    let (authority, signer) = try signingAuthority()
    var now = Certificate.currentTime
    // A clock that has fallen back must not give a server a certificate that its clients see as expired.
    if startsIn1970, role == .node { now = max(now, authority.issueTime) }
    var request = makeRequest(name, at: now, lifetime: lifetime)
    request.role = role
    request.hosts = hosts
    request.expiryTime = min(request.expiryTime, authority.expiryTime)
    let key = try PrivateKey()
    return (try request.sign(key, issuer: (authority, signer)), key)
  }

  private func makeRequest(_ name: String, at now: UInt64, lifetime: Duration?) -> CertificateRequest {
    let expiry = lifetime.map { now + UInt64(clamping: $0.components.seconds) } ?? Certificate.noExpiry
    return CertificateRequest(name: name, issueTime: now, expiryTime: expiry, startsIn1970: startsIn1970)
  }

  /// The CA to which `ca.key` belongs, and that key.
  func signingAuthority() throws(TLSError) -> (certificate: Certificate, key: PrivateKey) {
    guard let pem = try CredentialFile.readIfPresent("\(path)/ca.key") else {
      throw TLSError("\(path)/ca.key does not exist; `streamdiff certs init \(path)` creates a CA")
    }
    let signer = try PrivateKey(pem: pem, path: "\(path)/ca.key")
    guard let authority = try authorities().certificates.first(where: signer.belongs) else {
      throw TLSError("\(path)/ca.key does not belong to a certificate in \(path)/ca.crt")
    }
    guard authority.hasUnit(Certificate.authorityUnit) else {
      throw TLSError(
        "\(path)/ca.crt was not made by `streamdiff certs init`; use that CA's own tools and roles.conf")
    }
    if let problem = authority.timeProblem { throw TLSError("the CA in \(path)/ca.crt \(problem)") }
    return (authority, signer)
  }

  /// Describes each CA in `ca.crt` and the first certificate of every other `.crt` file.
  /// - Parameter warn: gets each name in `roles.conf` that matches none of these certificates.
  package func entries(warn: (String) -> Void) throws(TLSError) -> [Entry] {
    let trusted = try authorities()
    let rolesPath = "\(path)/\(TLSFiles.rolesName)"
    let roles = try RolesFile(try CredentialFile.readIfPresent(rolesPath) ?? [], path: rolesPath)
    var entries = trusted.certificates.map { Entry(file: "ca.crt", certificate: $0, problem: $0.timeProblem) }
    for file in try CredentialFile.names(in: "\(path)/") where file.hasSuffix(".crt") && file != "ca.crt" {
      var entry = Entry(file: printable(file.utf8))
      do throws(TLSError) {
        let chain = try Certificate.all(in: try CredentialFile.read("\(path)/\(file)"), path: entry.file)
        entry.certificate = chain[0]
        entry.problem = chain[0].timeProblem
        if !chain[0].isAuthority {
          let identity = trusted.identity(of: chain[0])
          entry.role = identity.role
          entry.rights = roles.rights(of: identity)
          entry.problem = trusted.problem(
            with: chain, for: chain[0].isValid(for: .client) ? .client : .server)
        }
      } catch {
        entry.problem = error.description
      }
      entries.append(entry)
    }
    let holders = entries.filter { $0.rights != nil }.compactMap(\.certificate).map(trusted.identity)
    for problem in roles.names(matchingNoneOf: holders) { warn("\(rolesPath), \(problem) in this directory") }
    return entries
  }

  func authorities() throws(TLSError) -> TrustedAuthorities {
    try TrustedAuthorities(pem: try CredentialFile.read("\(path)/ca.crt"), path: "\(path)/ca.crt")
  }

  /// Writes both files or neither.
  private func store(_ certificate: Certificate, key: [UInt8], as name: String) throws(TLSError)
    -> Issued
  {
    let issued = Issued(
      certificate: certificate, certificatePath: "\(path)/\(name).crt",
      keyPath: name == "ca" ? authorityKeyPath : "\(path)/\(name).key")
    try CredentialFile.createParents(of: issued.keyPath)
    try CredentialFile.create(issued.keyPath, key, mode: 0o600)
    do {
      try CredentialFile.create(issued.certificatePath, certificate.pem, mode: 0o644)
    } catch {
      unlink(issued.keyPath)
      throw error
    }
    return issued
  }
}
