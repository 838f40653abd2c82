import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService

/// The start of a server that has a setup and no data. Only `init` allows an empty start, by a file in the data directory,
/// which a missing volume takes with it. The setup may be read-only.
///
/// With `--peers` that names other members, the server forms that group, or waits to be added to it. It waits if it has
/// `--join`, or if its setup or directory shows that it was a member. Without any of these or that file, it listens for
/// 3 s, and waits to be added if a member calls its address. Otherwise it refuses to start, and has written nothing. It
/// always refuses `--force-new-group`.
struct MissingData {
  private let setup: ServerSetup
  private let directory: String
  private let use: DataDirectory.Use
  private let location: SetupOption

  /// - Returns: `nil` if the directory has data.
  init?(in directory: String, of setup: ServerSetup, at location: SetupOption) throws {
    use = try DataDirectory.use(of: directory)
    guard use != .used else { return nil }
    self.setup = setup
    self.directory = directory
    self.location = location
  }

  /// Makes a former member of a group wait to be added.
  /// - Parameter listens: whether the server may use its port to learn of its group.
  /// - Throws: `.refused` for a single server that is not new.
  func prepare(_ server: inout ServerConfiguration, listens: Bool, logger: Logger) async throws {
    if server.replica.lostGroup != nil {
      throw ClientFailure(
        .refused,
        "\(shownDirectory) has no data, so it cannot start a new group: mount its volume, or remove --force-new-group"
      )
    }
    if server.replica.joins { return }
    guard server.replica.peers.count <= 1 else {
      server.replica.joins = use != .reserved
      return
    }
    var member: NodeID? = try setup.memberNode()
    if member == nil, use == .reserved { return }
    if member == nil, use == .waiting { member = NodeID(1) }
    if member == nil, listens { member = try await server.awaitCallOfGroup(logger: logger) }
    guard let member else { throw refusal }
    server.replica.nodeID = server.replica.nodeID ?? member
    server.replica.peers = []
    server.replica.joins = true
    let notice =
      "\(shownDirectory) has no data, so this server waits to be added to its group. If a volume is missing, mount it and "
      + "restart. If no other member is left, stop the server, and \(waysOut)"
    logger.notice("\(notice)")
  }

  private var shownDirectory: String { printable(directory.utf8) }

  private var refusal: ClientFailure {
    ClientFailure(
      .refused,
      "\(shownDirectory) has no data, and this server is not new: mount its volume. If the data is lost, \(waysOut). "
        + "If the server was a member of a group, start it with --join and its --node-id")
  }

  private var waysOut: String {
    "run `\(command(["--restore", "BACKUP"]))`, or start empty on purpose with `\(command(["--empty"]))`"
  }

  private func command(_ words: [String]) -> String {
    let data: [String] =
      setup.keepsData(in: directory) ? [] : ["--data-dir", PathIdentity.canonical(directory)]
    let sudo = setup.directory == ServerSetup.systemDirectory ? "sudo " : ""
    return sudo + location.hint(["init"] + words + data)
  }
}

extension ServerSetup {
  /// Keeps `member.conf` current until the task is cancelled, however the group has grown. A server that may not write its
  /// setup has only its group's calls to tell it that it was a member.
  func recordMembership(of server: StreamDiffServer, logger: Logger) async throws {
    var recorded: [String] = []
    while true {
      if let (own, addresses) = server.otherMembers, addresses != recorded {
        recorded = addresses
        do { try await FileThreads.run { () throws in try addMembership(of: own, with: addresses) } } catch {
          logger.debug("the setup does not record this server's group: \(error)")
        }
      }
      try await Task.sleep(for: .milliseconds(500))
    }
  }

  private func addMembership(of node: NodeID, with others: [String]) throws {
    let isKnown: Bool = Set(otherMembers.map(\.description)).isSuperset(of: others)
    if isKnown, PathText.exists(memberPath), try memberNode() == node { return }
    try saveMembership(of: node, with: others)
  }
}
