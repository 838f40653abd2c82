import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

extension Member {
  struct Remove: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "remove",
      abstract: "Remove members permanently.",
      discussion: """
        A quorum of the remaining voters has to answer. A removed member's data directory can never rejoin. To bring \
        the server back, start it with an empty one. The group bars the member's key, unless a remaining member \
        presents it too. The command warns of tokens that name no remaining member.
        """)

    private static let listedTokens: Int = 5

    @OptionGroup var server: ServerOptions
    @OptionGroup var nodes: Nodes

    func run(on connection: Connection) async throws {
      try await changeMembers(on: connection) { client in
        let members = try await client.members()
        try nodes.check(among: members)
        let addresses = members.map { PeerAddress(node: NodeID($0.nodeID), address: $0.address) }
        let remaining = addresses.filter { !nodes.ids.contains($0.node) }
        let leaving = addresses.filter { nodes.ids.contains($0.node) }
        let hasTLS = connection.files != nil
        // Damage among the tokens must not prevent a removal.
        let stranded = hasTLS ? try? await client.tokens(strandedBy: leaving, remaining: remaining) : nil
        let keys = try await client.removeReportingKeys(nodes.ids)
        if hasTLS { report(keys, remaining: remaining, hasToken: connection.files?.token != nil) }
        if let stranded, !stranded.isEmpty { warn(of: stranded) }
        if members.contains(where: { $0.state == "leader" && nodes.nodes.contains($0.nodeID) }) {
          try await Member.waitForFirstContacts(of: client)
        }
      }
    }

    /// - Parameter hasToken: whether the group is known to have a CA from `init` or `certs`.
    private func report(
      _ keys: (barred: [NodeID], shared: [NodeID]), remaining: [PeerAddress], hasToken: Bool
    ) {
      // `invite` asks only its own host by default, which may be among the removed ones.
      let servers = remaining.map { printable($0.address.utf8) }.joined(separator: ",")
      let alternative = hasToken ? "" : "deny its certificate in each member's roles.conf, or "
      for node in nodes.nodes where !keys.barred.contains(NodeID(node)) {
        if keys.shared.contains(NodeID(node)) {
          Output.complain("the key of member \(node) stays valid, because a remaining member presents it too")
          continue
        }
        let command = shellCommandLine([
          "streamdiff", "invite", "--revoke", "member-\(node)", "--server", servers,
        ])
        Output.complain(
          "warning: the group cannot bar the key of member \(node) now: \(alternative)run `\(command)` on the host that has ca.key"
        )
      }
    }

    private func warn(of tokens: [TokenName]) {
      var names = tokens.prefix(Self.listedTokens).map(\.description).joined(separator: ", ")
      if tokens.count > Self.listedTokens { names += " and \(tokens.count - Self.listedTokens) more" }
      Output.complain(
        "warning: these tokens name no remaining member: \(names). Clients that have learned the other addresses go on, "
          + "but a new machine or a fresh CI runner fails: issue new tokens, or point their host names at a remaining member"
      )
    }
  }
}
