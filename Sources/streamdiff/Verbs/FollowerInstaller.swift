import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Installs the unit, the user and the token of `deploy --service`. Each step can be repeated.
struct FollowerInstaller {
  private let target: ChannelReference
  private let server: ServerOptions
  private let service: DeploymentService

  private var destination: String { service.destination }
  private var unitPath: String { "\(SystemTools.unitDirectory)/\(service.unit)" }

  init(of target: ChannelReference, at dest: String, server: ServerOptions) throws(ClientFailure) {
    guard SystemTools.hasSystemd else {
      throw ClientFailure(
        .refused,
        "--service needs systemd, which does not run here: leave it out, and let your supervisor run the command"
      )
    }
    guard geteuid() == 0 else {
      throw ClientFailure(.refused, "--service needs root: run the command with sudo")
    }
    self.target = target
    self.server = server
    service = DeploymentService(destination: PathIdentity.canonical(dest))
    guard printable(PathText.bytes(destination)) == destination else {
      throw ClientFailure(.refused, "--service needs a DEST whose path is printable UTF-8")
    }
  }

  /// - Parameter options: the flags of the follower, without those of its connection.
  func install(with options: [String], runsCommands: Bool) async throws {
    SystemTools.useStandardUmask()
    let formerUnit = try CredentialFile.readIfPresent(unitPath)
    guard formerUnit?.starts(with: SystemdUnit.deploymentHeader.utf8) != false else {
      throw ClientFailure(
        .refused, "\(unitPath) was not written by this command, and is never overwritten: remove it first")
    }
    let owner = try owner()
    let entries = owner == nil ? [] : try CredentialFile.names(in: destination)
    let account = DeploymentService.account(owner: owner?.name, entries: entries)
    if case .blocked(let entry) = account {
      throw ClientFailure(
        .refused,
        "\(destination) belongs to \(owner?.name ?? "root") and holds \(printable(entry.utf8)), so a new user cannot take it over: "
          + "choose an empty directory, or `chown` it to the user who should run the service")
    }
    try await DefaultToken.select(for: server, servicePath: service.tokenPath)
    let token = Remotes.selected?.token
    if let token {
      try await token.confirm(at: server.addresses(), for: target.keyspace)
    } else {
      _ = try await server.withClient {
        try await $0.versions(of: target.keyspace).position(of: target.channel)
      }
    }

    let user: SystemUser
    if case .owner = account, let owner {
      user = owner
    } else {
      user = try await SystemUser.ensure(service.ownUser, home: "/var/lib/\(service.directoryName)")
    }
    let arguments =
      ["deploy"] + options + (try await connection(for: user)) + ["--", "\(target)", destination]
    let unit = SystemdUnit.deployment(
      service, user: user.name, program: try await user.program(), arguments: arguments)
    try await prepareDestination(for: user, from: owner)
    // A running follower takes a new token from the file, but keeps its addresses.
    let keepsAddresses = (try? LoadedToken(file: service.tokenPath))?.value.servers == token?.value.servers
    try token?.save(to: service.tokenPath, owner: user)
    if token != nil { try await require(user, toRead: service.tokenPath) }
    try CredentialFile.replace(unitPath, Array(unit.utf8), access: .init(mode: 0o644))
    try await SystemTools.activate(
      service.unit, restarting: formerUnit != Array(unit.utf8) || !keepsAddresses)
    report(unit, user: user, tokenName: try token?.validCertificate().name, runsCommands: runsCommands)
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
        "the user \(user.name) cannot reach \(destination): choose a DEST such as /srv/\(target.keyspace)")
    }
    if owner?.id != user.id {
      // Files that an application has written to DEST/shared keep their owner.
      try await SystemTools.run(["chown", "-hR", "--from=+\(owner?.id ?? 0)", "+\(user.id)", destination])
    }
  }

  /// Spells out the connection, because the service has neither this command's variables nor its remotes.
  private func connection(for user: SystemUser) async throws -> [String] {
    var list = ArgumentList()
    let addresses = try server.addresses()
    let files = try server.security.files(remote: Remotes.selected)
    if addresses != (try files?.token?.addresses()) {
      list.add("--server", addresses.map(\.description).joined(separator: ","))
    }
    list.add("--zone", try server.ownZone())
    list.add("--insecure", if: server.insecure || Remotes.selected?.allowsCleartext(to: addresses) == true)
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

  private func report(_ unit: String, user: SystemUser, tokenName: String?, runsCommands: Bool) {
    if let token = Remotes.selected?.token, token.place == TokenInput.loginPath {
      Output.complain(
        "warning: the service has all rights of your saved token; `streamdiff invite \(target.keyspace)` makes one that only reads"
      )
    }
    guard !server.json else {
      let result = JSON.object([
        ("unit", .string(service.unit)), ("unit_file", .string(unitPath)), ("user", .string(user.name)),
        ("destination", .string(destination)),
        ("token_file", tokenName == nil ? .null : .string(service.tokenPath)),
      ])
      return Output.print(result.text)
    }
    var lines = ["wrote \(unitPath):"] + unit.split(separator: "\n").dropFirst().map { "  \($0)" }
    if let tokenName { lines.append("saved \(tokenName) in \(service.tokenPath)") }
    lines.append(
      "\(destination)/current now follows \(target), also after a reboot, as the user \(user.name)")
    if runsCommands {
      lines.append(
        "--check and --exec run as that user too, so reloading a service needs a rule for sudo or polkit")
    }
    lines.append("Its log: journalctl -fu \(service.unit)")
    Output.print(lines.joined(separator: "\n"))
  }
}
