import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The flags of `serve` for automatic snapshots.
struct SnapshotPolicyOptions: ParsableArguments {
  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(
      .snapshotProfile, "name",
      "Take a snapshot every 10000 entries (default), 4000 (throughput), 1000 (edge) or 9000 (strict)"))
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
      .snapshotKeep, "count",
      "Automatic snapshots to keep. Setting this also keeps those that hold mostly deleted data"))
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
  @Option(
    help: ArgumentHelp(
      "Read a version (v12 or a tag; see `version log`), or the snapshot with this index (see `snapshot list`).",
      valueName: "version|index"))
  var at: String?

  func validate() throws {
    guard let at, UInt64(at) == nil, VersionSelector(at) == nil else { return }
    throw ValidationError("--at takes a version such as v12, a tag, or the index of a snapshot")
  }

  /// Runs `body` with a client that reads the chosen version or snapshot, and closes it.
  func withClient<Value>(
    _ connection: Connection, of keyspace: KeyspaceName, _ consistency: Consistency = .linearizable,
    _ body: (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    // A snapshot is read over a connection of its own.
    let isSnapshot = at.flatMap { UInt64($0) } != nil
    let client = isSnapshot ? try connection.client() : try await connection.connect(consistency)
    return try await client.closing { try await read(keyspace, with: $0) { try await body($0) } }
  }

  /// Runs `body` with `client`, or with a client that reads the chosen version or snapshot.
  nonisolated(nonsending) func read<Value>(
    _ keyspace: KeyspaceName, with client: StreamDiffClient,
    _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    guard let at else { return try await body(client) }
    guard let index = UInt64(at) else {
      if case .number? = VersionSelector(at),
        let note = try? await client.versions(of: keyspace).log().ownNumbers
      {
        Output.complain(printable(note.utf8))
      }
      return try await client.withVersion(at, of: keyspace) { try await body($0) }
    }
    var isOpen = false
    do {
      return try await client.withSnapshot(at: LogIndex(index)) {
        isOpen = true
        return try await body($0)
      }
    } catch let failure as ClientFailure where !isOpen && failure.kind == .failed {
      let log = try? await client.versions(of: keyspace).log()
      guard log?.versions.contains(where: { $0.number == index }) == true else { throw failure }
      throw ClientFailure(.failed, "\(failure.detail); for version \(index), write --at v\(index)")
    }
  }
}
