import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// `invite --member`: prints the line for `init --join`, waits for that host, and then adds it. It promotes the
/// member unless that is to be a learner, or is one already.
///
/// Each step can be repeated, so a second run continues an interrupted one.
///
/// The line holds the member's own certificate and key, so it stays valid until it is revoked. `invite` adds the member
/// with an operator's certificate that exists only in its memory. It waits up to an hour for each of the member's
/// start, addition and promotion.
struct MemberInvitation {
  /// The limit for the new member's start, and again for its addition and for its promotion.
  private static let timeout = Duration.seconds(3600)
  private static let pollInterval = Duration.milliseconds(500)

  /// `HOST[:PORT]`, and further names for the certificate after commas.
  let host: String
  let isLearner: Bool
  let directory: String
  /// The addresses of `--server`, if it is given.
  let servers: [ServerAddress]?
  let location: SetupOption
  let json: Bool

  func run() async throws {
    let names = try ServerAddress.certifiable(host.split(separator: ",", omittingEmptySubsequences: false))
    let address = names[0]
    let setup = try ServerSetup(in: directory)
    var named = servers
    if named == nil, let member = await otherMember(of: setup) { named = [member] }
    guard let asked = named ?? setup.map({ [$0.localAddress] }) else {
      throw ValidationError("`init` has not set up \(directory), so name the servers with --server")
    }
    let members = try await currentMembers(at: asked)
    var group = members.map { PeerAddress(node: NodeID($0.nodeID), address: $0.address) }
    // A single server reports the address on which it listens.
    if group.count == 1, let reached = named?.first ?? setup?.address {
      group = [PeerAddress(node: group[0].node, address: "\(reached)")]
    }
    let node = try reserveNode(at: address, in: group, by: setup)
    let others = group.filter { $0.node != node }.map(\.address)
    let credentials = try MemberCredentials(
      for: node, hosts: ServerInstaller.certifiedHosts(names.map(\.host) + ["127.0.0.1"]),
      servers: others + ["\(address)"], lifetime: ServerInstaller.lifetime,
      signedBy: CertificateDirectory(directory, startsIn1970: true))
    try TokenIssuer(directory).recordKeys(of: [credentials.certificate])
    await TokenReplication.shareKeys(of: TokenIssuer(directory), with: asked)
    show(credentials, for: address)

    let name = "member \(node.rawValue) (\(address))"
    let present = members.first { $0.nodeID == node.rawValue && !$0.isUnreachable }
    let staysLearner = try staysLearner(node, in: members)
    if present?.role == "voter" || staysLearner && present?.state == PeerStatus.Condition.follower.rawValue {
      Output.note("\(name) is a member already, so the line renews its certificate\n")
      if isLearner, present?.role == "voter" { warnOfVote(of: node) }
      return
    }
    Output.note("waiting for \(name); if you interrupt this command, run it again to continue\n")
    let known = asked + others.compactMap { ServerAddress($0) }.filter { !asked.contains($0) }
    try await repeatUntilDone { try await checkStarted(address) }
    let isListed = group.contains { $0.node == node }
    do {
      try await add(PeerAddress(node: node, address: "\(address)"), through: known)
    } catch let failure as ClientFailure where failure.kind == .refused && isListed {
      throw Exit.because(
        of: failure,
        adding:
          "; if it has lost its data, run `streamdiff member remove \(node.rawValue)`, and this command again"
      )
    }
    if let invited = TokenName(key: credentials.name.description) {
      // Backups carry these addresses, so that `init --restore` on a new host finds a group that still serves.
      let (key, value) = TokenAddresses.entry(for: invited, naming: others + ["\(address)"])
      _ = try? await asOperator(at: known) { try await $0.put(key, value, in: .reserved) }
    }
    if let setup {
      try noteMembership(of: setup, in: group + [PeerAddress(node: node, address: "\(address)")])
    }
    if staysLearner { return try await awaitStandby(node, called: name, through: known) }
    Output.note("added \(name), which votes once it has the group's data\n")
    try await repeatUntilDone { try await asOperator(at: known) { try await $0.promote([node]) } }
    unlink(ServerSetup.promotionMark(of: node, in: directory))
    reportPromotion(of: name, in: try await asOperator(at: known) { try await $0.members() })
    if others.count == 1 { warnOfOlderTokens(naming: others[0]) }
  }

  private func staysLearner(_ node: NodeID, in members: [ServerStatus.Member]) throws -> Bool {
    let mark = ServerSetup.promotionMark(of: node, in: directory)
    let role = members.first { $0.nodeID == node.rawValue }?.role
    if isLearner || role == "voter" {
      unlink(mark)
    } else if role == nil, !PathText.exists(mark) {
      try CredentialFile.create(mark, [], mode: 0o644)
    } else if role == "learner", !PathText.exists(mark) {
      Output.note(
        "member \(node.rawValue) stays a learner; `streamdiff member promote \(node.rawValue)` lets it vote\n"
      )
      return true
    }
    return isLearner
  }

  /// Returns once a learner has every entry that the leader had at some time after the addition.
  private func awaitStandby(_ node: NodeID, called name: String, through servers: [ServerAddress])
    async throws
  {
    Output.note("added \(name), which is receiving the group's data\n")
    var target: UInt64?
    var votes = false
    try await repeatUntilDone {
      let members = try await asOperator(at: servers) { try await $0.members() }
      target = target ?? members.first { $0.state == "leader" }?.match
      guard let member = members.first(where: { $0.nodeID == node.rawValue }), let target,
        member.state == "leader" || member.state == PeerStatus.Condition.follower.rawValue,
        member.match >= target
      else {
        throw ClientFailure(.unreachable, "\(name) lacks some of the group's data", isTransient: true)
      }
      votes = member.role != "learner"
    }
    if votes { return warnOfVote(of: node) }
    Output.note("\(name) is a learner, and has the group's data\n")
    Output.complain(
      "warning: tokens from before now do not name \(name). Machines learn its address, but a fresh CI runner cannot "
        + "find it after a failover: issue new tokens, or use a host name that you can point at it")
  }

  private func warnOfVote(of node: NodeID) {
    Output.complain(
      "warning: member \(node.rawValue) still votes: `streamdiff member demote \(node.rawValue)` makes it a learner"
    )
  }

  /// A host that has lost only its data still answers with its former key, until it takes the new line.
  private func add(_ member: PeerAddress, through servers: [ServerAddress]) async throws {
    let problem =
      "\(member.address) still uses a revoked key: give the line to `streamdiff init --join` there, and restart its server"
    var hasWarned = false
    try await repeatUntilDone {
      do { try await asOperator(at: servers) { try await $0.add([member]) } } catch let failure
        as ClientFailure
        where failure.detail.contains(Rights.lockedOutText)
      {
        if !exchange(&hasWarned, with: true) { Output.complain(problem) }
        throw ClientFailure(.unreachable, problem, isTransient: true)
      }
    }
  }

  /// Makes the inviting host wait to be added if it loses its data, as a host from `init --join` does.
  private func noteMembership(of setup: ServerSetup, in group: [PeerAddress]) throws {
    let address = "\(setup.address)".lowercased()
    guard let own = group.first(where: { $0.address.lowercased() == address }) else { return }
    try setup.saveMembership(of: own.node, with: group.filter { $0.node != own.node }.map(\.address))
  }

  private func warnOfOlderTokens(naming first: String) {
    Output.complain(
      "warning: tokens from before now do not name the new member. Machines learn its address, but a fresh CI runner "
        + "may fail while \(first) is down: issue new tokens once all members have joined, or use a name that leads to all "
        + "members")
  }

  /// Finds a member to ask in place of a host that has lost its data.
  private func otherMember(of setup: ServerSetup?) async -> ServerAddress? {
    guard let setup, !setup.hasData else { return nil }
    for server in setup.otherMembers {
      let members = try? await currentMembers(at: [server])
      if members?.isEmpty == false { return server }
    }
    return nil
  }

  private func currentMembers(at asked: [ServerAddress]) async throws -> [ServerStatus.Member] {
    do { return try await asOperator(at: asked) { try await $0.members() } } catch {
      let failure = ClientFailure(error)
      guard failure.kind == .unreachable else { throw failure }
      throw ClientFailure(
        .unreachable, "\(failure.detail); start the server, or name the running members with --server")
    }
  }

  /// Records the id in `invitations/ID`, so that two hosts that have not joined yet get different ones.
  private func reserveNode(at address: ServerAddress, in group: [PeerAddress], by setup: ServerSetup?) throws
    -> NodeID
  {
    guard group.contains(where: { $0.address.lowercased() != "\(address)".lowercased() }) else {
      throw ClientFailure(.refused, "\(address) is this server: name the host of the new member")
    }
    if let other = group.first(where: { ServerAddress($0.address)?.isLoopback == true }), !address.isLoopback
    {
      throw ClientFailure(
        .refused,
        "another host cannot reach member \(other.node.rawValue) at \(other.address): give that server a public address first"
      )
    }
    let folder = "\(directory)/invitations"
    try CredentialFile.createParents(of: folder + "/")
    let lock = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    defer { close(lock) }
    guard flock(lock, LOCK_EX) == 0 else { throw ClientFailure(.failed, "cannot lock \(folder)") }
    var invited = try ServerSetup.invitations(in: directory)
    // The first host has no invitation, and keeps its id as the others do.
    if let setup, let own = try setup.memberNode(), !invited.contains(where: { $0.node == own }) {
      invited.append(PeerAddress(node: own, address: "\(setup.address)"))
    }
    let retired = try TokenIssuer(directory).ledger().roles.retiredNodes
    let node = MemberName.node(at: "\(address)", members: group, invited: invited, retired: retired)
    try CredentialFile.replace(
      "\(folder)/\(node.rawValue)", Array("\(address)\n".utf8), access: .init(mode: 0o644))
    return node
  }

  private func show(_ credentials: MemberCredentials, for address: ServerAddress) {
    let line = credentials.token.value.text
    Output.protectSecret()
    if json {
      let fields: [(String, JSON)] = [
        ("token", .string(line)), ("name", .string("\(credentials.name)")),
        ("node_id", .number(credentials.name.node.rawValue)), ("address", .string("\(address)")),
        ("expires", .string(credentials.certificate.expiry)),
      ]
      Output.print(JSON.object(fields).text)
    } else {
      Output.note("This line holds the key of \(credentials.name). Keep it secret:\n\n")
      Output.print(line)
      Output.note("\nRun this on \(address.host), and paste the line:\n  sudo streamdiff init --join\n")
      Output.note("Without root, leave out sudo, and then run `streamdiff serve`.\n\n")
    }
    // Closes a pipe, whose reader may wait for its end before it starts the member.
    dup2(STDERR_FILENO, STDOUT_FILENO)
  }

  private func checkStarted(_ address: ServerAddress) async throws {
    let probe = try AccessProbe(TokenIssuer(directory).probe(role: .node, servers: ["\(address)"]))
    switch await probe.ask(address) {
    case .allowed, .denied: return
    // `init --join` also replaces a certificate that has expired.
    case .failed(let failure): throw ClientFailure(.unreachable, failure.detail, isTransient: true)
    }
  }

  /// The operator's certificate exists only in this process, and is made for each attempt because it is short-lived.
  private func asOperator<Value>(
    at servers: [ServerAddress], _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    let files = try TokenIssuer(directory).probe(role: .operator, servers: servers.map(\.description))
    return try await StreamDiffClient.once(to: servers, files: files).closing(after: body)
  }

  private func repeatUntilDone(_ step: () async throws -> Void) async throws {
    let start = ContinuousClock.now
    var nextNote = Duration.seconds(30)
    while true {
      do { return try await step() } catch let failure as ClientFailure
        where failure.isTransient || failure.kind == .unknown
      {
        let waited = ContinuousClock.now - start
        guard waited < Self.timeout else {
          throw ClientFailure(.unreachable, "\(failure.detail); run this command again to continue")
        }
        if waited >= nextNote {
          Output.complain("still waiting: \(failure.detail)")
          nextNote *= 2
        }
      }
      try await Task.sleep(for: Self.pollInterval)
    }
  }

  private func reportPromotion(of name: String, in members: [ServerStatus.Member]) {
    let voters = members.count { $0.role != "learner" }
    Output.note("\(name) is one of \(voters) voters\n")
    if voters == 2 {
      Output.complain(
        "warning: a group of two stops if either member fails: add a third with `\(location.hint(["invite", "--member", "HOST"]))`"
      )
    }
    for member in members where member.isUnreachable {
      Output.complain(
        "warning: member \(member.nodeID) does not answer: if it is lost, run `streamdiff member remove \(member.nodeID)`"
      )
    }
  }
}
