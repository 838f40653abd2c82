import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

struct RestoreCommand: AsyncParsableCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "restore",
    abstract: "Bring the channels of a keyspace back from a snapshot or a backup.",
    discussion: """
      Examples:
        streamdiff restore @latest site
        streamdiff restore backup.sdx site:stable
        streamdiff restore /mnt/backups site --at 2026-03-01T06:00 --trust key.pub

      The server keeps running, and no other keyspace changes. The command publishes the content of each channel as a new \
      version, so machines follow as for a release, and `streamdiff rollback` undoes it. If it is interrupted, run it again.

      The channel stable comes first. Channels that were removed since the backup stay so, unless the keyspace was dropped. \
      The command restores nothing if a channel would lose more than half of its files, has withdrawn that content, or exceeds \
      a limit. With --json, it prints the object of `publish` for each channel, one per line.

      \(Exit.table)
      """)

  @Argument(help: "A snapshot's index or @latest, an export file, or a repository.", completion: .file())
  var source: String
  @Argument(
    help: ArgumentHelp("The keyspace, and a channel if not all of them.", valueName: "name[:channel]"),
    transform: ChannelSelection.parse)
  var target: ChannelSelection
  @Option(help: ArgumentHelp("The keyspace's name in the backup, if it is another.", valueName: "name"))
  var fromKeyspace: String?
  @OptionGroup var withdrawn: WithdrawnOption
  @Flag(help: "Also restore the channels that were removed since the backup.") var allChannels: Bool = false
  @Option(name: .shortAndLong, help: ArgumentHelp("Describe the new versions.", valueName: "text"))
  var message: String?
  @OptionGroup var batches: BatchOptions
  @Option(help: BatchOptions.bakeHelp) var bake: TimeSpan?
  @OptionGroup var waiting: WaitOptions
  @Flag(help: "Only list what would change.") var dryRun: Bool = false
  @Flag(help: "Allow the loss of more than half of the files.") var deleteAnyway: Bool = false
  @Option(
    help: ArgumentHelp(
      "The repository's backup: a version such as v12, or the last one up to a time. Default: the latest.",
      valueName: "version|time"),
    transform: RepositoryHead.Selector.parse)
  var at: RepositoryHead.Selector?
  @OptionGroup(title: "Repository") var keys: RepositoryReadKeys
  @OptionGroup(title: "Repository") var web: WebServerOptions
  @OptionGroup(title: "Connection") var server: ServerOptions

  private var snapshot: SnapshotSelector? { SnapshotSelector(argument: source) }
  private var original: KeyspaceName { fromKeyspace.flatMap { KeyspaceName($0) } ?? target.keyspace }

  func validate() throws {
    guard !allChannels || target.channel == nil else {
      throw ValidationError("give either NAME:CHANNEL or --all-channels")
    }
    if let fromKeyspace, KeyspaceName(fromKeyspace) == nil {
      throw ValidationError("--from-keyspace takes 1 to 128 of A-Z a-z 0-9 . _ -")
    }
    if snapshot != nil, at != nil || keys.areGiven || web.headerFile != nil {
      throw ValidationError(
        "\(source) names a snapshot, which takes no flags of a repository; write ./\(source) for a path")
    }
    if snapshot == nil,
      source.split(separator: ":").first.flatMap({ SnapshotSelector(argument: String($0)) }) != nil
    {
      throw ValidationError("the channel belongs to NAME, as in `restore @latest site:canary`")
    }
    guard source != StandardStream.name else {
      throw ValidationError("save the export in a file, and name that")
    }
  }

  func run() async throws {
    var options = try waiting.options(
      message: message, deletesAnyway: deleteAnyway, batches: batches, bake: bake)
    options.allowed = withdrawn.allowed
    let connection = try await Connection.forVerb(server)
    guard connection.repository == nil else {
      throw ValidationError("the remote names repositories, and `restore` needs a server")
    }
    do {
      try await SignalHandler.ending { [options] in
        try await connection.client().closing { try await restore(on: $0, over: connection, options) }
      }.get()
    } catch {
      throw connection.exit(after: error, in: target.keyspace)
    }
  }

  private func restore(on client: StreamDiffClient, over connection: Connection, _ options: ReleaseOptions)
    async throws
  {
    if !dryRun {
      let first = ChannelReference(target.channel ?? .stable, of: target.keyspace)
      try await ChannelRestore.checkRole(of: client, toMove: first)
    }
    func push(_ file: String) -> String {
      connection.hint(
        ["push", file] + (fromKeyspace.map { ["--from-keyspace", $0] } ?? []), in: target.keyspace)
    }
    guard let index = try await snapshot?.resolve(with: client, overwrites: true) else {
      let location = BackupLocation(text: source, version: at, keys: keys, headerFile: web.headerFile)
      let (backup, alternative, _) = try await location.channels(of: original, orElse: push(source))
      return try await restore(from: backup, orElse: alternative, on: client, over: connection, options)
    }
    // `snapshot rollback` overwrites the keyspace of the same name.
    let commands =
      original == target.keyspace
      ? "`\(connection.hint(["snapshot", "rollback", "\(index)"], in: original))`"
      : "after `snapshot export FILE --at \(index)`, `\(push("FILE"))`"
    try await client.withKeyspace(original, ofSnapshot: LogIndex(index)) { saved in
      try await restore(
        from: saved.channels, orElse: "\(commands) restores its newest content", on: client, over: connection,
        options)
    }
  }

  /// - Parameter alternative: says what restores a keyspace without channels.
  private func restore(
    from backup: any ChannelBackup, orElse alternative: String, on client: StreamDiffClient,
    over connection: Connection, _ options: ReleaseOptions
  ) async throws {
    let keyspace: KeyspaceName = target.keyspace
    let restore = ChannelRestore(
      from: backup, to: keyspace, on: client, observer: connection.observer(in: keyspace)
    ) { channel, flags in
      channel.map { "name it as \(keyspace):\($0)" } ?? "add \(flags.joined(separator: " "))"
    }
    var scope: RestorePlan.Scope = allChannels ? .all : .standing
    if let channel = target.channel { scope = .channel(channel) }
    let steps = try await restore.steps(
      for: scope, options, isDryRun: dryRun, orElse: alternative)
    let newest = target.channel == nil ? try await restore.newestForReaders(options) : nil
    var incomplete: (any Error)?
    for step in steps {
      if dryRun, !connection.json { Output.print("channel \(step.target.channel):") }
      let record = await restore.run(step)
      let output = ReleaseOutput(
        goal: .publish(via: nil), target: step.target, source: step.source, connection: connection,
        tunables: nil)
      // A machine that fails on one channel must not keep the others from coming back.
      do { try output.finish(record) } catch  where record.failure == nil && !Task.isCancelled {
        incomplete = incomplete ?? error
      }
    }
    if let newest, !dryRun { try await restore.publish(newest: newest, message: message) }
    if let incomplete { throw incomplete }
  }
}
