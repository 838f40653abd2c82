import Glibc
package import StreamDiffCore

/// Issues and revokes tokens with the CA of a directory. All functions block.
///
/// `roles.conf` holds the rights of each token, `tokens/NAME.crt` its certificate for the list, and `tokens/records` what the
/// group replicates. No key of a token is stored.
package struct TokenIssuer {
  package struct Entry {
    package let name: TokenName
    package let rights: Rights
    fileprivate let dates: TokenRecord.Dates

    /// Seconds since 1970.
    package var issueTime: UInt64 { dates.issued }
    package var expiryTime: UInt64 { dates.expires }
    /// False for a member's key that is known only from its revocation.
    package var hasDates: Bool { dates.expires > 0 }
  }

  /// The lifetime of a certificate that only serves to ask the members. It allows for members whose clocks are ahead.
  private static let probeLifetime = Duration.seconds(86_400)
  /// The part of the limit for `roles.conf` that grants may fill. The rest is left for revocations, whose lines are shorter.
  private static let grantBytes = CredentialFile.maximumBytes / 2

  private let path: String

  package init(_ path: String) { self.path = path }

  package var rolesPath: String { "\(path)/\(TLSFiles.rolesName)" }
  private var recordsPath: String { "\(path)/tokens/records" }
  private func certificatePath(of name: TokenName) -> String { "\(path)/tokens/\(name).crt" }

  // MARK: Changes

  /// - Parameters:
  ///   - lifetime: `nil` for that of the CA.
  ///   - group: the group's records, if they are known.
  /// - Returns: also the records that this group lacks.
  package func issue(
    for purpose: TokenPurpose, label: String, lifetime: Duration?, servers: [String],
    group: [TokenRecord]? = nil
  ) throws(TLSError) -> (token: AccessToken, entry: Entry, missing: [TokenRecord]) {
    var random = SystemRandomNumberGenerator()
    let name = TokenName(label: label, using: &random)
    let (token, certificate) = try sign(name.description, role: nil, lifetime: lifetime, servers: servers)
    let record = certificatePath(of: name)
    try CredentialFile.createParents(of: record)
    // Creating the record fails if the name has ever been used.
    try CredentialFile.create(record, certificate.pem, mode: 0o644)
    let ledger: TokenLedger
    do throws(TLSError) {
      ledger = try edit(merging: group, limit: Self.grantBytes) { ledger throws(TLSError) in
        guard !ledger.roles.rights(of: name.identity).isLockedOut else {
          throw TLSError(
            "a deny rule in \(rolesPath) would match the new token \(name): choose another --name")
        }
        ledger.grant(name, for: purpose)
      }
    } catch {
      unlink(record)
      throw error
    }
    let entry = Entry(name: name, rights: ledger.roles.rights(of: name.identity), dates: .init(certificate))
    guard let group else { return (token, entry, []) }
    return (token, entry, try records(of: ledger, missingFrom: group))
  }

  package func revoke(_ names: [TokenName]) throws(TLSError) {
    try edit(merging: nil) { ledger in
      for name in names { ledger.revoke(name) }
    }
  }

  /// Makes records of these members' keys, and of this host's own, so that every host with the CA can list them.
  package func recordKeys(of certificates: [Certificate] = []) throws(TLSError) {
    // A missing file must stay missing, so that `invite` and `init --restore` report it.
    guard access(rolesPath, F_OK) == 0 else { return }
    try edit(merging: nil, listing: certificates) { _ in }
  }

  /// Adds the verified ones of a group's grants and revocations to `roles.conf`. A lost file gets all of them.
  package func adopt(_ values: [[UInt8]]) throws(TLSError) {
    let records = values.compactMap(TokenRecord.init(decoding:))
    if try CredentialFile.readIfPresent(rolesPath) == nil {
      let grants = records.filter(\.rule.isGrant).sorted { $0.dates.issued > $1.dates.issued }
      let own = try read().records.last(where: \.rule.isGrant)
      let newest = grants.first(where: try verifier().isAuthentic)
      if let setup = (own ?? newest)?.setup {
        try replace(rolesPath, by: Array("\(RolesStamp(setup: setup, serial: 0))\n".utf8))
      }
    }
    try synchronize(with: records)
  }

  /// Takes in the group's records, and signs the grants that were issued without it.
  /// - Returns: the records that the group lacks.
  @discardableResult
  package func synchronize(with group: [TokenRecord]) throws(TLSError) -> [TokenRecord] {
    let ledger = try edit(merging: group) { _ in }
    return try records(of: ledger, missingFrom: group)
  }

  private func records(of ledger: TokenLedger, missingFrom group: [TokenRecord]) throws(TLSError)
    -> [TokenRecord]
  {
    ledger.records(missingFrom: group).filter(try verifier().isAuthentic)
  }

  /// A lock on the directory keeps two commands from losing each other's change.
  /// - Parameter limit: for the size of `roles.conf`.
  @discardableResult
  private func edit(
    merging group: [TokenRecord]?, listing keys: [Certificate] = [], limit: Int = CredentialFile.maximumBytes,
    _ change: (inout TokenLedger) throws(TLSError) -> Void
  ) throws(TLSError) -> TokenLedger {
    let lock = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard lock >= 0 else { throw CredentialFile.failure("lock", path) }
    defer { close(lock) }
    guard flock(lock, LOCK_EX) == 0 else { throw CredentialFile.failure("lock", path) }
    let signer = try TokenSigner(keyAt: "\(path)/ca.key")
    let before = try read()
    var ledger = try merging(group, into: before)
    try change(&ledger)
    ledger.signRevocations(by: signer.sign)
    // A line without a readable certificate stays local.
    ledger.signGrants(
      newSetup: .random(in: RolesStamp.setups), dates: { try? dates(of: $0) }, by: signer.sign)
    for certificate in keys + ownCertificate {
      guard let name = TokenName(key: certificate.name) else { continue }
      ledger.list(name, dates: .init(certificate), by: signer.sign)
    }
    let text = ledger.text
    guard text.count <= limit else {
      throw TLSError(
        "\(rolesPath) is full: remove the lines of expired tokens, or let machines share a token")
    }
    // After a crash between the two files, the next command signs or merges the missing records again.
    if text != before.text { try replace(rolesPath, by: text) }
    if ledger.records != before.records { try replace(recordsPath, by: TokenRecord.file(of: ledger.records)) }
    return ledger
  }

  private func replace(_ file: String, by bytes: [UInt8]) throws(TLSError) {
    try CredentialFile.createParents(of: file)
    try CredentialFile.replace(file, bytes, access: .init(of: file) ?? .init(mode: 0o644))
  }

  // MARK: Reading

  /// - Parameter group: the group's records, if they are known. They change no file.
  package func ledger(with group: [TokenRecord]? = nil) throws(TLSError) -> TokenLedger {
    try merging(group, into: try read())
  }

  /// The tokens that have been issued, in the order of their names.
  package func names(in ledger: TokenLedger) throws(TLSError) -> [TokenName] {
    var names = Set(ledger.records.filter(\.rule.isGrant).map(\.rule.name))
    if access("\(path)/tokens", F_OK) == 0 || errno != ENOENT {
      let files = try CredentialFile.names(in: "\(path)/tokens").filter { $0.hasSuffix(".crt") }
      names.formUnion(files.compactMap { TokenName(String($0.dropLast(".crt".count))) })
    }
    return names.map { (name: $0, text: $0.description) }.sorted { $0.text < $1.text }.map(\.name)
  }

  package func entries(in ledger: TokenLedger) throws(TLSError) -> [Entry] {
    let roles = ledger.roles
    var signed: [TokenName: TokenRecord.Dates] = [:]
    for record in ledger.records where !record.rule.isRevocation { signed[record.rule.name] = record.dates }
    return try names(in: ledger).map { name throws(TLSError) in
      let rights = roles.rights(of: name.identity)
      if let dates = signed[name] { return Entry(name: name, rights: rights, dates: dates) }
      return Entry(name: name, rights: rights, dates: try dates(of: name))
    }
  }

  /// The members' keys that have a record or are in use, in the order of their nodes and then of their issue.
  package func keys(in ledger: TokenLedger, inUse: [Certificate]) -> [Entry] {
    var dates: [TokenName: TokenRecord.Dates] = [:]
    for record in ledger.records where record.rule.name.node != nil {
      if record.rule.isListing || dates[record.rule.name] == nil { dates[record.rule.name] = record.dates }
    }
    for certificate in ownCertificate + inUse {
      if let name = TokenName(key: certificate.name) { dates[name] = .init(certificate) }
    }
    let roles = ledger.roles
    let entries = dates.map {
      Entry(name: $0.key, rights: roles.rights(of: $0.key.identity), dates: $0.value)
    }
    func position(_ entry: Entry) -> (UInt64, UInt64, String) {
      (entry.name.node?.rawValue ?? 0, entry.issueTime, entry.name.description)
    }
    return entries.sorted { position($0) < position($1) }
  }

  /// Empty unless the directory has a readable certificate of a server.
  private var ownCertificate: [Certificate] {
    let chain = (try? Certificate.all(inFile: "\(path)/node.crt")) ?? []
    return Array(chain.prefix(1))
  }

  /// The group and `roles.conf` replace a damaged line of `tokens/records`.
  private func read() throws(TLSError) -> TokenLedger {
    let text = try CredentialFile.readIfPresent(rolesPath) ?? []
    let file = try CredentialFile.readIfPresent(recordsPath, maximumBytes: TokenRecord.maximumFileBytes) ?? []
    do { return try TokenLedger(roles: text, records: TokenRecord.all(inFile: file).records) } catch {
      throw TLSError("\(rolesPath), \(error)")
    }
  }

  private func merging(_ group: [TokenRecord]?, into ledger: TokenLedger) throws(TLSError) -> TokenLedger {
    guard let group else { return ledger }
    var ledger = ledger
    ledger.merge(group, isAuthentic: try verifier().isAuthentic) {
      access(certificatePath(of: $0), F_OK) == 0
    }
    return ledger
  }

  private func verifier() throws(TLSError) -> TokenVerifier {
    TokenVerifier(try CertificateDirectory(path).authorities())
  }

  private func dates(of name: TokenName) throws(TLSError) -> TokenRecord.Dates {
    let file = certificatePath(of: name)
    return TokenRecord.Dates(try Certificate.all(in: try CredentialFile.read(file), path: file)[0])
  }

  // MARK: Certificates

  /// Makes credentials that exist only in memory, with which the issuer calls the members. No grant replaces their role.
  package func probe(role: AccessRole, servers: [String]) throws(TLSError) -> TLSFiles {
    try probe(TokenName.issuer, role: role, servers: servers)
  }

  /// Makes credentials with the name of a token or a key, to learn how the members treat it.
  package func probe(as name: TokenName, servers: [String]) throws(TLSError) -> TLSFiles {
    let example = name.isPattern ? "\(name.description.dropLast())probe" : name.description
    return try probe(example, role: name.identity.role, servers: servers)
  }

  private func probe(_ name: String, role: AccessRole?, servers: [String]) throws(TLSError) -> TLSFiles {
    let signed = try sign(name, role: role, lifetime: Self.probeLifetime, servers: servers)
    return LoadedToken(signed.token, from: "\(path)/ca.crt").files
  }

  private func sign(_ name: String, role: AccessRole?, lifetime: Duration?, servers: [String])
    throws(TLSError)
    -> (token: AccessToken, certificate: Certificate)
  {
    let directory = CertificateDirectory(path, startsIn1970: true)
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
}

extension TokenRecord.Dates {
  fileprivate init(_ certificate: Certificate) {
    self.init(issued: certificate.issueTime, expires: certificate.expiryTime)
  }
}
