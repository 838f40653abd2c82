import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// `init --join`: sets up a member from the line of `invite --member`. On a host that has joined, it renews the certificate.
struct MemberJoin {
  let credentials: MemberCredentials
  let installer: ServerInstaller
  /// Whether this host has the member's data already.
  let isRenewal: Bool
  private let group: [ServerAddress]
  private let former: ServerSetup?

  private var setup: ServerSetup { installer.setup }
  private var node: NodeID { credentials.name.node }

  init(_ line: LoadedToken, in directory: String, listen: ServerAddress?, dataDirectory: String?) throws {
    credentials = try MemberCredentials(line)
    var addresses = try line.addresses()
    let address = addresses.removeLast()
    group = addresses
    let former = try ServerSetup(in: directory)
    self.former = former
    installer = ServerInstaller(
      in: directory, address: address, listen: listen ?? former?.listen(for: address),
      dataDirectory: dataDirectory ?? former?.dataDirectory)
    isRenewal = installer.setup.hasData
  }

  func run() async throws {
    SystemTools.useStandardUmask()
    try await checkHost()
    let (members, roles) = try await askGroup()
    try checkData(against: members)
    let user = try await installer.serverUser()
    try await installer.prepareDataDirectory(for: user)
    try writeFiles(roles: roles)
    try await installer.complete(for: user)
  }

  private func checkHost() async throws {
    if PathText.exists(setup.caPath) {
      guard try credentials.isTrusted(byFile: setup.caPath) else {
        throw ClientFailure.unchanged(
          "\(setup.directory) has another CA: move it away, or choose another directory with --setup")
      }
    } else {
      try installer.checkAbsent(setup.files)
    }
    try installer.checkSettings()
    if let former, former.hasData, former.address != setup.address {
      throw ClientFailure.unchanged("the line is for \(setup.address), and this server is \(former.address)")
    }
    // A running server takes a new certificate, but no other settings.
    let keepsNode = try isRenewal || setup.memberNode() == node
    if former != setup || !keepsNode { try await installer.checkStopped() }
  }

  private func askGroup() async throws -> (members: [ServerStatus.Member], roles: [UInt8]) {
    var failures: [ClientFailure] = []
    for server in group {
      do {
        return try await StreamDiffClient.once(to: [server], files: credentials.token.files).closing {
          client in
          (try await client.members(), try await client.rolesFile())
        }
      } catch {
        failures.append(ClientFailure(error))
      }
    }
    throw ClientFailure(
      failures.first { $0.kind != .unreachable }?.kind ?? .unreachable,
      "nothing was changed, because no member has sent its roles (\(failures.map(\.detail).joined(separator: "; "))): "
        + "this host must reach a member of the group")
  }

  /// A member that starts again without its data could vote twice, and other data cannot join.
  private func checkData(against members: [ServerStatus.Member]) throws(ClientFailure) {
    let number = node.rawValue
    let isListed = members.contains { $0.nodeID == number }
    if isListed, !setup.hasMemberData {
      throw .unchanged(
        "member \(number) has joined already, and \(setup.dataDirectory) lacks its data. For a further member, get a new "
          + "line. If the data is lost, run `streamdiff member remove \(number)`, and invite this host again")
    }
    if !isListed, setup.hasData {
      throw .unchanged(
        "\(setup.dataDirectory) has data, and a new member starts empty: stop the server and move the data away, or "
          + "choose another --data-dir")
    }
  }

  /// The CA comes first, because it tells a repeated command that the other files are its own. `server.conf` comes last,
  /// because no server starts without it.
  private func writeFiles(roles: [UInt8]) throws {
    func write(_ path: String, _ bytes: [UInt8], mode: UInt32 = 0o644) throws {
      try CredentialFile.replace(path, bytes, access: .init(of: path) ?? .init(mode: mode))
    }
    let files = try credentials.files()
    try CredentialFile.createParents(of: setup.caPath)
    if !PathText.exists(setup.caPath) { try write(setup.caPath, files.ca) }
    switch try CredentialFile.readIfPresent(setup.rolesPath) {
    case nil: try write(setup.rolesPath, roles)
    case let own? where !isRenewal && own != roles:
      try write(setup.rolesPath + ".former", own)
      try write(setup.rolesPath, roles)
      Output.complain("took the group's roles, and kept the former ones in \(setup.rolesPath).former")
    default: break
    }
    // A damaged certificate is simply replaced.
    let formerHosts = (try? Certificate.all(inFile: setup.certificatePath))?.first?.hosts ?? []
    for host in formerHosts where !credentials.certificate.hosts.contains(host) {
      Output.complain(
        "warning: the new certificate lacks \(host): to keep it, join again with `invite --member \(setup.address),\(host)`"
      )
    }
    try write(setup.keyPath, files.key, mode: 0o600)
    try write(setup.certificatePath, files.certificate)
    try setup.saveMembership(of: node, with: group.map(\.description))
    if former != setup { try setup.save() }
  }
}
