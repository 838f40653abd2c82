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

  func validate() throws { try TunableOptions.check(given) }
}

/// A snapshot on the command line.
enum SnapshotSelector: ExpressibleByArgument {
  case index(UInt64)
  case latest

  /// No tag begins with "@".
  static let latestName = "@latest"
  private static let listedSnapshots: Int = 20
  static var defaultCompletionKind: CompletionKind { .list([latestName]) }
  static var help: ArgumentHelp { "The snapshot's index, or @latest for the newest one." }

  init?(argument: String) {
    guard argument == Self.latestName || UInt64(argument) != nil else { return nil }
    self = UInt64(argument).map { .index($0) } ?? .latest
  }

  /// Says which snapshot is the newest, because the server may have taken one by itself since the user did.
  /// - Parameter overwrites: refuses an automatic snapshot, which the very mistake that is to be undone may have caused.
  func resolve(with client: StreamDiffClient, overwrites: Bool = false) async throws(ClientFailure) -> UInt64
  {
    if case .index(let index) = self { return index }
    try await client.open()
    let manifests = try await client.snapshots().map(\.manifest)
    guard let newest = manifests.last else {
      throw ClientFailure(.failed, "the server has no snapshot: `streamdiff snapshot create` takes one")
    }
    func text(_ snapshot: SnapshotManifest) -> String {
      "\(snapshot.index.rawValue) (\(snapshot.kind), \(readable(timestamp: snapshot.created)))"
    }
    if overwrites, newest.kind == .automatic {
      throw ClientFailure(
        .refused,
        "\(Self.latestName) is an automatic snapshot, which may already hold the mistake: give one of the indexes "
          + manifests.reversed().prefix(Self.listedSnapshots).map(text).joined(separator: ", "))
    }
    Output.complain("\(Self.latestName) is snapshot \(text(newest))")
    return newest.index.rawValue
  }
}

/// The option `--at`.
struct SnapshotReadOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Read a version (v12, a tag or @newest; default: stable, if the keyspace has it), a snapshot (its index, or @latest), or a version in one (@latest:canary).",
      valueName: "version|index"), completion: .list([VersionChoice.newestName, SnapshotSelector.latestName]))
  var at: String?

  private var parts: [String] {
    at?.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init) ?? []
  }
  private var snapshot: SnapshotSelector? { parts.first.flatMap { SnapshotSelector(argument: $0) } }
  /// The version to read, in the snapshot if there is one; `nil` if the text names none.
  private var choice: VersionChoice? { VersionChoice(snapshot == nil ? at : parts.dropFirst().first) }

  /// Checks `--at` for a server. Only a snapshot can stand beside the channel of a NAME.
  func validate(with name: ChannelSelection?) throws {
    guard let choice else {
      throw ValidationError(
        "--at takes a version such as v12, a tag, @newest, the index of a snapshot, or @latest, or a snapshot's channel as in @latest:stable"
      )
    }
    if name?.channel != nil, choice != .unnamed { throw ValidationError("give either NAME:CHANNEL or --at") }
  }

  /// Adds the channel of a NAME.
  func completed(by name: ChannelSelection?) -> SnapshotReadOptions {
    guard let channel = name?.channel else { return self }
    return SnapshotReadOptions(at: at.map { "\($0):\(channel)" } ?? "\(channel)")
  }

  /// Runs `body` with a client that reads the chosen version or snapshot, and closes it.
  func withClient<Value>(
    _ connection: Connection, of keyspace: KeyspaceName, _ consistency: Consistency = .linearizable,
    expectsVersions: Bool = true, _ body: (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    // A snapshot is read over a connection of its own.
    let client = snapshot != nil ? try connection.client() : try await connection.connect(consistency)
    return try await client.closing {
      try await read(keyspace, with: $0, expectsVersions: expectsVersions) { try await body($0) }
    }
  }

  /// Runs `body` with a client that reads the chosen version or snapshot, as `StreamDiffClient.read` does.
  nonisolated(nonsending) func read<Value>(
    _ keyspace: KeyspaceName, with client: StreamDiffClient, expectsVersions: Bool = true,
    _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    guard let choice else { throw ValidationError("--at: \(VersionSelector.fault(of: at ?? ""))") }
    guard let index = try await snapshot?.resolve(with: client) else {
      if case .named(.number) = choice, let note = try? await client.versions(of: keyspace).log().ownNumbers {
        Output.complain(printable(note.utf8))
      }
      return try await client.read(choice, of: keyspace, expectsVersions: expectsVersions, body)
    }
    var isOpen = false
    do {
      return try await client.withSnapshot(at: LogIndex(index)) { reader in
        isOpen = true
        return try await reader.read(choice, of: keyspace, expectsVersions: expectsVersions, body)
      }
    } catch let failure as ClientFailure
      where !isOpen && failure.kind == .failed && at.flatMap({ UInt64($0) }) != nil
    {
      let log = try? await client.versions(of: keyspace).log()
      guard log?.versions.contains(where: { $0.number == index }) == true else { throw failure }
      throw ClientFailure(.failed, "\(failure.detail); for version \(index), write --at v\(index)")
    }
  }
}

extension SnapshotReadOptions {
  init(at: String?) {
    self.init()
    self.at = at
  }
}
