import Glibc
import StreamDiffCore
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

  /// The server's certificate lasts as long as its CA, because its expiry would stop every machine.
  static let lifetime = Duration.seconds(3650 * 86_400)

  private static let unit = "streamdiff.service"
  private static let systemDataDirectory = "/var/lib/streamdiff"
  private static let environmentFile = "/etc/default/streamdiff"
  private static let rolesHeader =
    "# ROLE [KEYSPACE, ...] = NAME, ...\n# `streamdiff invite` adds a line for each token and each revocation.\n"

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
      dataDirectory: dataDirectory.map(PathIdentity.canonical)
        ?? (isSystemWide ? Self.systemDataDirectory : directory + "/data"))
  }

  static func certifiedHosts(of setup: ServerSetup, adding others: [String]) -> [String] {
    var seen: Set<String> = []
    return ([setup.address.host] + others + [setup.localAddress.host, "localhost"]).filter {
      seen.insert($0).inserted
    }
  }

  private var hasPackagedUnit: Bool {
    ["/lib", "/usr/lib"].contains { PathText.exists("\($0)/systemd/system/\(Self.unit)") }
  }

  /// `nil` if the package's unit fits as it is, or if systemd is not used.
  private var unitPath: String? {
    guard usesSystemd else { return nil }
    let path = "\(SystemTools.unitDirectory)/\(Self.unit)"
    guard hasPackagedUnit else { return path }
    return setup.dataDirectory == Self.systemDataDirectory ? nil : path + ".d/data-dir.conf"
  }

  private var files: [String] {
    ["ca.key", "ca.crt", "\(ServerSetup.nodeName).crt"].map { "\(setup.directory)/\($0)" }
      + [setup.keyPath, setup.rolesPath, setup.path] + [unitPath].compactMap(\.self)
  }

  /// Creates all files or none.
  func install(otherHosts: [String]) async throws -> Installed {
    SystemTools.useStandardUmask()
    try await checkMachine()
    var user = isSystemWide ? SystemUser(named: DeploymentService.serverUser) : nil
    if usesSystemd || isSystemWide && SystemTools.path(of: "useradd") != nil {
      user = try await SystemUser.ensure(DeploymentService.serverUser, home: Self.systemDataDirectory)
    }
    try await prepareDataDirectory(for: user)
    let program = unitPath == nil ? nil : try await user?.program()
    let authority = CertificateDirectory(setup.directory)
    // If a concurrent `init` has created the CA, this call fails before the cleanup below could remove its files.
    _ = try authority.createAuthority(lifetime: Self.lifetime)
    do {
      _ = try authority.issue(
        ServerSetup.nodeName, role: .node, hosts: Self.certifiedHosts(of: setup, adding: otherHosts),
        lifetime: Self.lifetime)
      if let user { try CredentialFile.Access(mode: 0o640, group: user.group).apply(to: setup.keyPath) }
      try CredentialFile.create(setup.rolesPath, Array(Self.rolesHeader.utf8), mode: 0o644)
      try CredentialFile.create(setup.path, Array(setup.text.utf8), mode: 0o644)
      // A server that cannot see these files would start without TLS.
      if usesSystemd, let user, await !user.canRun(["test", "-r", setup.keyPath]) {
        throw ClientFailure(
          .refused,
          "the user \(user.name) cannot enter \(setup.directory): allow that, and run this command again")
      }
      if let unitPath, let program { try writeUnit(to: unitPath, program: program) }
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

  private func checkMachine() async throws {
    func refuse(_ reason: String) -> ClientFailure {
      ClientFailure(.refused, "nothing was changed, because \(reason)")
    }
    guard !PathText.exists(setup.path) else {
      throw refuse(
        "\(setup.directory) is already set up: `streamdiff invite --operator` prints another token")
    }
    var status = stat()
    let ownUnit = usesSystemd ? ["\(SystemTools.unitDirectory)/\(Self.unit)"] : []
    if let path = (files + ownUnit).first(where: { lstat($0, &status) == 0 }) {
      throw refuse("\(path) already exists: move it away, or choose another directory with --setup")
    }
    let dataPrefix = setup.dataDirectory.hasSuffix("/") ? setup.dataDirectory : setup.dataDirectory + "/"
    guard !(PathIdentity.canonical(setup.directory) + "/").hasPrefix(dataPrefix) else {
      throw refuse("the CA's key would be inside the data directory: choose another --data-dir")
    }
    guard !isSystemWide || setup.listen.port >= 1024 else {
      throw refuse(
        "the service may not listen on a port below 1024: choose another, or forward the port and add --listen 0.0.0.0:7400"
      )
    }
    if usesSystemd {
      if await SystemTools.succeeds(["systemctl", "--quiet", "is-active", Self.unit]) {
        throw refuse(
          "\(Self.unit) is running: stop it first; its data stays, and its clients will need tokens")
      }
      let settings = String(
        decoding: try CredentialFile.readIfPresent(Self.environmentFile) ?? [], as: UTF8.self)
      if hasPackagedUnit, let setting = SystemdUnit.serverSetting(inEnvironmentFile: settings) {
        throw refuse("\(Self.environmentFile) sets \(setting): remove that first")
      }
      do {
        try ListeningSockets.shared.checkAvailable(
          name: "grpc", host: setup.listen.host, port: setup.listen.port)
      } catch {
        throw refuse("the server could not start: \(ClientFailure(error).detail)")
      }
    }
  }

  /// Existing data keeps its owner and its mode.
  private func prepareDataDirectory(for user: SystemUser?) async throws {
    let path = setup.dataDirectory
    try CredentialFile.createParents(of: path + "/")
    if try CredentialFile.names(in: path).allSatisfy([".", "..", "lost+found"].contains) {
      try CredentialFile.Access(mode: 0o700, user: user?.id, group: user?.group).apply(to: path)
    }
    if usesSystemd, let user, await !user.canRun(["test", "-w", path]) {
      throw ClientFailure(
        .refused, "the user \(user.name) cannot write to \(path): `chown -R` it, or choose another --data-dir"
      )
    }
  }

  private func writeUnit(to path: String, program: String) throws {
    let text =
      hasPackagedUnit
      ? SystemdUnit.serverOverride(program: program, dataDirectory: setup.dataDirectory)
      : SystemdUnit.server(
        program: program, user: DeploymentService.serverUser, dataDirectory: setup.dataDirectory)
    try CredentialFile.createParents(of: path)
    try CredentialFile.create(path, Array(text.utf8), mode: 0o644)
  }
}
