import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct InitCommand: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "init",
    abstract: "Set up a server with TLS, and print an operator's token.",
    discussion: """
      Examples:
        sudo streamdiff init deploy.example.com
        sudo streamdiff init deploy.example.com:8443 10.0.0.1
        sudo streamdiff init --renew
        sudo streamdiff init --join
        sudo streamdiff init --restore /mnt/backups ./streamdiff-copy
        sudo streamdiff init --empty

      It creates a CA, the server's certificate and roles.conf, and overwrites nothing. As root, it creates the system \
      user `streamdiff`, and under systemd it enables and starts the service. Otherwise run `streamdiff serve`, which needs no flags.

      Standard output has only the token, and a file that gets it becomes private. Give it to `streamdiff login`.

      --join sets up a further member. It reads the line of `streamdiff invite --member` from standard input, a prompt or \
      --token-file. On a host that has joined, it renews the certificate.

      --restore BACKUP COPY brings a lost server back, with its channels and tokens. BACKUP is a repository or an export. \
      COPY is a copy of the setup directory of any age, or its ca.key with --address. Leave out COPY if the setup is in \
      place, and BACKUP too if the data is. It overwrites no data, and rebuilds the certificate, the owners and the unit. \
      It refuses an address of a group that still has a quorum.

      --empty lets a server that has lost its data start without any, as a single server. It keeps the CA and the roles.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp(
      "The name or IP address by which other machines reach this one, with a port if not 7400. Further hosts are added to the certificate. With --restore: the backup, and the copy of the setup.",
      valueName: "host"))
  var hosts: [String] = []
  @Option(
    help: ArgumentHelp(
      "Address to listen on. Default: all IPv4 addresses, unless the host is a loopback address.",
      valueName: "host:port"))
  var listen: String?
  @Option(
    help: ArgumentHelp(
      "The data directory. Default: /var/lib/streamdiff for root, otherwise `data` in the setup directory.",
      valueName: "dir"),
    completion: .directory)
  var dataDir: String?
  @OptionGroup var location: SetupOption
  @Flag(help: "Replace the server's certificate and key, adding any hosts. Tokens stay valid.") var renew =
    false
  @Flag(help: "Create a CA although the data directory has data. No earlier token works afterwards.")
  var newCa: Bool = false
  @Flag(help: "Set up a further member, with the line from `streamdiff invite --member`.") var join = false
  @Option(
    help: ArgumentHelp("With --join: read the line from this file.", valueName: "file"), completion: .file())
  var tokenFile: String?
  @Flag(help: "Bring a server back from a backup and a copy of its setup, or from the files in place.")
  var restore = false
  @Flag(help: "Let the server of this setup start without its data.") var empty: Bool = false
  @Option(
    help: ArgumentHelp(
      "With --restore: where other machines reach this one. Default: as in the setup.", valueName: "host:port"
    ))
  var address: String?
  @Flag(help: "Print the result as one JSON object.") var json = false
  @OptionGroup(title: "Restoring from a backup") var backup: ServerBackupOptions

  /// 2026-01-01. A clock that shows an earlier time has not been set.
  private static let earliestTime: UInt64 = 1_767_225_600

  private var dataDirectory: String? { dataDir.map(PathIdentity.canonical) }

  func validate() throws {
    let modes = [renew, join, restore, empty].count(where: \.self)
    guard modes <= 1 else { throw ValidationError("give only one of --renew, --join, --restore and --empty") }
    if newCa, modes > 0 {
      throw ValidationError("--renew, --join, --restore and --empty keep the CA: leave out --new-ca")
    }
    guard modes == 1 || !hosts.isEmpty else {
      throw ValidationError(
        "name the host by which other machines reach this one, as in `streamdiff init deploy.example.com`")
    }
    if renew, (listen ?? dataDir) != nil {
      throw ValidationError(
        "--renew changes only the certificate: edit \(ServerSetup.fileName) for other settings")
    }
    if join, !hosts.isEmpty {
      throw ValidationError("--join takes no arguments: the line from `invite --member` names this host")
    }
    if empty, !hosts.isEmpty {
      throw ValidationError("--empty takes no arguments: the setup names this host")
    }
    if !join, tokenFile != nil { throw ValidationError("--token-file needs --join") }
    if !restore, address != nil { throw ValidationError("--address needs --restore") }
    if backup.areGiven, !restore || hosts.isEmpty {
      throw ValidationError("the options for a backup need --restore BACKUP")
    }
    if let dataDir, dataDir.isEmpty || printable(dataDir.utf8) != dataDir {
      throw ValidationError("--data-dir needs a path of printable characters")
    }
    if restore, hosts.count > 2 || hosts.contains("") {
      throw ValidationError("--restore takes a backup, and then a copy of the setup directory")
    }
    _ = try listen.map(ServerAddress.withPort)
    _ = try addresses()
  }

  private func addresses() throws -> [ServerAddress] {
    let words: [String] = restore ? [address].compactMap(\.self) : hosts
    return try ServerAddress.certifiable(words, isFirstReached: !renew)
  }

  func run() async throws {
    let addresses = try addresses()
    let listen = try listen.map(ServerAddress.withPort)
    if !join, Certificate.currentTime < Self.earliestTime {
      Output.complain(
        "warning: the clock says \(readable(unixTime: Int64(Certificate.currentTime))), so new certificates end too early: "
          + "set it, and then run `streamdiff init --renew`")
    }
    do {
      if renew { return try await renewCertificate(adding: addresses.map(\.host)) }
      if join { return try await joinGroup(listen: listen) }
      if restore { return try await restoreServer(at: addresses.first, listen: listen) }
      if empty { return try await startEmpty(listen: listen) }
      let installer = ServerInstaller(
        in: location.directories[0], address: addresses[0], listen: listen,
        dataDirectory: dataDirectory)
      let installed = try await installer.install(
        otherHosts: addresses.dropFirst().map(\.host), replacesAuthority: newCa)
      warnOfBareAddress(addresses[0])
      try await start(installer) { report(installed, of: installer, isRunning: $0) }
    } catch {
      throw Exit.because(of: error)
    }
  }

  /// The files exist now, so the result is printed even if the service fails to start.
  private func start(_ installer: ServerInstaller, report: (_ isRunning: Bool) -> Void) async throws {
    var failure: (any Error)?
    do { try await installer.startService() } catch { failure = error }
    report(installer.usesSystemd && failure == nil)
    if let failure { throw Exit.because(of: failure, adding: "; `journalctl -u streamdiff` has the cause") }
  }

  private func warnOfBareAddress(_ address: ServerAddress) {
    guard IPAddress(address.host) != nil, !address.isLoopback else { return }
    Output.complain(
      "warning: tokens hold the IP address \(address.host), so machines lose the server if it moves unannounced: prefer a "
        + "DNS name, or run `streamdiff member announce HOST:PORT` before a move")
  }

  private func joinGroup(listen: ServerAddress?) async throws {
    let line = try TokenInput.fromFile(tokenFile ?? "-")
    let member = try MemberJoin(
      line, in: location.directories[0], listen: listen, dataDirectory: dataDirectory)
    try await member.run()
    let setup = member.installer.setup
    let node = member.credentials.name.node.rawValue
    let certificate = member.credentials.certificate
    try await start(member.installer) { isRunning in
      if json {
        let own: [(String, JSON)] = [("node_id", .number(node)), ("expires", .string(certificate.expiry))]
        Output.print(JSON.object(fields(of: setup, isRunning: isRunning) + own).text)
      } else if member.isRenewal {
        Output.print(renewalText(certificate))
      } else {
        Output.print(
          "set up member \(node) for \(setup.address) in \(setup.directory), with the group's roles")
        if isRunning { Output.print(serviceText(setup)) }
        noteSteps(
          for: member.installer,
          then: ["On the first host:  `invite --member` adds this member; run it again if it has ended"])
      }
    }
  }

  private func restoreServer(at address: ServerAddress?, listen: ServerAddress?) async throws {
    let server = try ServerRestore(
      in: location.directories[0], copy: hosts.dropFirst().first.map { try SetupCopy($0) }, address: address,
      listen: listen, dataDirectory: dataDirectory)
    var restored: ServerBackup.Restored?
    if let source = hosts.first {
      restored = try await server.restore(from: source, options: backup, showsProgress: !json)
    } else {
      try await server.adopt()
    }
    let setup = server.installer.setup
    if setup.hasMemberData {
      Output.complain(
        "this is a member of a group, and serves only with a quorum; if that is lost, see `serve --force-new-group`"
      )
    } else if restored != nil {
      Output.complain(RestoreNotice.revocations)
    } else {
      Output.complain(
        "revocations since this setup and data were saved may be lost: once the server runs, check "
          + "`\(location.hint(["invite", "--list"]))`, and run `invite --check` with any token's name")
    }
    try await start(server.installer) { isRunning in
      guard !json else {
        return Output.print(
          JSON.object(fields(of: setup, isRunning: isRunning) + (restored?.json ?? [])).text)
      }
      for line in restored?.lines ?? ["adopted the data in \(setup.dataDirectory)"] { Output.print(line) }
      Output.print(
        "set up \(setup.address) in \(setup.directory), with a new certificate from the existing CA")
      if isRunning { Output.print(serviceText(setup)) }
      noteSteps(
        for: server.installer,
        then: ["For the machines:   the address in their tokens must lead to \(setup.address) on this host"])
    }
    if restored?.isComplete == false { throw Exit.partial }
  }

  private func startEmpty(listen: ServerAddress?) async throws {
    let server = try EmptyStart(in: location.directories[0], dataDirectory: dataDirectory)
    let setup = server.installer.setup
    guard listen == nil || listen == setup.listen else {
      throw ClientFailure.unchanged("--empty keeps the settings: edit \(setup.path) for another --listen")
    }
    try await server.run()
    try await start(server.installer) { isRunning in
      guard !json else { return Output.print(JSON.object(fields(of: setup, isRunning: isRunning)).text) }
      Output.print("\(setup.address) starts without data in \(setup.dataDirectory)")
      if isRunning { return Output.print(serviceText(setup)) }
      let data: [String] = server.usesOwnDirectory ? [] : ["--data-dir", setup.dataDirectory]
      Output.note("\nStart the server:   \(location.hint(["serve"] + data))\n")
    }
  }

  private func renewCertificate(adding hosts: [String]) async throws {
    let directory = try location.authorityDirectory()
    guard let setup = try ServerSetup(in: directory) else {
      throw ClientFailure(
        .refused, "`init` has not set up \(directory): renew its certificates with `streamdiff certs node`")
    }
    let certificate = try ServerInstaller.renewCertificate(of: setup, adding: hosts)
    try await Task.sleep(for: MemberSurvey.reloadTime)
    await TokenReplication.shareKeys(of: TokenIssuer(directory), with: [setup.localAddress])
    let result = JSON.object([
      ("hosts", .array(certificate.hosts.map { .string($0) })), ("expires", .string(certificate.expiry)),
    ])
    Output.print(json ? result.text : renewalText(certificate))
  }

  private func renewalText(_ certificate: Certificate) -> String {
    "renewed the certificate for \(certificate.hosts.joined(separator: ", ")), "
      + "\(Certificate.validity(until: certificate.expiryTime)); a running server loads it by itself"
  }

  private func serviceText(_ setup: ServerSetup) -> String {
    "enabled and started streamdiff.service, with its data in \(setup.dataDirectory)"
  }

  private func fields(of setup: ServerSetup, isRunning: Bool) -> [(String, JSON)] {
    [
      ("address", .string("\(setup.address)")), ("listen", .string("\(setup.listen)")),
      ("setup", .string(setup.directory)), ("data_dir", .string(setup.dataDirectory)),
      ("running", .bool(isRunning)),
    ]
  }

  private func report(_ installed: ServerInstaller.Installed, of installer: ServerInstaller, isRunning: Bool)
  {
    let setup = installer.setup
    let advice =
      "keep a secret copy of \(setup.caKeyPath) on another host: no backup holds it, and a restore needs it"
    Output.protectSecret()
    guard !json else {
      Output.complain(advice)
      let members = [("token", JSON.string(installed.token.text))] + fields(of: setup, isRunning: isRunning)
      return Output.print(JSON.object(members + installed.entry.members).text)
    }
    var lines = ["created a CA, a certificate and roles for \(setup.address) in \(setup.directory)"]
    if let unit = installed.unitPath { lines.append("wrote \(unit)") }
    if isRunning { lines.append(serviceText(setup)) }
    if installed.user == nil, setup.caKeyPath == "\(setup.directory)/ca.key" {
      lines.append("a server that runs as you can read ca.key; run it as another user to prevent that")
    }
    lines += [
      advice,
      "",
      "This token gives full access \(Certificate.validity(until: installed.entry.expiryTime)), and is shown only once:",
      "",
    ]
    Output.note(lines.joined(separator: "\n") + "\n")
    Output.print(installed.token.text)
    noteSteps(
      for: installer,
      then: ["On your computer:   streamdiff login", "                    streamdiff publish ./public site"])
  }

  private func noteSteps(for installer: ServerInstaller, then further: [String]) {
    let setup = installer.setup
    var steps: [String] = []
    if !installer.usesSystemd { steps.append("Start the server:   \(location.hint(["serve"]))") }
    if !setup.listen.isLoopback { steps.append("In any firewall:    open TCP port \(setup.address.port)") }
    steps += further
    let label = "For a status page:  "
    let indentation = String(repeating: " ", count: label.count)
    steps.append(label + StatusPageHint.steps(for: installer).joined(separator: "\n" + indentation))
    Output.note("\n" + steps.joined(separator: "\n") + "\n")
  }
}

extension ServerAddress {
  fileprivate static func withPort(_ text: String) throws -> ServerAddress {
    guard !text.contains("/") else { throw ValidationError("write HOST or HOST:PORT, not a URL") }
    guard let address = ServerAddress(text), address.port > 0 else {
      throw ValidationError(ServerAddress.fault(of: text))
    }
    return address
  }

  /// Reads the hosts of a server's certificate.
  /// - Parameter isFirstReached: whether the first one is the server's address, which cannot be a pattern.
  static func certifiable(_ words: [some StringProtocol], isFirstReached: Bool = true) throws
    -> [ServerAddress]
  {
    let addresses = try words.map { try withPort(String($0)) }
    for (position, host) in addresses.map(\.host).enumerated() {
      let mayBePattern = position > 0 || !isFirstReached
      guard CertificateDirectory.isHost(host), mayBePattern || !host.contains("*") else {
        throw ValidationError("'\(host)' is not a DNS name or an IP address that other machines can reach")
      }
    }
    return addresses
  }
}
