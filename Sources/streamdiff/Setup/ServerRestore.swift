import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport

/// `init --restore`: brings a server back from a backup and a copy of its setup, or from the files that are in place.
///
/// Until the data is complete it only adds files, and a failure removes them. The later steps are those of `adopt`, which
/// can be repeated.
///
/// The copy may be of any age, because a backup of all keyspaces holds the grants and revocations. A token that is
/// newer than both is refused, and the server logs its name; the line `reader KEYSPACE = CN=NAME` in `roles.conf`
/// admits it again. A rule that was removed by hand after the copy comes back. With only `ca.key`, the operator's own
/// rules are lost.
struct ServerRestore {
  let installer: ServerInstaller
  private let copy: SetupCopy?
  /// The setup that was in place, and that of the copy.
  private let formerSetups: [ServerSetup]

  private var setup: ServerSetup { installer.setup }
  private var authority: CertificateDirectory { CertificateDirectory(setup.directory, startsIn1970: true) }

  init(
    in directory: String, copy: SetupCopy?, address: ServerAddress?, listen: ServerAddress?,
    dataDirectory: String?
  ) throws {
    guard copy != nil || ["ca.key", "ca.crt"].contains(where: { PathText.exists("\(directory)/\($0)") })
    else {
      throw ClientFailure.unchanged(
        "\(directory) has no setup: put your copy there, or run `streamdiff init --restore BACKUP COPY`")
    }
    let present = try ServerSetup(in: directory)
    let stored = try present ?? copy?.settings()
    guard let address = address ?? stored?.address else {
      throw ClientFailure.unchanged(
        "there is no \(ServerSetup.fileName): give --address with the host and port that the tokens hold, or name the copy after the backup"
      )
    }
    var storedData = stored?.dataDirectory
    if present == nil, let path = storedData {
      if !Self.suitsCopy(dataDirectory: path) { storedData = nil }
    } else if present?.hasData == false, PathText.exists(directory + "/data/wal") {
      // The setup has moved together with its data.
      storedData = directory + "/data"
    }
    self.copy = copy
    let copied = try? copy?.settings()
    formerSetups = [present, copied].compactMap(\.self)
    installer = ServerInstaller(
      in: directory, address: address, listen: listen ?? stored?.listen(for: address),
      dataDirectory: dataDirectory ?? storedData)
  }

  /// A copy's path may lie on a disk that this host lacks, or belong to another setup. The system's setup gets its own
  /// directory by default.
  private static func suitsCopy(dataDirectory path: String) -> Bool {
    guard path != ServerInstaller.systemDataDirectory else { return false }
    let parent = PathIdentity.canonical(path + "/..")
    return PathText.exists(parent) && !PathText.exists("\(parent)/\(ServerSetup.fileName)")
  }

  func restore(from argument: String, options: ServerBackupOptions, showsProgress: Bool) async throws
    -> ServerBackup.Restored
  {
    let hasFormat: Bool = PathText.exists(setup.dataDirectory + "/format")
    guard try !hasFormat || DataDirectory.use(of: setup.dataDirectory) != .used else {
      throw ClientFailure.unchanged(
        "\(setup.dataDirectory) has data, and a restore overwrites nothing: move it away, or keep it and run "
          + "`streamdiff init --restore` without arguments")
    }
    try await checkHost()
    let backup = try await ServerBackup(argument, options: options)
    let records = try await backup.tokenRecords()
    let addresses = try await backup.groupAddresses()
    let inventory = try SetupInventory(of: setup)
    let restored: ServerBackup.Restored
    do {
      try copy?.fill(installer)
      try checkCredentials()
      try await FormerGroup(of: formerSetups, at: addresses, restoredAs: setup).check()
      if !PathText.exists(setup.rolesPath) { try rebuildRoles(from: records) }
      if !PathText.exists(setup.path) { try setup.save() }
      try CredentialFile.createParents(of: setup.dataDirectory)
      if hasFormat { try installer.removeLeftovers() }
      restored = try await backup.restore(into: setup.dataDirectory, showsProgress: showsProgress)
    } catch {
      try inventory.removeAdditions()
      if error is TLSError, copy != nil {
        throw Exit.because(of: error, adding: "; check that file in the copy")
      }
      throw error
    }
    do {
      if PathText.exists(setup.caKeyPath) { try adoptTokens(records) }
      try await rebuild()
    } catch {
      throw Exit.because(
        of: error, adding: "; the data is restored, so finish with `streamdiff init --restore` alone")
    }
    return restored
  }

  func adopt() async throws {
    guard setup.hasData else {
      throw ClientFailure.unchanged(
        "\(setup.dataDirectory) has no data, or a restore into it has not finished: give a backup, or another --data-dir"
      )
    }
    guard PathText.exists(setup.rolesPath) else {
      throw ClientFailure.unchanged(
        "\(setup.rolesPath) is missing: put it back, or create it empty, which ends the rights of all tokens")
    }
    try await checkHost()
    try checkCredentials()
    // Refuses a newer format.
    _ = try DataDirectory(inspecting: setup.dataDirectory)
    if !setup.hasMemberData { try await FormerGroup(of: formerSetups, restoredAs: setup).check() }
    try await rebuild()
  }

  private func checkHost() async throws {
    SystemTools.useStandardUmask()
    try installer.checkSettings()
    try await installer.checkStopped()
  }

  private func checkCredentials() throws {
    _ = try TokenIssuer(setup.directory).ledger()
    if PathText.exists(setup.caKeyPath) {
      if !PathText.exists(setup.caPath) { try authority.recoverAuthority() }
      return try authority.checkAuthority()
    }
    // A member that has joined has no ca.key, and keeps its certificate.
    let certificate = try? Certificate.all(inFile: setup.certificatePath).first
    guard let certificate, certificate.secondsLeft > 0, certificate.hosts.contains(setup.address.host),
      PathText.exists(setup.keyPath)
    else {
      throw ClientFailure.unchanged(
        "the server needs a new certificate, and \(setup.caKeyPath) is missing: put your copy of it there")
    }
  }

  private func rebuildRoles(from records: [[UInt8]]) throws {
    try TokenIssuer(setup.directory).adopt(records)
    guard try TokenIssuer(setup.directory).ledger().roles.count > 0 else {
      throw ClientFailure.unchanged(
        "there is no roles.conf, and the backup holds no tokens of this CA: give a copy of the setup directory with "
          + "that file. An empty one ends the rights of all tokens")
    }
    Output.complain(
      "made \(setup.rolesPath) from the backup's tokens; add any rules that you had written yourself")
  }

  private func adoptTokens(_ records: [[UInt8]]) throws {
    let issuer = TokenIssuer(setup.directory)
    try issuer.adopt(records)
    let offered = Set(records.compactMap(TokenRecord.init(decoding:)))
    let ledger = try issuer.ledger()
    let roles = ledger.roles
    let names = try issuer.names(in: ledger)
    let ungranted = names.filter { roles.rights(of: $0.identity) == Rights() }
    if offered.isEmpty {
      Output.complain(
        "warning: the backup holds no tokens, so grants and revocations since the copy of the setup are lost; "
          + "`repo backup --all` and exports hold them")
    } else if offered.isDisjoint(with: ledger.records) {
      Output.complain(
        "warning: the backup's tokens are from another setup, and will not work: check that the copy is the right one"
      )
    }
    if let first = ungranted.first {
      Output.complain(
        "warning: roles.conf has no line for \(ungranted.count) of \(names.count) tokens, such as \(first), so they "
          + "will not work: if that file is damaged, restore again from a copy without it")
    }
  }

  private func rebuild() async throws {
    if try ServerSetup(in: setup.directory) != setup { try setup.save() }
    // Restored data is that of a single server, whichever member this host has been.
    if !setup.hasMemberData { try setup.forgetGroup() }
    if PathText.exists(setup.caKeyPath) { _ = try ServerInstaller.renewCertificate(of: setup, adding: []) }
    let user = try await installer.serverUser()
    if let user {
      try await SystemTools.run([
        "chown", "-R", "-P", "\(user.id):\(user.group)", PathIdentity.canonical(setup.dataDirectory),
      ])
    }
    try await SystemTools.run(["chmod", "-R", "u+rwX", setup.dataDirectory])
    try CredentialFile.Access(mode: 0o700).apply(to: setup.dataDirectory)
    try await installer.prepareDataDirectory(for: user)
    try await installer.complete(for: user)
  }
}
