import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The flags of `serve` for automatic snapshots.
struct SnapshotPolicyOptions: ParsableArguments {
  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(
      .snapshotProfile, "name",
      "Take one every 10000 entries (default), 4000 (throughput), 1000 (edge) or 9000 (strict)"))
  var snapshotProfile: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(
      .snapshotEntries, "count", "Log entries that make a snapshot due; auto follows the profile"))
  var snapshotEntries: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(.snapshotUnflushed, "bytes", "Logged bytes that make a snapshot due"))
  var snapshotUnflushed: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(.snapshotGap, "count", "Unapplied entries above which a snapshot is postponed"))
  var snapshotGap: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(.snapshotInterval, "time", "Shortest time between two snapshots"))
  var snapshotInterval: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(
      .snapshotKeep, "count", "Automatic snapshots to keep; if it is set, also those of deleted data"))
  var snapshotKeep: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(
      .snapshotBudget, "bytes", "Disk space that automatic snapshots may pin; auto is a tenth of the disk"))
  var snapshotBudget: String?

  var given: [Setting] {
    let values: [(Tunable, String?)] = [
      (.snapshotProfile, snapshotProfile), (.snapshotEntries, snapshotEntries),
      (.snapshotUnflushed, snapshotUnflushed), (.snapshotGap, snapshotGap),
      (.snapshotInterval, snapshotInterval), (.snapshotKeep, snapshotKeep), (.snapshotBudget, snapshotBudget),
    ]
    return values.compactMap { tunable, value in value.map { Setting(name: tunable.rawValue, value: $0) } }
  }

  func validate() throws {
    do { try AdaptationSettings.check(requested: given) } catch { throw ValidationError("--\(error.detail)") }
  }
}

/// The option `--at`.
struct SnapshotReadOptions: ParsableArguments {
  @Option(help: ArgumentHelp("Read the snapshot with this index; see `snapshot list`.", valueName: "index"))
  var at: UInt64?

  /// Runs `body` with a client that reads the chosen version, and closes it.
  func withClient<Value>(
    _ server: ServerOptions, _ consistency: Consistency = .linearizable,
    _ body: (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    guard let at else { return try await server.connect(consistency).closing { try await body($0) } }
    return try await server.client().closing { client in
      try await client.withSnapshot(at: LogIndex(at)) { try await body($0) }
    }
  }
}
