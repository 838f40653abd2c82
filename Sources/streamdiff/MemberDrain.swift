import ArgumentParser
import StreamDiffCore
import StreamDiffService

extension Member {
  struct Drain: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "drain",
      abstract: "Move leadership and reads out of the zone that --zone names.",
      discussion: """
        Returns when the leader is outside the zone. Its members still vote and replicate, and running pulls finish. The \
        zone stays drained across restarts, until `member undrain`.

        Example:
          streamdiff member drain --zone eu-1a
        """)

    @OptionGroup var server: ServerOptions

    func validate() throws { _ = try server.requiredZone() }

    func run(on connection: Connection) async throws {
      try await changeMembers(on: connection) { client in
        try await client.drain(server.requiredZone())
        try await Member.waitForFirstContacts(of: client)
        let voters = try await client.members().filter { $0.role != "learner" }
        let rest = voters.count { !$0.weight.isDrained && !$0.weight.isUnreachable }
        if 2 * rest <= voters.count {
          Output.complain(
            "only \(rest) of \(voters.count) voters are reachable outside the drained zones: stopping all drained "
              + "members would lose the quorum")
        }
      }
    }
  }

  struct Undrain: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "undrain",
      abstract: "Let the zone that --zone names serve reads and lead again.",
      discussion: "Leadership stays where it is; `transfer-leader` moves it back.")

    @OptionGroup var server: ServerOptions

    func validate() throws { _ = try server.requiredZone() }

    func run(on connection: Connection) async throws {
      try await changeMembers(on: connection) { client in
        try await client.undrain(server.requiredZone())
      }
    }
  }
}

extension ServerOptions {
  /// The flag alone: STREAMDIFF_ZONE says where the client is, and must not choose what to drain.
  fileprivate func requiredZone() throws -> ZoneName {
    guard let zone else { throw ValidationError("name the zone with --zone; `member list` shows the zones") }
    return zone
  }
}
