import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Snapshot: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "snapshot",
    abstract: "Take snapshots of a group's state, export them to files, and restore them.",
    discussion: """
      Examples:
        streamdiff snapshot create
        streamdiff snapshot export backup.sdx
        streamdiff snapshot restore backup.sdx --data-dir ./restored

      A snapshot stays on the servers' disks; `pull`, `get`, `scan` and `verify` read it with --at, by its index \
      or as @latest. An export is a backup in one file on this machine.

      \(Exit.table)
      """,
    subcommands: [
      Create.self, List.self, Delete.self, Export.self, Verify.self, Restore.self, Rollback.self, Leases.self,
      Revoke.self, Reset.self,
    ])

  static func command(_ name: String, _ abstract: String, _ details: String, example: String)
    -> CommandConfiguration
  {
    CommandConfiguration(
      commandName: name, abstract: abstract,
      discussion: "\(details)\n\nExample:\n  streamdiff snapshot \(example)\n\n\(Exit.table)")
  }

  struct Create: SnapshotCommand {
    static let configuration = Snapshot.command(
      "create",
      "Take a snapshot on every member, at the same index.",
      "Writes continue. The snapshot stays until it is deleted. If the server knows of damage in it, the exit code is 3.",
      example: "create --json")

    @OptionGroup var server: ServerOptions

    func execute(on connection: Connection) async throws {
      let snapshot = try await connection.withClient { try await $0.createCountedSnapshot() }
      let name = "snapshot \(snapshot.manifest.index.rawValue)"
      snapshot.manifest.warnOfUnfinishedPushes(in: name)
      Output.print(server.json ? snapshot.json.text : snapshot.manifest.text("created \(name)"))
      guard let damage = snapshot.damage else { return }
      throw ClientFailure(
        .verification,
        "\(name) is damaged on this server, so a restore from it may fail: \(printable(damage.utf8)); "
          + "run `streamdiff verify --deep`, and take another snapshot after the repair")
    }
  }

  struct List: SnapshotCommand {
    static let configuration = Snapshot.command(
      "list",
      "List the snapshots of one server.",
      "PINNED is the disk space of files that the live state no longer uses. --json adds the roots.",
      example: "list")

    @OptionGroup var server: ServerOptions

    func execute(on connection: Connection) async throws {
      let snapshots = try await connection.withClient { try await $0.countedSnapshots() }
      for manifest in snapshots.map(\.manifest) {
        manifest.warnOfUnfinishedPushes(in: "snapshot \(manifest.index.rawValue)")
      }
      if server.json { return Output.print(JSON.object([("snapshots", .array(snapshots.map(\.json)))]).text) }
      let table = TextTable.lines([SnapshotInfo.columns] + snapshots.map(\.row), right: [0, 3, 5, 6])
      Output.print(snapshots.isEmpty ? "no snapshots" : table.joined(separator: "\n"))
    }
  }

  struct Delete: SnapshotCommand {
    static let configuration = Snapshot.command(
      "delete",
      "Delete a snapshot on every member.", "Its readers lose their leases.", example: "delete 1042")

    @OptionGroup var server: ServerOptions
    @Argument(help: SnapshotSelector.help) var index: SnapshotSelector
    @Flag(help: "Delete it only on the server in --server. This needs no quorum.") var local = false

    func execute(on connection: Connection) async throws {
      guard !local || connection.addresses.count == 1 else {
        throw ValidationError("--local takes one --server")
      }
      // A fallback would be another replica.
      let target = local ? connection.redirected(to: connection.addresses) : connection
      let index = try await target.withClient { client in
        let index = try await self.index.resolve(with: client)
        try await client.deleteSnapshot(LogIndex(index), locally: local)
        return index
      }
      Output.print(server.json ? JSON.object([("index", .number(index))]).text : "deleted snapshot \(index)")
    }
  }

  struct Leases: SnapshotCommand {
    static let configuration = Snapshot.command(
      "leases",
      "List the leases of snapshot readers.", "Asks each server in --server.", example: "leases")

    @OptionGroup var server: ServerOptions

    func execute(on connection: Connection) async throws {
      let (leases, failure) = try await connection.collect { try await $0.snapshotLeases() }
      if leases.isEmpty, let failure { throw failure }
      Output.print(SnapshotLease.listing(leases, isJSON: server.json))
      if let failure { throw failure }
    }
  }

  struct Revoke: SnapshotCommand {
    static let configuration = Snapshot.command(
      "revoke",
      "End a lease, so that its reader fails.",
      "Asks each server in --server, and lists the leases that ended.",
      example: "revoke 9f3c51d2a07be684")

    @OptionGroup var server: ServerOptions
    @Argument(
      help: "A lease's id, or a snapshot's index or @latest for all its leases.",
      completion: SnapshotSelector.defaultCompletionKind)
    var lease: String

    func execute(on connection: Connection) async throws {
      let (leases, failure) = try await connection.collect { client in
        let index = try await SnapshotSelector(argument: lease)?.resolve(with: client)
        return try await client.revokeLeases(id: lease, on: LogIndex(index ?? 0))
      }
      if !leases.isEmpty { return Output.print(SnapshotLease.listing(leases, isJSON: server.json)) }
      if let failure { throw failure }
      throw ClientFailure(.failed, "no lease matches \(lease): see `streamdiff snapshot leases`")
    }
  }

  struct Reset: SnapshotCommand {
    static let configuration = Snapshot.command(
      "reset",
      "Close the circuit breaker after failed snapshots.", "Resets each server in --server.",
      example: "reset")

    @OptionGroup var server: ServerOptions

    func execute(on connection: Connection) async throws {
      let (_, failure) = try await connection.collect { [try await $0.resetSnapshotBreaker()] }
      if let failure { throw failure }
      Output.print(server.json ? JSON.object([("breaker", "closed")]).text : "the snapshot breaker is closed")
    }
  }
}

/// A client command for snapshots or backups, whose errors become a message and an exit code.
protocol SnapshotCommand: ClientCommand {
  func execute(on connection: Connection) async throws
}

extension SnapshotCommand {
  func run(on connection: Connection) async throws {
    do { try await execute(on: connection) } catch  where !(error is ValidationError) {
      let isDenied = (error as? ClientFailure)?.isChangeDenied == true
      let hint = isDenied ? "; use a token from `streamdiff invite --operator`" : ""
      throw Exit.because(of: error, on: connection, adding: hint)
    }
  }
}

extension Connection {
  /// Calls each server, and reports those that fail.
  fileprivate func collect<Item>(
    _ body: (StreamDiffClient) async throws -> [Item]
  ) async throws -> (items: [(server: String, item: Item)], failure: ExitCode?) {
    var items: [(server: String, item: Item)] = []
    var failure: ExitCode?
    for (address, connection) in forEachServer() {
      do {
        items += try await connection.withClient { client in
          try await client.checkResponds()
          return try await body(client).map { (server: address, item: $0) }
        }
      } catch {
        failure = Exit.because(of: error, on: connection)
      }
    }
    return (items, failure)
  }
}
