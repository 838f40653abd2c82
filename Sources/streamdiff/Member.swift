import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Member: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "member",
    abstract: "List, add, promote, demote, remove and drain the members of a group.",
    discussion: """
      Example:
        streamdiff serve --data-dir ./b --listen 127.0.0.1:7402 --node-id 2 --join
        streamdiff serve --data-dir ./c --listen 127.0.0.1:7403 --node-id 3 --join
        streamdiff member add 2=127.0.0.1:7402 3=127.0.0.1:7403 --promote

      The example grows one server to three members. A new member first receives the group's data and does not vote. \
      It is promoted once it keeps up. A server that was always alone becomes a group when the first member is added.

      \(Exit.table)
      """,
    subcommands: [
      List.self, Add.self, Promote.self, Demote.self, Remove.self, Drain.self, Undrain.self, Announce.self,
    ],
    defaultSubcommand: List.self)

  struct List: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "list",
      abstract: "Show the members, as their leader sees them.")

    @OptionGroup var server: ServerOptions

    func run(on connection: Connection) async throws {
      do {
        try await connection.withClient { client in try await Member.show(client, json: server.json) }
      } catch {
        throw Exit.because(of: error, on: connection)
      }
    }
  }

  struct Add: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "add",
      abstract: "Add servers that were started with --join.",
      discussion: """
        They receive the group's data, and do not vote before they are promoted. A member that has moved gets its new address.
        """)

    @OptionGroup var server: ServerOptions
    @Argument(
      help: ArgumentHelp(
        "Each member's number, and its address for clients and other members.", valueName: "n=host:port")
    )
    var members: [String]
    @Flag(help: "Promote them as soon as they keep up.")
    var promote = false
    @OptionGroup var patience: Patience

    func validate() throws {
      let new = try PeerAddress.list(members, option: "member add")
      guard Set(new.map(\.node)).count == new.count else {
        throw ValidationError("member add: a number is given twice")
      }
    }

    func run(on connection: Connection) async throws {
      let new = try PeerAddress.list(members, option: "member add")
      try await changeMembers(on: connection) { client in
        try await client.add(new)
        if promote { try await patience.promote(new.map(\.node), with: client, server) }
      }
    }
  }

  struct Promote: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "promote",
      abstract: "Let members vote, as soon as they keep up.",
      discussion:
        "Several members become voters in one step, so a group can grow from one voter straight to three.")

    @OptionGroup var server: ServerOptions
    @OptionGroup var nodes: Nodes
    @OptionGroup var patience: Patience

    func run(on connection: Connection) async throws {
      try await changeMembers(on: connection) { client in
        try await patience.promote(nodes.ids, with: client, server)
      }
    }
  }

  struct Demote: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "demote",
      abstract: "Make voters learners, which keep all data and do not vote.",
      discussion: "A quorum of the remaining voters has to answer. A leader hands over first.")

    @OptionGroup var server: ServerOptions
    @OptionGroup var nodes: Nodes

    func run(on connection: Connection) async throws {
      try await changeMembers(on: connection) { client in
        try nodes.check(among: try await client.members())
        try await client.demote(nodes.ids)
        try await Member.waitForFirstContacts(of: client)
      }
    }
  }

  struct Nodes: ParsableArguments {
    @Argument(help: ArgumentHelp("Numbers of members, as `member list` shows them.", valueName: "n"))
    var nodes: [UInt64]

    var ids: [NodeID] { nodes.map { NodeID($0) } }

    func validate() throws {
      if nodes.contains(0) { throw ValidationError("member 0: numbers begin at 1") }
    }

    func check(among members: [ServerStatus.Member]) throws(ClientFailure) {
      let known = members.map(\.nodeID)
      guard let unknown = nodes.first(where: { !known.contains($0) }) else { return }
      throw ClientFailure(.refused, "this group has no member \(unknown)")
    }
  }

  struct Patience: ParsableArguments {
    @Option(
      parsing: .unconditional,
      help: ArgumentHelp("How long to wait until new members keep up.", valueName: "10m"))
    var wait = TimeSpan(.seconds(600))

    /// Tries again while the group has a quorum, and tells a person at a terminal what it waits for.
    func promote(_ nodes: [NodeID], with client: StreamDiffClient, _ server: ServerOptions) async throws {
      let end = ContinuousClock.now + wait.duration
      var told = ""
      var backoff = Backoff(from: .milliseconds(100), to: .milliseconds(400))
      while true {
        do { return try await client.promote(nodes) } catch {
          let failure: ClientFailure = error
          guard failure.isTransient else { throw failure }
          if let health = try? await client.groupHealth(timeout: .seconds(2)), health.lacksQuorum {
            throw ClientFailure(
              .unreachable,
              "the group has no quorum, so it cannot promote a member: start a majority of the voters. If they are lost "
                + "for good, stop the survivors, and start the one with the newest log with `--force-new-group \(health.group)`"
            )
          }
          guard .now < end else { throw failure }
          if !server.json, Output.isTerminal, told != failure.detail {
            Output.complain("\(failure.detail); waiting")
          }
          told = failure.detail
        }
        try await backoff.wait()
      }
    }
  }

  /// A new leader lists a member as silent until its first answer, even one that it heard a moment before the election.
  /// This waits for those answers, and for at most three seconds.
  static func waitForFirstContacts(of client: StreamDiffClient) async throws {
    let timeout = Duration.seconds(3)
    let deadline = ContinuousClock.now + timeout
    while .now < deadline,
      try await client.members().contains(where: { $0.state == "silent" && $0.contact < timeout })
    {
      try await Task.sleep(for: .milliseconds(50))
    }
  }

  static func show(_ client: StreamDiffClient, json: Bool) async throws {
    let members = try await client.members()
    if json { return Output.print(JSON.object([("members", .array(members.map(\.json)))]).text) }
    let rows = members.map { member in
      [
        "\(member.nodeID)", member.address, member.role, member.state,
        member.knownLag.map { "\($0)" } ?? "unknown", member.weight.zoneText, member.weight.text,
      ]
    }
    let lines = TextTable.lines(
      [["member", "address", "role", "state", "lag", "zone", "weight"]] + rows, right: [0, 4, 6])
    Output.print(lines.joined(separator: "\n"))
  }
}

extension ClientCommand {
  /// Runs `change`, and then shows the members.
  func changeMembers(on connection: Connection, _ change: (StreamDiffClient) async throws -> Void)
    async throws
  {
    do {
      try await connection.withClient { client in
        try await change(client)
        try await Member.show(client, json: server.json)
      }
    } catch {
      throw Exit.because(of: error, on: connection, json: server.json)
    }
  }
}

extension PeerAddress {
  /// Reads words like 1=HOST:PORT.
  /// - Parameter option: what a message calls them.
  static func list(_ words: [some StringProtocol], option: String) throws(ValidationError) -> [PeerAddress] {
    var addresses: [PeerAddress] = []
    for word in words {
      guard let equal = word.firstIndex(of: "="), let node = UInt64(word[..<equal]), node > 0 else {
        throw ValidationError("\(option): \(word) is not N=HOST:PORT")
      }
      let text = word[word.index(after: equal)...]
      guard let address = ServerAddress(text), address.port > 0 else {
        throw ValidationError("\(option): \(ServerAddress.fault(of: String(text)))")
      }
      addresses.append(PeerAddress(node: NodeID(node), address: "\(address)"))
    }
    return addresses
  }
}
