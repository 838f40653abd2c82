import Glibc
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport

/// Creates the files, the user and the unit of `init`.
struct ServerInstaller {
  struct Installed {
    let token: AccessToken
    let entry: TokenIssuer.Entry
    /// The user account of the server; `nil` for the current user.
    let user: SystemUser?
    /// The unit or drop-in that was written, if any.
    let unitPath: String?
  }

  /// The server's certificate lasts ten years, because its expiry would stop every machine.
  static let lifetime = Duration.seconds(3650 * 86_400)

  private static let unit = "streamdiff.service"
  static let systemDataDirectory = "/var/lib/streamdiff"
  /// The unit that `init` writes on a host without the package.
  static let ownUnitPath = "\(SystemTools.unitDirectory)/\(unit)"

  let setup: ServerSetup
  /// Whether this is the server of the whole machine, which has a user of its own.
  private let isSystemWide: Bool

  var usesSystemd: Bool { isSystemWide && SystemTools.hasSystemd }

  init(in directory: String, address: ServerAddress, listen: ServerAddress?, dataDirectory: String?) {
    isSystemWide = geteuid() == 0 && directory == ServerSetup.systemDirectory
    let everywhere = address.host.contains(":") ? "::" : "0.0.0.0"
    let host = !address.isLoopback ? everywhere : address.host == "localhost" ? "127.0.0.1" : address.host
    setup = ServerSetup(
      directory: directory, address: address, listen: listen ?? ServerAddress(host: host, port: address.port),
      dataDirectory: dataDirectory
        ?? (isSystemWide ? Self.systemDataDirectory : directory + "/data"))
  }

  static func certifiedHosts(_ hosts: [String]) -> [String] {
    var seen: Set<String> = []
    return (hosts + ["localhost"]).filter { seen.insert($0).inserted }
  }

  private static func certifiedHosts(of setup: ServerSetup, adding others: [String]) -> [String] {
    certifiedHosts([setup.address.host] + others + [setup.localAddress.host])
  }

  /// The new key gets a name of its own, so that the former one can be revoked.
  static func renewCertificate(of setup: ServerSetup, adding hosts: [String]) throws(TLSError) -> Certificate
  {
    var random = SystemRandomNumberGenerator()
    let name = TokenName(renewing: try setup.memberNode() ?? NodeID(1), using: &random)
    // A damaged roles.conf must not prevent a renewal. The next `invite` records the key then.
    let issuer = TokenIssuer(setup.directory)
    try? issuer.recordKeys()
    defer { try? issuer.recordKeys() }
    return try CertificateDirectory(setup.directory, startsIn1970: true).renewNode(
      ServerSetup.nodeName, as: "\(name)", adding: certifiedHosts(of: setup, adding: hosts),
      lifetime: lifetime)
  }

  private var hasPackagedUnit: Bool {
    ["/lib", "/usr/lib"].contains { PathText.exists("\($0)/systemd/system/\(Self.unit)") }
  }

  /// `nil` if the package's unit fits as it is, or if systemd is not used.
  private var unitPath: String? {
    guard usesSystemd else { return nil }
    let path = Self.ownUnitPath
    guard hasPackagedUnit else { return path }
    return setup.dataDirectory == Self.systemDataDirectory ? nil : path + ".d/data-dir.conf"
  }

  private var files: [String] { setup.files + [unitPath].compactMap(\.self) }

  /// Creates all files or none.
  /// - Parameter replacesAuthority: whether existing data may get a new CA.
  func install(otherHosts: [String], replacesAuthority: Bool) async throws -> Installed {
    SystemTools.useStandardUmask()
    guard !PathText.exists(setup.path) else {
      throw ClientFailure.unchanged(
        "\(setup.directory) is already set up: `streamdiff invite --operator` prints another token, and "
          + "`streamdiff init --restore` starts a setup that you have copied here")
    }
    try checkAbsent(files + (usesSystemd ? [Self.ownUnitPath] : []))
    try checkSettings()
    try await checkService()
    if setup.hasData, !replacesAuthority {
      let restore = shellCommandLine(["streamdiff", "init", "--restore", "--setup", setup.directory])
      throw ClientFailure.unchanged(
        "\(setup.dataDirectory) has data, and no earlier token would work with a new CA: put the former setup's files into "
          + "\(setup.directory) and run `\(restore)`, or add --new-ca if there are none")
    }
    let user = try await serverUser()
    try await prepareDataDirectory(for: user)
    let authority = CertificateDirectory(setup.directory, startsIn1970: true)
    // If a concurrent `init` has created the CA, this call fails before the cleanup below could remove its files.
    _ = try authority.createAuthority(lifetime: nil, keyHoldsCertificate: true)
    do {
      _ = try authority.issue(
        ServerSetup.nodeName, role: .node, hosts: Self.certifiedHosts(of: setup, adding: otherHosts),
        lifetime: Self.lifetime)
      if let user { try CredentialFile.Access(mode: 0o640, group: user.group).apply(to: setup.keyPath) }
      try CredentialFile.create(setup.rolesPath, Array(CertificateDirectory.rolesHeader.utf8), mode: 0o644)
      try CredentialFile.create(setup.path, Array(setup.text.utf8), mode: 0o644)
      try await installUnit(for: user)
      if try DataDirectory.use(of: setup.dataDirectory) == .waiting { try removeLeftovers() }
      try allowEmptyStart()
      let purpose = TokenPurpose.operating
      let issued = try TokenIssuer(setup.directory).issue(
        for: purpose, label: purpose.defaultLabel, lifetime: purpose.defaultLifetime,
        servers: ["\(setup.address)"])
      return Installed(token: issued.token, entry: issued.entry, user: user, unitPath: unitPath)
    } catch {
      for path in files { unlink(path) }
      throw error
    }
  }

  func startService() async throws {
    if usesSystemd { try await SystemTools.activate(Self.unit, restarting: false) }
  }

  /// Finds or creates the server's user account.
  /// - Returns: `nil` for the current user.
  func serverUser() async throws -> SystemUser? {
    guard isSystemWide else { return nil }
    guard usesSystemd || SystemTools.path(of: "useradd") != nil else {
      return SystemUser(named: DeploymentService.serverUser)
    }
    if let user = SystemUser(named: DeploymentService.serverUser) { return user }
    let user = try await SystemUser.ensure(DeploymentService.serverUser, home: Self.systemDataDirectory)
    Output.note("created the system user \(user.name), as whom the server runs\n")
    return user
  }

  /// Gives existing files the owners and modes of a new setup, and writes the unit if it is missing.
  func complete(for user: SystemUser?) async throws {
    let root: UInt32? = isSystemWide ? 0 : nil
    func set(_ mode: UInt32, _ path: String, group: UInt32? = nil) throws {
      guard PathText.exists(path) else { return }
      try CredentialFile.Access(mode: mode, user: root, group: group ?? root).apply(to: path)
    }
    try set(0o600, setup.caKeyPath)
    // A server that root starts runs as the owner of its data.
    let reader = user ?? SystemUser(ownerOf: setup.dataDirectory)
    if let reader, reader.id != geteuid() {
      try set(0o640, setup.keyPath, group: reader.group)
    } else {
      try set(0o600, setup.keyPath)
    }
    for path in setup.files where ![setup.caKeyPath, setup.keyPath].contains(path) { try set(0o644, path) }
    for name in try ServerSetup.tokenFiles(in: setup.directory) {
      try set(0o644, "\(setup.directory)/\(name)")
    }
    for name in ["tokens", "invitations"] { try set(0o755, "\(setup.directory)/\(name)") }
    if isSystemWide { try set(0o755, setup.directory) }
    try await installUnit(for: user)
  }

  func checkAbsent(_ paths: [String]) throws(ClientFailure) {
    var status = stat()
    if let path = paths.first(where: { lstat($0, &status) == 0 }) {
      throw .unchanged("\(path) already exists: move it away, or choose another directory with --setup")
    }
  }

  func checkSettings() throws {
    let dataPrefix = setup.dataDirectory.hasSuffix("/") ? setup.dataDirectory : setup.dataDirectory + "/"
    guard !(PathIdentity.canonical(setup.directory) + "/").hasPrefix(dataPrefix) else {
      throw ClientFailure.unchanged(
        "the CA's key would be inside the data directory: choose another --data-dir")
    }
    guard !isSystemWide || setup.listen.port >= 1024 else {
      throw ClientFailure.unchanged(
        "the service may not listen on a port below 1024: choose another, or forward the port and add --listen 0.0.0.0:7400"
      )
    }
    guard usesSystemd else { return }
    // A server with another data directory would ignore the setup, and start without TLS.
    for path in [Self.ownUnitPath, Self.ownUnitPath + ".d/data-dir.conf"] {
      guard let bytes = try CredentialFile.readIfPresent(path) else { continue }
      guard SystemdUnit.serves(setup.dataDirectory, unit: String(decoding: bytes, as: UTF8.self)) else {
        throw ClientFailure.unchanged(
          "\(path) does not serve \(setup.dataDirectory): move it away, or choose another --data-dir")
      }
    }
  }

  /// Checks that no server uses the data directory, and that the service could start.
  func checkStopped() async throws {
    try await checkService()
    try DataDirectory.checkUnlocked(setup.dataDirectory)
  }

  private func checkService() async throws {
    guard usesSystemd else { return }
    let isNew = !PathText.exists(setup.path)
    if await SystemTools.succeeds(["systemctl", "--quiet", "is-active", Self.unit]) {
      let effect = isNew ? ", and its clients will need tokens" : ""
      throw ClientFailure.unchanged("\(Self.unit) is running: stop it first; its data stays\(effect)")
    }
    let settings = String(
      decoding: try CredentialFile.readIfPresent(SystemdUnit.environmentFile) ?? [], as: UTF8.self)
    if isNew, let setting = SystemdUnit.serverSetting(inEnvironmentFile: settings) {
      throw ClientFailure.unchanged("\(SystemdUnit.environmentFile) sets \(setting): remove that first")
    }
    do {
      try ListeningSockets.shared.checkAvailable(
        name: "grpc", host: setup.listen.host, port: setup.listen.port)
    } catch {
      throw ClientFailure.unchanged("the server could not start: \(ClientFailure(error).detail)")
    }
  }

  /// Existing data keeps its owner and its mode.
  func prepareDataDirectory(for user: SystemUser?) async throws {
    let path = setup.dataDirectory
    try CredentialFile.createParents(of: path + "/")
    if try CredentialFile.names(in: path).allSatisfy(
      [".", "..", "lost+found", DataDirectory.lockName].contains)
    {
      try CredentialFile.Access(mode: 0o700, user: user?.id, group: user?.group).apply(to: path)
    }
    if usesSystemd, let user, await !user.canRun(["test", "-w", path]) {
      throw ClientFailure(
        .refused, "the user \(user.name) cannot write to \(path): `chown -R` it, or choose another --data-dir"
      )
    }
  }

  private func installUnit(for user: SystemUser?) async throws {
    guard usesSystemd, let user else { return }
    // A server that cannot see these files would start without TLS.
    guard await user.canRun(["test", "-r", setup.keyPath]) else {
      throw ClientFailure(
        .refused,
        "the user \(user.name) cannot enter \(setup.directory): allow that, and run this command again")
    }
    guard let path = unitPath, !PathText.exists(path) else { return }
    let program = try await user.program()
    let text =
      hasPackagedUnit
      ? SystemdUnit.serverOverride(program: program, dataDirectory: setup.dataDirectory)
      : SystemdUnit.server(
        program: program, user: DeploymentService.serverUser, dataDirectory: setup.dataDirectory)
    try CredentialFile.createParents(of: path)
    try CredentialFile.create(path, Array(text.utf8), mode: 0o644)
  }
}

extension ClientFailure {
  /// A refusal of `init` that has left the host as it was.
  static func unchanged(_ reason: String) -> ClientFailure {
    ClientFailure(.refused, "nothing was changed, because \(reason)")
  }
}
