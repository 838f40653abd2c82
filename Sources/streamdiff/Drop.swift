import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Drop: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "drop",
    abstract: "Remove a keyspace with all its entries and versions.",
    discussion: """
      Example:
        streamdiff drop old-builds --yes

      Shows the size of the keyspace and the machines that follow it, and asks before it removes anything. Running \
      pushes to the keyspace end. Works below the disk floor, and every member reclaims the disk space by itself.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @Argument(help: "The keyspace to remove.", transform: Self.keyspace(named:)) var keyspace: KeyspaceName
  @OptionGroup var consent: RemovalConsent

  func run(on connection: Connection) async throws {
    do {
      try await connection.withClient { client in
        let plan = try await client.planDrop(of: keyspace)
        // Fails for a keyspace without versions, and for a damaged one, which can be dropped too.
        let log = try? await client.versions(of: keyspace).log()
        let status = try? await client.status().keyspaces.first { $0.name == keyspace.description }
        let description = describe(plan, log, status)
        if keyspace == .reserved {
          Output.complain(
            "warning: without this keyspace, members may refuse tokens until you run `streamdiff invite --check`"
          )
        }
        let selection = ChannelSelection(keyspace: keyspace, channel: nil)
        let followers = await RemovalConsent.followers(of: selection, in: client.rollout(of: keyspace))
        try consent.require(to: "drop \(description)", consequence: followers)
        let index = try await client.drop(plan)
        guard server.json else { return Output.print("dropped \(description)") }
        Output.print(
          JSON.object([
            ("keyspace", .string(plan.keyspace.description)), ("id", .number(Int(plan.id))),
            ("entries", .optional(plan.entries)),
            ("bytes", .optional(plan.bytes)), ("index", .number(index.rawValue)),
            ("versions", .optional(log?.versions.count)),
          ]).text)
      }
    } catch {
      throw Exit.because(of: error, on: connection, json: server.json)
    }
  }

  /// An empty argument, as from an unset shell variable, must not stand for the default keyspace.
  private static func keyspace(named text: String) throws -> KeyspaceName {
    guard !text.isEmpty, let name = KeyspaceName(text) else {
      throw ValidationError("a keyspace name is 1 to 128 of A-Z a-z 0-9 . _ -")
    }
    return name
  }

  private func describe(_ plan: DropPlan, _ log: VersionLog?, _ status: ServerStatus.Keyspace?) -> String {
    var history = ""
    if let count = log?.versions.count, count > 0 {
      history = " and its history of \(count) version\(count == 1 ? "" : "s")"
    }
    if log?.draft != nil { history += " and an unpublished draft" }
    guard let entries = plan.entries, let bytes = plan.bytes else {
      return "keyspace \(plan.keyspace) (damaged, size unknown)" + history
    }
    // The status may come from a member that lags.
    let isCurrent = status?.entries == entries && status?.bytes == bytes
    let count = EntryCount(status?.kind, entries: entries, files: isCurrent ? status?.files : nil)
    return
      "keyspace \(plan.keyspace) (\(count), \(readable(bytes: bytes)))"
      + history
  }
}
