import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The option `--in`, for commands whose operands have no room for a NAME.
struct NameOption: ParsableArguments {
  @Option(
    name: .customLong("in"),
    help: ArgumentHelp(
      "The NAME of `publish`, in place of --keyspace. The command then finds its token as `publish` does.",
      valueName: "name"), transform: ChannelSelection.parse)
  var target: ChannelSelection?

  /// Takes the NAME from an operand if there is one, and otherwise from the option.
  /// - Parameter refusal: the message for a NAME with a channel.
  func keyspace(or operand: String? = nil, refusingChannel refusal: String) throws -> ChannelSelection? {
    guard operand == nil || target == nil else { throw ValidationError("give either NAME or --in") }
    let selection = try operand.map(ChannelSelection.parse) ?? target
    guard selection?.channel == nil else { throw ValidationError(refusal) }
    return selection
  }
}

/// A command that takes a NAME in place of `--keyspace`. With one, it finds its token and words its advice as the verbs do.
protocol NamedCommand: KeyspaceCommand {
  /// `nil` without a NAME.
  var selection: ChannelSelection? { get throws }
  /// Whether the command reads a backup, and so needs no token.
  var readsBackup: Bool { get }
}

extension NamedCommand {
  var readsBackup: Bool { false }

  mutating func run() async throws {
    guard let selection = try selection else {
      let connection = try resolveConnection()
      return try await run(on: connection)
    }
    guard keyspace.given == nil else { throw ValidationError("give either NAME or --keyspace") }
    keyspace.given = selection.keyspace.description
    var connection = readsBackup ? try Connection(server) : try await Connection.forVerb(server)
    connection.keyspace = keyspace
    if let repository = connection.repository {
      let url = try repository.url(of: selection.keyspace)
      let advice = ChannelRepository.alternative(to: CommandLine.arguments[1], at: url) ?? ""
      throw ValidationError("the remote names repositories, and this command needs a server. \(advice)")
    }
    try await run(on: connection)
  }

  /// Reports a failure.
  /// - Parameter printsJSON: whether `--json` prints an unknown outcome as a result.
  func exit(after error: any Error, on connection: Connection, printsJSON: Bool = false) -> ExitCode {
    connection.isForVerb
      ? connection.exit(after: error, in: keyspace.name, printsJSON: printsJSON)
      : Exit.because(of: error, on: connection, json: server.json && printsJSON)
  }
}

extension ChannelRepository {
  /// Says what does the work of a `NamedCommand` in a repository.
  /// - Returns: `nil` for other commands.
  static func alternative(to command: String, at url: String = "URL/NAME") -> String? {
    switch command {
    case "version": "Give \(url) to `streamdiff repo log`, `repo tag`, `repo untag` or `repo prune`."
    case "rollout":
      "The machines of a repository send no reports; `streamdiff status NAME` shows its channels."
    case "ls", "get", "verify":
      "`streamdiff pull DIR --repo \(url) --trust KEY --at CHANNEL` fetches the files, and with --dry-run lists those that differ."
    default: nil
    }
  }
}
