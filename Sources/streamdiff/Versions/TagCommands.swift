import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The option `--if-version`.
struct TagConditionOption: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Move the channel only if it names this version, or does not exist. Exits with 5 otherwise.",
      valueName: "v11|none"))
  var ifVersion: String?

  var value: TagChange.Condition { ifVersion.flatMap { TagChange.Condition($0) } ?? .any }

  func validate() throws {
    if ifVersion != nil, value == .any {
      throw ValidationError("--if-version takes a version such as v11, or none")
    }
  }
}

/// The options of the commands that move a tag of a group.
struct MoveOptions: ParsableArguments {
  @OptionGroup var condition: TagConditionOption
  @Option(name: .shortAndLong, help: ArgumentHelp("Describe the move in `version moves`.", valueName: "text"))
  var message: String?
}

extension Versions {
  struct Moves: VersionSubcommand {
    static let configuration = command(
      "moves",
      "List the latest moves of a channel, the newest first.",
      "The group keeps \(VersionLimits.movesPerTag) moves for each channel, until the channel is removed.",
      example: "moves stable --in site")

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @OptionGroup var reading: ConsistencyOptions
    @Argument(help: "The channel.") var name: String

    var consistency: Consistency { reading.consistency }

    func validate() throws { try check(tag: name) }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      let log: VersionLog = try await versions.log(ofTag: name)
      let header: [String] = ["TIME", "FROM", "TO", "KIND", "WRITER", "MESSAGE"]
      let table: [String] =
        log.moves.isEmpty ? [] : TextTable.lines([header] + log.moves.map(\.row), right: [])
      let summary: String =
        "tag \(name) of \(keyspace.name) names \(log.head?.name ?? "no version")"
        + (log.moves.isEmpty ? ", and has no recorded moves" : "")
      print(
        [
          ("tag", .string(name)), ("version", .optional(log.head?.number)),
          ("moves", .array(log.moves.map(\.json))),
        ], or: (table + [summary]).joined(separator: "\n"))
    }
  }
}

extension Versions.Tag {
  func moveTag(in versions: KeyspaceVersions) async throws {
    let moved: MovedTag = try await versions.move(
      name, to: target, if: moving.condition.value,
      message: VersionNote.fitting(message: moving.message ?? "", warn: Output.complain),
      allowing: withdrawn.allowed)
    let text: String =
      switch moved.move.map(\.from) {
      case nil: "tag \(name) of \(keyspace.name) names v\(moved.number) already"
      case .some(nil): "tagged v\(moved.number) of \(keyspace.name) as \(name)"
      case .some(let from?): "moved tag \(name) of \(keyspace.name) from v\(from) to v\(moved.number)"
      }
    let fields: [(String, JSON)] = [
      ("tag", .string(name)), ("moved", .bool(moved.move != nil)),
      ("from", .optional(moved.move?.from)),
    ]
    print((moved.version?.json ?? [("version", .number(moved.number))]) + fields, or: text)
    if let reason = moved.log.rollout?.haltReason { Output.complain(RolloutStatus.cell(reason)) }
    if let warning = moved.version?.warning { Output.complain(warning) }
  }
}

extension VersionLog.Move {
  fileprivate var json: JSON {
    .object([
      ("from", .optional(from)), ("to", .number(to)),
      ("time", .string(readable(timestamp: time))), ("rollback", .bool(isRollback)),
      ("writer", .string(writer)), ("message", .string(message)),
    ])
  }

  fileprivate var row: [String] {
    let cells: [String] = [
      readable(timestamp: time), from.map { "v\($0)" } ?? "", "v\(to)", isRollback ? "rollback" : "move",
      writer,
      message,
    ]
    return cells.map { $0.isEmpty ? "-" : printable($0.utf8) }
  }
}
