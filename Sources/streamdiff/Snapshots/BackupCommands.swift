import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

extension Snapshot {
  struct Export: SnapshotCommand {
    static let configuration = Snapshot.command(
      "export",
      "Write all keyspaces to a file on this machine.",
      "The file holds the state at one index, while writes continue. An export that fails leaves FILE as it was. "
        + "If FILE has a higher index, a keyspace that the export lacks or another history, it is kept as FILE.kept-INDEX. "
        + "If the server has damaged data, the export saves the rest, replaces no file, and exits with 3.",
      example: "export backup.sdx")

    @OptionGroup var server: ServerOptions
    @Option(
      help: ArgumentHelp(
        "Read the snapshot with this index, or @latest; see `snapshot list`.", valueName: "index"))
    var at: SnapshotSelector?
    @OptionGroup var reading: ConsistencyOptions
    @Argument(help: "The file to write, or - for standard output; the result then goes to standard error.")
    var file: String

    func validate() throws {
      guard file != StandardStream.name || isatty(STDOUT_FILENO) == 0 else {
        throw ValidationError("standard output is a terminal: redirect it, or name a file")
      }
    }

    func execute(on connection: Connection) async throws {
      guard file != StandardStream.name else { return try await exportToOutput(on: connection) }
      let summary = try await withClient(on: connection) {
        try await $0.export(to: file, observer: server.observer)
      }
      summary.print("exported \(summary.divertedPath ?? file)", isJSON: server.json)
      try checkComplete(summary)
    }

    private func checkComplete(_ summary: ExportSummary) throws(ClientFailure) {
      guard !summary.gaps.isEmpty else { return }
      let note =
        at == nil
        ? ""
        : "; a repair does not mend snapshot \(summary.manifest.index.rawValue), so export a new one afterwards"
      throw ClientFailure(.verification, ClientFailure.incompleteBackup.detail + note)
    }

    private func withClient(
      on connection: Connection, _ body: (StreamDiffClient) async throws -> ExportSummary
    ) async throws
      -> ExportSummary
    {
      guard let at else {
        return try await connection.connect(reading.consistency).closing { try await body($0) }
      }
      return try await connection.client().closing { client in
        try await client.withSnapshot(at: LogIndex(at.resolve(with: client))) { try await body($0) }
      }
    }

    private func exportToOutput(on connection: Connection) async throws {
      Output.protectSecret()
      let summary = try await withClient(on: connection) {
        try await $0.export(toOutputOf: server.observer)
      }
      // Pipes and sockets cannot be synced.
      guard fsync(STDOUT_FILENO) == 0 || [EINVAL, EROFS, ENOTSUP].contains(errno) else {
        throw ClientFailure(.failed, "syncing standard output: \(String(cString: strerror(errno)))")
      }
      summary.print("exported to standard output", isJSON: server.json) { Output.note($0 + "\n") }
      try checkComplete(summary)
    }
  }

  /// The argument that names an export to read.
  struct ExportArgument: ParsableArguments {
    @Argument(help: "An export file, or - for standard input, which passes through a file in TMPDIR.")
    var file: String

    var name: String { file == StandardStream.name ? "standard input" : file }

    func validate() throws {
      guard file != StandardStream.name || isatty(STDIN_FILENO) == 0 else {
        throw ValidationError("standard input is a terminal: redirect it, or name a file")
      }
    }
  }

  struct Verify: ExportFileCommand {
    static let configuration = Snapshot.command(
      "verify",
      "Check an export file, without a server.",
      "Checks every checksum and recomputes every root. Exits with 3 if the file is damaged, or lacks data that its server could not read.",
      example: "verify backup.sdx")

    @OptionGroup var export: ExportArgument
    @Flag(help: "Print the result as one JSON object.") var json = false

    func execute() async throws {
      let meter = ScanMeter()
      let summary = try await TerminalObserver(showsProgress: !json).show(.scan(meter)) {
        try await ExportSummary(meter: meter) { [file = export.file] in try ExportReader(argument: file) }
      }
      summary.print("verified \(export.name)", isJSON: json)
      if !summary.gaps.isEmpty { throw ClientFailure.verifiedIncomplete }
    }
  }

  struct Restore: ExportFileCommand {
    static let configuration = Snapshot.command(
      "restore",
      "Make a new data directory from an export file.",
      "It has all keyspaces with their channels. `serve` starts it as a new group of one, which `member add` can grow. Its log continues at a far later index. "
        + "If the export lacks something that you asked for, the rest is restored, and the exit code is 2. "
        + "To restore one keyspace into a running group, use `streamdiff restore`, or for keys `push FILE --keyspace K`.",
      example: "restore backup.sdx --data-dir ./restored")

    @OptionGroup var export: ExportArgument
    @Option(help: ArgumentHelp("A directory that is missing or empty.", valueName: "dir")) var dataDir: String
    @OptionGroup var history: RestoreVersionsOption
    @Flag(help: "Print the result as one JSON object.") var json = false

    func validate() throws { guard !dataDir.isEmpty else { throw ValidationError("--data-dir is empty") } }

    func execute() async throws {
      Allocator.reuseLargeBlocks()
      let meter = ScanMeter()
      let summary = try await TerminalObserver(showsProgress: !json).show(.scan(meter)) {
        try await DirectoryRestore.run(into: dataDir, withVersions: history.versions, meter: meter) {
          [file = export.file] in
          try ExportReader(argument: file)
        }
      }
      summary.versionsOutput.warnAfterRestore(
        of: summary.versions.keys.filter { $0 != .reserved }.sorted(), into: summary.manifest,
        withVersions: history.versions)
      summary.print("restored \(dataDir) from \(export.name)", isJSON: json)
      RestoreNotice.warnOfRevocations(since: summary.manifest)
      if !summary.omissions.isEmpty { throw Exit.partial }
    }
  }

  struct Rollback: SnapshotCommand, KeyspaceCommand {
    static let configuration = Snapshot.command(
      "rollback",
      "Make a keyspace equal to what it was in a snapshot.",
      "Only what differs travels and is written, with the deletion guard of `push`. "
        + "The keyspace's channels come back as with `streamdiff restore --no-wait`.",
      example: "rollback 1042 --keyspace users --dry-run")

    @OptionGroup var server: ServerOptions
    @OptionGroup var explicitKeyspace: ExplicitKeyspaceOptions
    @Argument(help: SnapshotSelector.help) var index: SnapshotSelector
    @Flag(help: "Keep entries that were added since the snapshot.") var noDelete = false
    @Flag(help: "Allow deletion of more than half of the keyspace.") var deleteAnyway = false
    @Flag(help: "Only list what would be written and deleted.") var dryRun = false

    var keyspace: KeyspaceOptions {
      get { explicitKeyspace.options }
      set { explicitKeyspace.options = newValue }
    }

    func validate() throws {
      guard !(noDelete && deleteAnyway) else {
        throw ValidationError("--no-delete and --delete-anyway contradict each other")
      }
    }

    func execute(on connection: Connection) async throws {
      try keyspace.requireFlagIfConfigured(for: "snapshot rollback")
      let options = PushOptions(
        deletions: noDelete ? .none : deleteAnyway ? .allowed : .guarded, isDryRun: dryRun)
      let outcome = await SignalHandler.ending {
        try await connection.withClient { client in
          let index = try await self.index.resolve(with: client, overwrites: true)
          let result = try await client.rollback(
            keyspace.name, to: LogIndex(index), options: options, observer: server.observer
          ) { connection.hint(verb: $0) }
          return (index, result)
        }
      }
      if case .failure(let failure as ClientFailure) = outcome, failure.isChangeDenied {
        throw connection.exit(after: failure, in: keyspace.name)
      }
      let (index, result) = try outcome.get()
      let headline = "\(dryRun ? "would roll" : "rolled") \(keyspace.name) back to snapshot \(index)"
      if !server.json { for change in result.changes { Output.print(change.plannedText) } }
      Output.print(
        server.json
          ? result.json(isDryRun: dryRun).text : result.summary.text(headline, isPresentRoot: dryRun))
      if !server.json, result.deleted > 0 {
        Output.print("\(dryRun ? "would delete" : "deleted") \(result.deleted)")
      }
      if !server.json, let version = result.version { Output.print(version.text) }
      if let refusal = result.refusal { throw refusal }
      guard result.isComplete else {
        throw ClientFailure(
          .failed, "other clients keep changing the keyspace, so it still differs from the snapshot")
      }
    }
  }
}

/// A subcommand that needs no server, and whose errors become a message and an exit code.
protocol ExportFileCommand: AsyncParsableCommand {
  func execute() async throws
}

extension ExportFileCommand {
  func run() async throws {
    do { try await execute() } catch { throw Exit.because(of: error) }
  }
}
