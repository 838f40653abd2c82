import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffTransport

/// Installs the unit, the user and the token of `deploy --service`. Each step can be repeated.
///
/// The unit's `ExecStart` is the only record of the flags, so a second run keeps those that an administrator has edited
/// there. Without `--reset`, it refuses to drop other settings that were added to the unit. It also refuses a unit
/// without the first line that marks it as generated. It restarts the service only if the unit or the token's addresses
/// have changed, or if an earlier run was interrupted before its restart.
struct FollowerInstaller {
  private let target: ChannelReference
  private let installed: InstalledService
  private let resets: Bool

  private var service: DeploymentService { installed.service }
  private var destination: String { service.destination }

  init(of target: ChannelReference, at dest: String, resets: Bool) throws {
    guard SystemTools.hasSystemd else {
      throw ClientFailure(
        .refused,
        "--service needs systemd, which does not run here: leave it out, and let your supervisor run the command"
      )
    }
    self.target = target
    self.resets = resets
    installed = try InstalledService(at: dest, for: "--service")
  }

  /// The flags that the service gets: the saved ones and the given ones. Neither has those for the connection.
  /// - Parameter fault: says why `deploy` would refuse these flags. An administrator or a newer release may have saved some.
  func options(given: [String], fault: ([String]) -> String?) throws(ClientFailure) -> [String] {
    func refusal(_ reason: String) -> ClientFailure {
      ClientFailure(
        .refused,
        "cannot keep the flags in \(installed.unitPath): \(printable(reason.utf8)); nothing was changed. "
          + "Add --reset, and give all flags that the service needs")
    }
    guard let unit = installed.unit, !resets else { return given }
    let saved: ServiceCommand
    let kept: [ServiceCommand.Flag]
    do throws(UnitFile.Fault) {
      saved = try ServiceCommand(of: unit)
      kept = try saved.options(keptBeside: given)
    } catch {
      throw refusal("its ExecStart \(error.rawValue)")
    }
    guard !kept.isEmpty else { return given }
    guard saved.target.keyspace == target.keyspace else {
      let flags = kept.map(\.description).joined(separator: " ")
      throw refusal("\(flags) was meant for \(saved.target.keyspace), not for \(target.keyspace)")
    }
    let words = kept.flatMap(\.words) + given
    if let reason = fault(words) { throw refusal(reason) }
    return words
  }

  /// The repository that the installed service reads; `nil` if it has none.
  var savedRepository: RepositorySettings? {
    guard let unit = installed.unit, let command = try? ServiceCommand(of: unit),
      let address = command.value(of: "--repo") ?? command.value(of: "--from")
    else { return nil }
    return RepositorySettings(
      address: address, trust: command.value(of: "--trust"), encryptKey: command.value(of: "--encrypt-key"),
      headerFile: command.value(of: "--header-file"), isExact: command.value(of: "--from") != nil)
  }

  /// - Parameter options: the flags of the follower, without those of its connection.
  /// - Parameter files: those that the flags name.
  func install(
    with options: [String], reading files: [String], on given: Connection,
    open: (ChannelRepository) throws -> RepositoryPull
  ) async throws {
    SystemTools.useStandardUmask()
    let owner = try owner()
    let entries = owner == nil ? [] : try CredentialFile.names(in: destination)
    let account = DeploymentService.account(owner: owner?.name, entries: entries)
    if case .blocked(let entry) = account {
      throw ClientFailure(
        .refused,
        "\(destination) belongs to \(owner?.name ?? "root") and holds \(printable(entry.utf8)), so a new user cannot take it over: "
          + "choose an empty directory, or `chown` it to the user who should run the service")
    }
    let connection = try await given.withDefaultToken(servicePath: service.tokenPath)
    let token = connection.token
    var isReachable = true
    var repository: RepositoryService?
    if let source = connection.repository {
      repository = try await RepositoryService(try open(source), in: source)
    } else if let token {
      isReachable = try await token.confirm(at: connection.addresses, for: target.keyspace)
    } else {
      do {
        _ = try await connection.withClient {
          try await $0.versions(of: target.keyspace).position(of: target.channel)
        }
      } catch {
        throw connection.exit(after: error, in: target.keyspace)
      }
    }

    let user: SystemUser
    if case .owner = account, let owner {
      user = owner
    } else {
      user = try await SystemUser.ensure(service.ownUser, home: "/var/lib/\(service.directoryName)")
    }
    for path in files { try await require(user, toRead: path) }
    let arguments =
      ["deploy"] + options + (try await flags(of: connection, repository, for: user)) + [
        "--", "\(target)", destination,
      ]
    let unit = SystemdUnit.deployment(
      service, user: user.name, program: try await user.program(), arguments: arguments)
    try checkSettings(replacedBy: UnitFile(Array(unit.utf8)))
    try await prepareDestination(for: user, from: owner)
    let report = try await save(Array(unit.utf8), token, for: user)
    let start = ContinuousClock.now
    try await SystemTools.activate(service.unit, restarting: report.restarts)
    try InstalledService.delete(service.restartMarker)
    await show(
      report, restart: report.restarts ? start : nil, isReachable: isReachable, on: connection, repository)
  }

  /// Refuses to drop what an administrator has added to the unit.
  private func checkSettings(replacedBy unit: UnitFile) throws {
    let dropped = try ServiceChange(from: installed.unit, to: unit).droppedSettings
    guard !resets, !dropped.isEmpty else { return }
    throw ClientFailure(
      .refused,
      "\(installed.unitPath) would lose \(dropped.map { "\($0)" }.joined(separator: ", ")); nothing was changed. "
        + "Move your own settings from that file to `systemctl edit \(service.unit)`, "
        + "or add --reset, which drops them and the saved flags")
  }

  private func save(_ unit: [UInt8], _ token: LoadedToken?, for user: SystemUser) async throws
    -> InstallationReport
  {
    let formerToken = try? LoadedToken(file: service.tokenPath)
    let changesUnit = installed.unitBytes != unit
    // A running follower takes a new token from the file, but keeps its addresses.
    let changesAddresses = token != nil && formerToken?.value.servers != token?.value.servers
    let wasInterrupted = PathText.exists(service.restartMarker)
    let report = InstallationReport(
      installed: installed, change: try ServiceChange(from: installed.unit, to: UnitFile(unit)),
      user: user.name,
      tokenName: try token?.validCertificate().name,
      changesToken: token != nil && formerToken?.value.text != token?.value.text, changesUnit: changesUnit,
      restarts: changesUnit || changesAddresses || wasInterrupted, overrides: try installed.overrides())
    if report.restarts { try CredentialFile.replace(service.restartMarker, [], access: .init(mode: 0o644)) }
    try token?.save(to: service.tokenPath, owner: user)
    if token != nil { try await require(user, toRead: service.tokenPath) }
    try CredentialFile.replace(installed.unitPath, unit, access: .init(mode: 0o644))
    return report
  }

  /// - Returns: `nil` if DEST does not exist.
  private func owner() throws(ClientFailure) -> SystemUser? {
    guard PathText.exists(destination) else { return nil }
    guard let user = SystemUser(ownerOf: destination) else {
      throw ClientFailure(
        .refused,
        "\(destination) belongs to an unknown user: `chown` it to the user who should run the service"
      )
    }
    return user
  }

  private func prepareDestination(for user: SystemUser, from owner: SystemUser?) async throws {
    try CredentialFile.createParents(of: destination + "/")
    guard await user.canRun(["test", "-d", destination]) else {
      throw ClientFailure(
        .refused,
        "the user \(user.name) cannot reach \(destination): choose a directory such as /srv/\(target.keyspace)"
      )
    }
    if owner?.id != user.id {
      // Files that an application has written to DEST/shared keep their owner.
      try await SystemTools.run(["chown", "-hR", "--from=+\(owner?.id ?? 0)", "+\(user.id)", destination])
    }
  }

  /// Spells out the connection, because the service has neither this command's variables nor its remotes.
  private func flags(of connection: Connection, _ repository: RepositoryService?, for user: SystemUser)
    async throws -> [String]
  {
    var list = ArgumentList()
    if let repository {
      for path in repository.paths { try await require(user, toRead: path) }
      for flag in repository.settings.flags { list.add(flag.name, flag.value) }
      return list.words
    }
    let addresses = connection.addresses
    let files = connection.files
    if !connection.usesFallbacks {
      list.add("--server", addresses.map(\.description).joined(separator: ","))
    }
    list.add("--zone", connection.zone)
    list.add("--insecure", if: connection.allowsCleartext)
    guard files?.token == nil else { return list.words + ["--token-file", service.tokenPath] }
    list.add("--tls", files?.mode.rawValue)
    for case (let option, let path?) in [
      ("--tls-cert", files?.certificate), ("--tls-key", files?.key), ("--tls-ca", files?.ca),
    ] {
      try await require(user, toRead: PathIdentity.absolute(path))
      list.add(option, PathIdentity.absolute(path))
    }
    return list.words
  }

  private func require(_ user: SystemUser, toRead path: String) async throws {
    guard await user.canRun(["test", "-r", path]) else {
      throw ClientFailure(
        .refused, "the user \(user.name) cannot read \(path): allow that, and run this command again")
    }
  }

  private func show(
    _ report: InstallationReport, restart: ContinuousClock.Instant?, isReachable: Bool,
    on connection: Connection, _ repository: RepositoryService?
  ) async {
    if !connection.json { Output.print(report.summary) }
    for path in report.overrides {
      Output.complain(
        "warning: \(printable(path.utf8)) sets ExecStart, so the channel and the flags in the unit have no effect"
      )
    }
    let round: FirstRound
    if !report.overrides.isEmpty {
      round = .unknown(reason: "a drop-in replaces its command")
    } else if let repository {
      round = await repository.firstRound(of: report.change.command)
    } else if !report.change.command.followsChannel {
      round = .unknown(reason: "it may follow no channel")
    } else if isReachable {
      let wait = FirstRoundWait(for: report.change.command, token: report.tokenName, restart: restart)
      round = await wait.result(from: connection)
    } else {
      round = .unknown(reason: "no server answers")
    }
    if connection.json {
      Output.print(report.json(with: round).text)
    } else if case .failed = round {
      Output.complain("warning: \(round.message)")
    } else {
      Output.print(round.message)
    }
  }
}
