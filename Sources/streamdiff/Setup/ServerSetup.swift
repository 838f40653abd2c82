import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The option `--setup` of `init`, `invite` and `serve`.
struct SetupOption: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "The directory that `init` fills. Also STREAMDIFF_SETUP. Default: /etc/streamdiff for root, otherwise ~/.config/streamdiff/server.",
      valueName: "dir"), completion: .directory)
  var setup: String?

  private static var variable: String? { getenv("STREAMDIFF_SETUP").map { String(cString: $0) } }

  func validate() throws {
    if (setup ?? Self.variable) == "" { throw ValidationError("--setup or STREAMDIFF_SETUP is empty") }
  }

  /// The directories to search, in order. `init` uses the first.
  var directories: [String] { setup.map { [PathIdentity.canonical($0)] } ?? Self.defaultDirectories }

  static var defaultDirectories: [String] {
    if let variable { return [PathIdentity.canonical(variable)] }
    let own = geteuid() == 0 ? nil : Remotes.directory.map { $0 + "/server" }
    return [own, ServerSetup.systemDirectory].compactMap(\.self)
  }

  /// The directory whose CA issues tokens and certificates.
  func authorityDirectory() throws(ClientFailure) -> String {
    guard let directory = directories.first(where: { PathText.exists($0 + "/ca.key") }) else {
      throw ClientFailure(
        .refused,
        "there is no ca.key in \(directories.joined(separator: " or ")): run this command where `streamdiff init` ran, "
          + "as the same user, or name the CA's directory with --setup" + memberAdvice)
    }
    guard access(directory + "/ca.key", R_OK) == 0 else {
      throw ClientFailure(.refused, "only its owner can use \(directory)/ca.key: run the command with sudo")
    }
    return directory
  }

  private var memberAdvice: String {
    guard directories.contains(where: { PathText.exists("\($0)/\(ServerSetup.memberName)") }) else {
      return ""
    }
    return ". If that host is lost, put your copy of ca.key here. To renew this member's certificate, repeat "
      + "`invite --member` and `init --join`"
  }

  /// The setup that applies to a server. A server with another data directory takes none, unless `--setup` names it.
  func find(forDataDirectory path: String?) throws(TLSError) -> ServerSetup? {
    for directory in directories {
      guard let found = try ServerSetup(in: directory) else { continue }
      guard let path, setup == nil else { return found }
      if found.keepsData(in: path) { return found }
    }
    if let setup {
      throw TLSError("\(setup) has no \(ServerSetup.fileName): run `streamdiff init` with this --setup")
    }
    return nil
  }

  /// Repeats the option in a command that the program suggests.
  func hint(_ words: [String]) -> String {
    shellCommandLine(["streamdiff"] + words + (setup.map { ["--setup", $0] } ?? []))
  }
}

/// The settings of the server that `init` has set up, from `server.conf`. Its TLS files are in the same directory.
struct ServerSetup: Equatable {
  static let systemDirectory = "/etc/streamdiff"
  static let fileName = "server.conf"
  /// Holds a member's node id and its group's addresses.
  static let memberName = "member.conf"
  static let nodeName = "node"

  let directory: String
  /// Where clients and other members reach the server.
  let address: ServerAddress
  let listen: ServerAddress
  let dataDirectory: String

  var path: String { "\(directory)/\(Self.fileName)" }
  var rolesPath: String { TokenIssuer(directory).rolesPath }
  var keyPath: String { "\(directory)/\(Self.nodeName).key" }
  var certificatePath: String { "\(directory)/\(Self.nodeName).crt" }
  var caPath: String { "\(directory)/ca.crt" }
  var caKeyPath: String { CertificateDirectory(directory).authorityKeyPath }
  var memberPath: String { "\(directory)/\(Self.memberName)" }
  var invitationsPath: String { "\(directory)/invitations" }
  var files: [String] { [caKeyPath, caPath, certificatePath, keyPath, rolesPath, memberPath, path] }

  /// A server that waits to be added has no log yet, and an unfinished restore has no format.
  var hasData: Bool { PathText.exists(dataDirectory + "/format") && PathText.exists(dataDirectory + "/wal") }
  var hasMemberData: Bool { PathText.exists(dataDirectory + "/members") }

  func keepsData(in path: String) -> Bool {
    PathIdentity.canonical(path) == PathIdentity.canonical(dataDirectory)
  }

  /// The paths of the records of tokens, relative to a setup directory.
  static func tokenFiles(in directory: String) throws(TLSError) -> [String] {
    guard PathText.exists(directory + "/tokens") else { return [] }
    return try CredentialFile.names(in: directory + "/tokens").filter { !$0.hasPrefix(".") }.map {
      "tokens/" + $0
    }
  }

  /// - Returns: `nil` if the server moves to another address, for which the stored one may not suit.
  func listen(for newAddress: ServerAddress) -> ServerAddress? { newAddress == address ? listen : nil }

  /// Where a command on the same machine reaches the server. Its public name may not resolve there.
  var localAddress: ServerAddress {
    listen.isWildcard ? ServerAddress(host: "127.0.0.1", port: listen.port) : listen
  }

  /// The TLS files, as defaults that flags override.
  var credentials: Remote {
    var remote = Remote(name: directory)
    remote.ca = caPath
    remote.certificate = certificatePath
    remote.key = keyPath
    return remote
  }

  func save() throws(TLSError) {
    try CredentialFile.replace(path, Array(text.utf8), access: .init(mode: 0o644))
  }

  var text: String {
    """
    # `streamdiff serve` and `streamdiff invite` read this file.
    # Where clients and other members reach this server. New tokens hold this address.
    address = \(address)
    listen = \(listen)
    data-dir = "\(dataDirectory)"

    """
  }
}

extension ServerSetup {
  /// - Returns: `nil` if `init` has not filled the directory.
  init?(in directory: String) throws(TLSError) {
    let path = "\(directory)/\(Self.fileName)"
    guard PathText.exists(path) else { return nil }
    let values = try Self.settings(in: path)
    guard values.count == 3, let address = values["address"].flatMap({ ServerAddress($0) }),
      let listen = values["listen"].flatMap({ ServerAddress($0) }), let data = values["data-dir"],
      data.hasPrefix("/")
    else {
      throw TLSError("\(path) must set exactly address = HOST:PORT, listen = HOST:PORT and data-dir = /PATH")
    }
    self.init(directory: directory, address: address, listen: listen, dataDirectory: data)
  }

  /// - Parameter others: the addresses of the other members.
  func saveMembership(of node: NodeID, with others: [String]) throws(TLSError) {
    let text = """
      # With an empty data directory, `streamdiff serve` waits to be added to the group as this member.
      node-id = \(node.rawValue)
      # `streamdiff init --restore` asks these members whether the group still serves.
      others = "\(others.joined(separator: ","))"

      """
    try CredentialFile.replace(
      memberPath, Array(text.utf8), access: .init(of: memberPath) ?? .init(mode: 0o644))
  }

  /// The node as which the server waits to be added, if it has no data.
  /// - Returns: `nil` unless the server has been in a group, or has invited a member.
  func memberNode() throws(TLSError) -> NodeID? {
    guard PathText.exists(memberPath) else { return hasInvited ? NodeID(1) : nil }
    guard let number = try Self.settings(in: memberPath)["node-id"].flatMap({ UInt64($0) }), number > 0 else {
      throw TLSError("\(memberPath) must set node-id = N")
    }
    return NodeID(number)
  }

  /// Invitations may be the only record that the group has grown. The server's user may be unable to list them.
  private var hasInvited: Bool {
    guard let invited = try? Self.invitations(in: directory) else { return PathText.exists(invitationsPath) }
    return !invited.isEmpty
  }

  /// The addresses of the other members that this setup has heard of. Some may have left, or never have joined.
  var otherMembers: [ServerAddress] {
    let listed = (try? Self.settings(in: memberPath)["others"])?.split(separator: ",").map(String.init)
    let invited = (try? Self.invitations(in: directory))?.map(\.address)
    var seen: Set<ServerAddress> = [address]
    let addresses = (listed ?? []) + (invited ?? [])
    return addresses.compactMap { ServerAddress($0) }.filter { seen.insert($0).inserted }
  }

  /// Reads the files `invitations/ID` of a setup directory.
  static func invitations(in directory: String) throws(TLSError) -> [PeerAddress] {
    let folder = "\(directory)/invitations"
    guard PathText.exists(folder) else { return [] }
    var invited: [PeerAddress] = []
    for name in try CredentialFile.names(in: folder) {
      guard let number = UInt64(name), number > 0 else { continue }
      let line = try CredentialFile.read("\(folder)/\(name)").prefix { $0 != UInt8(ascii: "\n") }
      invited.append(PeerAddress(node: NodeID(number), address: String(decoding: line, as: UTF8.self)))
    }
    return invited
  }

  /// An empty file that tells an interrupted invitation from the renewal of a standby.
  static func promotionMark(of node: NodeID, in directory: String) -> String {
    "\(directory)/invitations/\(node.rawValue).promote"
  }

  /// Makes this the setup of a single server.
  func forgetGroup() throws(TLSError) {
    for invitation in try Self.invitations(in: directory) {
      unlink("\(invitationsPath)/\(invitation.node.rawValue)")
      unlink(Self.promotionMark(of: invitation.node, in: directory))
    }
    rmdir(invitationsPath)
    unlink(memberPath)
  }

  private static func settings(in path: String) throws(TLSError) -> [String: String] {
    let bytes = try CredentialFile.read(path)
    var values: [String: String] = [:]
    do {
      for line in try ConfigurationText.lines(of: bytes) {
        if case .setting(let name, let value) = try SettingsLine(line, section: "SECTION") {
          values[name] = value
        }
      }
    } catch {
      throw TLSError("\(path): \(error)")
    }
    return values
  }
}
