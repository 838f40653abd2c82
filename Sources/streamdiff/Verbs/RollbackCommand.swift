import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// `version rollback`, followed by a wait for the machines.
struct RollbackCommand: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "rollback",
    abstract: "Go back to the previous version, and wait until the machines run it.",
    discussion: """
      Examples:
        streamdiff rollback site
        streamdiff rollback site:canary --message 'Checkout fails'
        streamdiff rollback site --to v12

      The exit code is 1 if a connected machine fails, falls silent or times out. A second rollback in a row exits with 5, \
      because it would deploy the version that the first one has withdrawn.

      \(Exit.table)
      """)

  @Argument(help: ChannelReference.help, transform: ChannelReference.parse) var target: ChannelReference
  @Option(help: ArgumentHelp("Go to this version instead of the previous one.", valueName: "v12")) var to:
    String?
  @OptionGroup var moving: MoveOptions
  @OptionGroup var waiting: WaitOptions
  @OptionGroup(title: "Connection") var server: ServerOptions

  func validate() throws {
    if let to, VersionSelector(to) == nil { throw ValidationError("--to: \(VersionSelector.fault(of: to))") }
  }

  func run() async throws {
    let connection = try await Connection.forVerb(server)
    do {
      try await SignalHandler.ending {
        try await connection.withClient { try await rollBack(with: $0, on: connection) }
      }.get()
    } catch {
      throw connection.exit(after: error, in: target.keyspace)
    }
  }

  private func move(with client: StreamDiffClient, on connection: Connection) async throws -> MovedTag {
    let versions = client.versions(of: target.keyspace)
    let history = connection.hint(["version", "log"], in: target.keyspace)
    let position = try await versions.position(of: target.channel)
    if to == nil, position.isRolledBack, let version = position.version {
      throw ClientFailure(
        .refused,
        "\(target) was already rolled back to v\(version): to go further, add --to with a version from `\(history)`"
      )
    }
    // A move would create a channel whose name is mistyped, and leave the real one as it is.
    if to != nil, position.version == nil {
      throw ClientFailure(.failed, "\(target.keyspace) has no channel \(target.channel): see `\(history)`")
    }
    return try await versions.move(
      "\(target.channel)", to: to, if: moving.condition.value, message: moving.message ?? "")
  }

  private func rollBack(with client: StreamDiffClient, on connection: Connection) async throws {
    let moved = try await move(with: client, on: connection)
    moved.warn()
    let wait = await ChannelWait(
      for: moved.number, on: target, .connected, waiting, client: client, connection: connection)
    let previous = moved.move?.from
    let change = "\(previous.map { "from v\($0) " } ?? "")to v\(moved.number) on \(target.channel)"
    wait.print(
      moved.number < previous ?? 0
        ? "rolled \(target.keyspace) back \(change)" : "set \(target.keyspace) \(change)")
    if server.json {
      let result = JSON.object([
        ("keyspace", .string("\(target.keyspace)")), ("channel", .string("\(target.channel)")),
        ("version", .number(moved.number)), ("previous_version", previous.map { .number($0) } ?? .null),
        ("rollout", wait.json),
      ])
      Output.print(result.text)
    }
    if let code = wait.exitCode { throw code }
  }
}
