import ArgumentParser
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport

/// The members of the group for which `invite` issues tokens. Each has its own `roles.conf`, so each is asked about a change.
struct MemberSurvey {
  /// A member that does not treat a token as this machine's `roles.conf` does.
  struct Gap {
    let member: String
    let reason: String
    var isUnreachable: Bool = false
  }

  /// A server reloads its roles and its certificate within this time.
  static let reloadTime = Duration.milliseconds(1100)
  /// The further time that a busy member gets.
  private static let reloadTimeout = Duration.seconds(4)
  /// How long the survey waits for the leader's list of members.
  private static let leaderTimeout: Duration = .seconds(4)

  private let issuer: TokenIssuer
  /// The addresses that new tokens hold.
  private(set) var publicAddresses: [String]
  private var members: [(node: NodeID, name: String, address: ServerAddress)] = []
  /// The member that has answered, and then the others; empty if none has.
  private(set) var addresses: [ServerAddress] = []
  /// Why the members are unknown.
  private var failure: ClientFailure?

  /// - Parameter named: the addresses of `--server`, if it is given.
  init(of directory: String, named: [ServerAddress]?) async throws {
    let setup = try ServerSetup(in: directory)
    guard let addresses = named ?? setup.map({ [$0.address] }) else {
      throw ValidationError("`init` has not set up \(directory), so name the servers with --server")
    }
    issuer = TokenIssuer(directory)
    publicAddresses = addresses.map(\.description)
    let asked = Self.contacts(of: setup, named: named)
    let files = try issuer.probe(role: .node, servers: publicAddresses)
    for server in asked where members.isEmpty {
      let client = try StreamDiffClient.forSetup([server], files: files)
      do {
        let (node, listed) = try await client.opened(awaitingAcceptance: true).closing {
          try await Self.membership($0)
        }
        let isOwnData = server == setup?.localAddress && setup?.hasData == true && named == nil
        if listed.isEmpty, asked.count > 1, !isOwnData {
          throw ClientFailure(.unreachable, "\(server) waits to be added to a group")
        }
        list(
          listed, from: node, at: server, isLocal: server == setup?.localAddress, addsAddresses: named == nil)
        self.addresses = [server] + members.map(\.address).filter { $0 != server && $0.port > 0 }
      } catch {
        failure = failure ?? ClientFailure(error)
      }
    }
    // The token must not depend on the one server that is known to be down.
    if members.isEmpty, named == nil, let setup { publicAddresses += setup.otherMembers.map(\.description) }
    // A server that has never run belongs to no group, and reads its roles when it starts.
    if !members.isEmpty || setup?.isUnused == true { failure = nil }
  }

  /// The servers to ask, in this order, until one answers.
  static func contacts(of setup: ServerSetup?, named: [ServerAddress]?) -> [ServerAddress] {
    guard let setup else { return named ?? [] }
    let others = named ?? setup.otherMembers
    return [setup.localAddress] + others.filter { $0 != setup.localAddress }
  }

  /// Returns the id of the client's server, and its group's members.
  ///
  /// A follower learns of a change of members after the command that made it has returned. Its own list therefore counts
  /// only if no leader answers.
  private static func membership(_ client: StreamDiffClient) async throws
    -> (node: UInt64, members: [ServerStatus.Member])
  {
    let status = try await client.status(roots: false)
    let followsLeader = status.leader != 0 && status.leader != status.nodeID
    guard followsLeader, !status.members.isEmpty else { return (status.nodeID, status.members) }
    let current = try? await withDeadline(.now + leaderTimeout) { try await client.members() }
    return (status.nodeID, current ?? status.members)
  }

  private mutating func list(
    _ listed: [ServerStatus.Member], from node: UInt64, at server: ServerAddress, isLocal: Bool,
    addsAddresses: Bool
  ) {
    guard listed.contains(where: { $0.nodeID != node }) else {
      if addsAddresses, !isLocal, !publicAddresses.contains("\(server)") {
        publicAddresses.append("\(server)")
      }
      return members = [(NodeID(node), "the server (\(server))", server)]
    }
    for member in listed {
      let isOwn = isLocal && member.nodeID == node
      // No connection to port 0 succeeds, so a member without a valid address counts as one that cannot be asked.
      let address = ServerAddress(member.address) ?? ServerAddress(host: server.host, port: 0)
      let name = "member \(member.nodeID) (\(printable(member.address.utf8)))"
      members.append((NodeID(member.nodeID), name, isOwn ? server : address))
      if addsAddresses, !isOwn, address.port > 0, !publicAddresses.contains("\(address)") {
        publicAddresses.append("\(address)")
      }
    }
  }

  /// Refuses an address at which the holder of a token could not verify the server, such as that of a new load balancer.
  func checkCertificates(at addresses: [ServerAddress]) async throws {
    let probe = try AccessProbe(issuer.probe(role: .node, servers: publicAddresses))
    for address in addresses {
      guard case .failed(let failure) = await probe.ask(address), failure.kind == .refused else { continue }
      throw ClientFailure(
        .refused,
        "\(failure.detail); `streamdiff init --renew \(address)` adds that host to the server's certificate")
    }
  }

  /// The certificate with which each member serves; `nil` for one that does not answer.
  func certificates() async throws -> [(node: NodeID, certificate: Certificate?)] {
    let probe = try AccessProbe(issuer.probe(role: .node, servers: publicAddresses))
    let requests = members.map { member in Task { await probe.certificate(of: member.address) } }
    var found: [(node: NodeID, certificate: Certificate?)] = []
    for (member, request) in zip(members, requests) { found.append((member.node, await request.value)) }
    return found
  }

  /// Refuses the revocation of keys that a member may need, because it would cut that member off for good.
  func checkUnused(_ keys: [TokenName]) async throws {
    guard !members.isEmpty else {
      throw ClientFailure(
        .unreachable,
        "nothing was revoked, because no member says which keys are in use: start the server, or name the running "
          + "members with --server")
    }
    for (node, certificate) in try await certificates() {
      let holder = KeyHolder(node: node, key: certificate?.name)
      guard let needed = keys.first(where: holder.needs) else { continue }
      let removal = "`streamdiff member remove \(node.rawValue)`"
      let reason =
        if let key = holder.key {
          "is a member and uses the key \(key): run \(removal), or renew its certificate and revoke that key by its name"
        } else {
          "is a member that does not answer, and may use \(needed): start it, or run \(removal)"
        }
      throw ClientFailure(.refused, "nothing was revoked, because member \(node.rawValue) \(reason)")
    }
  }

  /// Waits until each member admits the token, or refuses it, as this machine's `roles.conf` says.
  func gaps(for name: TokenName, with rights: Rights) async throws -> [Gap] {
    if let failure { return [Gap(member: "the server", reason: "cannot be asked: \(failure.detail)")] }
    let isAllowed = rights.allows(Permission(.reader, in: .anyKeyspace))
    let probe = try AccessProbe(issuer.probe(as: name, servers: publicAddresses))
    // The server would log an earlier call as denied.
    if isAllowed, !members.isEmpty { try await Task.sleep(for: Self.reloadTime) }
    let deadline = ContinuousClock.now + Self.reloadTimeout
    let waits = members.map { member in
      Task { await probe.wait(for: member.address, isAllowed: isAllowed, until: deadline) }
    }
    let subject = name.node == nil ? "the token" : "the key \(name)"
    var gaps: [Gap] = []
    for (member, wait) in zip(members, waits) {
      switch await wait.value {
      case nil: break
      case .allowed: gaps.append(Gap(member: member.name, reason: "still accepts \(subject)"))
      case .denied: gaps.append(Gap(member: member.name, reason: "does not accept \(subject) yet"))
      case .failed(let failure):
        gaps.append(
          Gap(member: member.name, reason: "cannot be asked: \(failure.detail)", isUnreachable: true))
      }
    }
    return gaps
  }

  /// Names the members that lack a change.
  /// - Parameters:
  ///   - unreplicated: why the group has not stored the change.
  ///   - check: the command that replicates it, and asks the members again.
  /// - Throws: an exit code, unless there are none.
  func report(_ gaps: [Gap], unreplicated: ClientFailure?, check: String) throws(ExitCode) {
    if let unreplicated {
      Output.complain(
        "warning: the change is not replicated, so backups lack it until you run `\(check)`: \(unreplicated.detail)"
      )
    }
    guard !gaps.isEmpty else { return }
    for gap in gaps { Output.complain("\(gap.member) \(gap.reason)") }
    let remedy =
      if failure != nil {
        "the server reads it when it starts. To reach other members of a group, name them with --server"
      } else if unreplicated == nil, gaps.allSatisfy(\.isUnreachable) {
        "all members that answer obey it, and the others get it from the group when they return"
      } else {
        "copy it to each of these members"
      }
    Output.complain("the change is in \(issuer.rolesPath); \(remedy). Then run `\(check)`")
    throw failure == nil ? Exit.partial : Exit.unreachable
  }
}

extension ServerSetup {
  /// Whether the directory knows all tokens, because its server has neither run nor been part of a group.
  var isUnused: Bool {
    guard !PathText.exists(memberPath), !PathText.exists(invitationsPath) else { return false }
    return (try? DataDirectory.use(of: dataDirectory)) == .reserved
  }
}
