import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Backup: SnapshotCommand {
    static let configuration = Repo.command(
      "backup",
      "Copy a group's keyspaces into a new version.",
      """
      All keyspaces are read at one index, and only what has changed is uploaded. If nothing has changed, there is no \
      new version. An interrupted backup leaves the earlier versions as they are.

      A backup that does not continue the latest version is refused with exit code 5: one from another group, or from \
      this group after a restore or a rollback. --after-restore accepts it.

      If the server cannot read a version, the backup uses the repository's own copy. Without one, it saves everything \
      else, and the exit code is 3.

      --follow starts a round at every --interval, and outlasts outages of the group and the storage. With a --keep \
      flag, the command also prunes. `streamdiff status` shows the age of the backup.
      """,
      examples: "backup s3://backups/main --all", "backup /mnt/backup --keyspace users --keyspace orders",
      "backup s3://backups/main --all --follow --keep-within 1d --keep-daily 30")

    private static let defaultInterval = Duration.seconds(10)
    private static let intervals = Duration.milliseconds(10)...Duration.seconds(86400)

    @OptionGroup var repository: RepositoryOptions
    @OptionGroup(title: "Backup") var flags: Flags
    @OptionGroup(title: "Retention") var retention: RetentionOptions
    @OptionGroup(title: "Connection") var server: ServerOptions

    struct Flags: ParsableArguments {
      @Flag(help: "Back up every keyspace, also future ones.") var all = false
      @Option(
        parsing: .singleValue, help: ArgumentHelp("Back up this keyspace. Repeatable.", valueName: "name"))
      var keyspace: [String] = []
      @Flag(help: "Keep running, and back up every change.") var follow = false
      @Option(help: ArgumentHelp("Time between rounds of --follow. Default: 10s.", valueName: "10s|5m"))
      var interval: TimeSpan?
      @Flag(help: "Accept a group that was restored or rolled back.") var afterRestore = false
      @Flag(help: "Upload everything again, as after damage in the storage.") var full = false
      @Flag(help: "Write no patches, which only `pull --repo` uses.") var noPatches = false
      @Option(help: ArgumentHelp("Describe the version in `repo log`.", valueName: "text")) var message:
        String?
    }

    func validate() throws {
      guard flags.all == flags.keyspace.isEmpty else {
        throw ValidationError("give either --all, or --keyspace for each keyspace to back up")
      }
      if let name = flags.keyspace.first(where: { $0.isEmpty || KeyspaceName($0) == nil }) {
        throw ValidationError(
          "'\(printable(name.utf8))' is not a keyspace name: 1 to 128 of A-Z a-z 0-9 . _ -")
      }
      if let interval = flags.interval?.duration {
        guard flags.follow else { throw ValidationError("--interval needs --follow") }
        guard Self.intervals.contains(interval) else { throw ValidationError("--interval takes 10ms to 24h") }
      }
    }

    func execute(on connection: Connection) async throws {
      let target = try repository.openToWrite()
      let client = try connection.client()
      let views = try ViewClient(beside: client)
      let outcome = await SignalHandler.ending {
        let backup = GroupBackup(of: views, to: target, options: options, observer: server.observer)
        var runner = BackupRunner(
          backup, reportingTo: client.repositoryBackup(named: Self.name(of: target.store.address)),
          retention: retention.policy
        ) { Output.complain($0) }
        var isFirst = true
        runner.onBackup = { if exchange(&isFirst, with: false) || $0.isNew { report($0) } }
        runner.onPrune = { report($0) }
        guard flags.follow else { return try await runner.runOnce() }
        try await runner.follow(every: flags.interval?.duration ?? Self.defaultInterval)
      }
      await views.close()
      await client.close()
      try outcome.get()
    }

    /// The group lists a directory by its absolute path, whichever directory the command runs in.
    private static func name(of address: RepositoryAddress) -> String {
      address.absolutePath ?? address.description
    }

    private var options: BackupOptions {
      var options = BackupOptions()
      options.keyspaces = flags.all ? nil : flags.keyspace.compactMap { KeyspaceName($0) }
      options.acceptsNewHistory = flags.afterRestore
      options.isFull = flags.full
      options.writesPatches = !flags.noPatches
      options.isContinuous = flags.follow
      options.message = VersionNote.fitting(message: flags.message ?? "", warn: Output.complain)
      return options
    }

    private func report(_ result: BackupResult) { Output.print(server.json ? result.json.text : result.text) }

    private func report(_ result: PruneResult) {
      Output.print(
        server.json ? JSON.object([("pruned", result.json)]).text : result.text.joined(separator: "\n"))
    }
  }
}

extension BackupResult {
  fileprivate var text: String {
    guard let manifest else { return "the server has no keyspaces, so there is nothing to back up" }
    guard isNew else { return "unchanged since v\(manifest.version), at index \(index.rawValue)" }
    let bytes = manifest.listedKeyspaces.reduce(0) { $0 + $1.position.bytes }
    let count = changed.count { $0 != .reserved }
    return
      "backed up v\(manifest.version) at index \(index.rawValue): \(count) of \(manifest.listedKeyspaces.count) "
      + "keyspaces changed, \(readable(bytes: bytes)) in all; uploaded \(readable(bytes: bytesUploaded)) "
      + "in \(fixed(duration.seconds, digits: 2)) s"
  }

  fileprivate var json: JSON {
    let keyspaces = (manifest?.listedKeyspaces ?? []).map { keyspace in
      let isChanged = changed.contains(keyspace.name)
      let patch = isChanged ? keyspace.patches.last : nil
      return JSON.object(
        [
          ("name", .string(keyspace.name.description)), ("root", .string(keyspace.position.root.description)),
          ("entries", .number(keyspace.position.entries)), ("bytes", .number(keyspace.position.bytes)),
          ("changed", .bool(isChanged)), ("layers", .number(keyspace.layers.count)),
          ("patch_bytes", .optional(patch?.storedBytes)),
          ("unfinished_push", .bool(keyspace.hasUnfinishedPush)),
        ] + (manifest?[keyspace.name.deadlines]?.position.deadlinesJSON ?? []))
    }
    return .object(
      [
        ("version", .optional(manifest?.version)), ("new_version", .bool(isNew)),
        ("index", .number(index.rawValue)), ("keyspaces", .array(keyspaces)), ("requests", .number(requests)),
        ("bytes_uploaded", .number(bytesUploaded)), ("bytes_downloaded", .number(bytesDownloaded)),
        ("seconds", .decimal(duration.seconds)),
      ] + gaps.json)
  }
}
