import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffStores
import StreamDiffTransport

struct Pull: NamedCommand {
  static let configuration = CommandConfiguration(
    commandName: "pull",
    abstract: "Copy a keyspace to a directory, a file, etcd or Redis.",
    usage: "streamdiff pull [<options>] [<name[:channel]>] <dest>",
    discussion: """
      Examples:
        streamdiff pull site ./copy
        streamdiff pull site ./copy --follow
        streamdiff pull users users.ndjson
        streamdiff pull ./copy --repo https://cdn.example.com/site --trust key.pub

      Only what differs is fetched, and each file has its old or its new content, whatever happens. In a directory, a pull \
      deletes only unedited files that a pull wrote, and also replaces those that a pull found equal. It lists other \
      files that are in the way, and exits with 2. --replace overwrites them, and --delete makes DEST equal to the \
      keyspace. --follow undoes edits of pulled files, except in SQLite databases. No pull changes a database that is open.

      Without a record of earlier pulls into DEST, a pull that meets a file with other content changes nothing, and exits \
      with 5. It lists the files that the keyspace lacks, and exits with 2, until you add --delete, --no-delete or --replace.

      After an interruption, run the same command again: it continues partial files. A DEST that does not exist is \
      created: a directory, or a file of NDJSON in key order. If DEST is a link to a file, that file is written; "-" \
      prints the lines.

      A pull that would delete more than half of the files or lines in DEST, or anything because the keyspace is \
      empty, changes nothing and exits with 5. Entries that DEST cannot hold, or that are incomplete in the \
      keyspace, are skipped and listed; all others are pulled, and the exit code is 2.

      A pull waits for a running push. It exits with 5 if a push has not finished, or if the source was restored to an \
      older state; --accept-loss pulls all the same.

      One pull at a time writes to DEST; another exits with 5. With --wait TIME it waits for its turn instead, and then \
      pulls what is current, so several workers can share one DEST.

      --exclude keeps matching paths as they are in DEST, and does not fetch them. Patterns are those of \
      `push --exclude`, relative to DEST.

      In a pull the server sends, so the controller's settings are requests to it. The server's own limits and \
      settings take precedence, and the pull prints the requests that it declines.

      --repo reads a repository instead of a server: a directory, s3://BUCKET/PREFIX, or an http(s):// URL, which \
      needs --trust or --root. If the repository has only one keyspace, NAME is not needed.

      To switch a whole tree in one step, and to restart a service, use `streamdiff deploy`.

      More examples:
        streamdiff pull site ./copy --dry-run
        streamdiff pull site:canary ./copy --exclude '*.log' --exclude /cache/
        streamdiff pull orders orders.ndjson --values
        streamdiff pull disk disk.img --file
        streamdiff pull users - | grep berlin
        streamdiff pull users redis://127.0.0.1:6379 --prefix user:

      \(Exit.table)
      """)

  @OptionGroup(title: "Pull") var flags: Flags
  @OptionGroup(title: "Repository") var repository: RepositoryFlags
  @OptionGroup(title: "Connection") var server: ServerOptions
  @OptionGroup(title: "Adaptation (requested from the server)") var tunables: TunableOptions
  @OptionGroup(title: "etcd and Redis") var store: StoreOptions
  @Argument(
    help: ArgumentHelp(
      "The keyspace, in place of --keyspace. The command then finds its token as `deploy` does.",
      valueName: "name[:channel]"), completion: .file())
  private var first: String?
  @Argument(
    help: ArgumentHelp(
      "A directory, a file of NDJSON, etcd://HOST:PORT, redis://HOST:PORT, or - for standard output.",
      valueName: "dest"), completion: .file())
  private var second: String?

  struct RepositoryFlags: ParsableArguments {
    @Option(help: ArgumentHelp("Pull from this repository instead of a server.", valueName: "url"))
    var repo: String?
    @OptionGroup var reading: StoredSourceOptions
  }

  struct Flags: ParsableArguments {
    @OptionGroup var keyspace: KeyspaceOptions
    @Option(
      help: ArgumentHelp(
        "Read a version (v12, a tag or @newest) or a snapshot (its index, or @latest); with --repo, a version, a tag or a time. "
          + "With --follow, a tag or @newest. Default: stable, if the keyspace has it.",
        valueName: "version"), completion: SnapshotSelector.defaultCompletionKind)
    var at: String?
    @OptionGroup var output: DestinationFormatOptions
    @Flag(help: "Read every file of DEST, even if the scan cache shows it unchanged.") var checksum = false
    @Flag(help: "Also delete or replace files that no pull wrote, or that were edited.") var delete = false
    @Flag(help: "Overwrite the keyspace's paths, whoever wrote them, and keep all others.") var replace =
      false
    @Flag(help: "Delete nothing, not even what an earlier pull wrote.") var noDelete = false
    @Flag(help: "Allow deletion of more than half of DEST.") var deleteAnyway = false
    @Flag(help: "Pull even if the source was restored to an older state, or holds an unfinished push.")
    var acceptLoss = false
    @Flag(help: "Write to a Redis that lacks the space. If it evicts keys, the exit code is still 1.")
    var allowEviction = false
    @Flag(help: "Only list what would be written and deleted.") var dryRun = false
    @Flag(name: .shortAndLong, help: "List each change as it is made, and sum up what the controller did.")
    var verbose = false
    @Flag(help: "Keep running, and pull again after every change.") var follow = false
    @Flag(help: "With --follow, wait for the first push.") var waitForKeyspace = false
    @Option(
      help: ArgumentHelp(
        "How long to wait for another pull that writes to DEST (default: not at all), and for a running "
          + "directory push (default: 60s). With --follow, only the latter.",
        valueName: "60s|5m"))
    var wait: TimeSpan?
    @Option(
      help: ArgumentHelp(
        "With --follow, the time between polls, or between reports to a server. Default: 10s.",
        valueName: "time"))
    var interval: TimeSpan?
    @Option(
      help: ArgumentHelp(
        "With --follow, this machine's name for `rollout status`. Default: the host's name.",
        valueName: "name"))
    var name: String?
    @OptionGroup var massDeletion: MassDeletionOptions
    @Option(
      name: .customLong("path"), parsing: .singleValue,
      help: ArgumentHelp("Pull only this part, to DEST/SUBDIR. Repeatable.", valueName: "subdir"))
    var paths: [String] = []
    @OptionGroup var exclusions: ExcludeOptions
    @Option(help: .hidden) var trace: String?
  }

  var keyspace: KeyspaceOptions {
    get { flags.keyspace }
    set { flags.keyspace = newValue }
  }

  var selection: ChannelSelection? {
    get throws { try second == nil ? nil : first.map(ChannelSelection.parse) }
  }
  var readsBackup: Bool { repository.repo != nil || reading.backup != nil }

  var dest: LocationArgument { LocationArgument(argument: second ?? first ?? "") }
  private var reading: StoredSourceOptions { repository.reading }
  /// `--at`, together with the channel of NAME.
  private var at: String? { SnapshotReadOptions(at: flags.at).completed(by: try? selection).at }
  private var tag: VersionTag? { at.flatMap { VersionTag($0) } }

  func validate() throws {
    guard first != nil else { throw ValidationError("Missing expected argument '<dest>'") }
    if second == nil, keyspace.given == nil, repository.repo == nil, !PathText.exists(dest.text),
      dest.text.contains(":"),
      (try? ChannelSelection.parse(dest.text)) != nil
    {
      throw ValidationError("DEST is missing: streamdiff pull \(dest.text) DEST")
    }
    try validateSource(named: try selection)
    try store.validate(for: dest, hasFormat: flags.output.format != .automatic)
    guard dest.rocksDBDirectory == nil else { throw ValidationError("rocksdb:DIR can only be read") }
    if flags.follow, flags.dryRun || dest.isStream {
      throw ValidationError(
        "--follow cannot be used with --dry-run or standard output; see `streamdiff watch`")
    }
    if flags.follow, at != nil, tag == nil, at != VersionChoice.newestName {
      throw ValidationError(
        "--follow cannot be used with --at, unless that names a tag or @newest: only those can move")
    }
    try flags.massDeletion.validate(follows: flags.follow, deletesAnyway: flags.deleteAnyway)
    guard flags.follow || flags.wait == nil || dest.local != nil && !dest.isStream else {
      throw ValidationError(
        "--wait needs --follow, or a directory or a file as DEST, whose lock it waits for")
    }
    let forFollowers: [(flag: String, isGiven: Bool)] = [
      ("--wait-for-keyspace", flags.waitForKeyspace), ("--interval", flags.interval != nil),
      ("--name", flags.name != nil),
    ]
    if !flags.follow, let flag = forFollowers.first(where: \.isGiven)?.flag {
      throw ValidationError("\(flag) needs --follow")
    }
    guard flags.trace == nil else {
      throw ValidationError(
        "--trace: in a pull the server decides; use its `serve --trace DIR`")
    }
    if flags.noDelete || flags.replace, flags.delete || flags.deleteAnyway {
      let other = flags.delete ? "--delete" : "--delete-anyway"
      throw ValidationError(
        "\(flags.replace ? "--replace" : "--no-delete") and \(other) contradict each other")
    }
    try ReportFlags.check(name: flags.name)
    _ = try tunables.requested()
  }

  private func validateSource(named name: ChannelSelection?) throws {
    func refuse(_ condition: Bool, _ message: String) throws {
      if condition { throw ValidationError(message) }
    }
    guard let url = repository.repo else {
      try refuse(reading.root != nil, "--root needs --repo")
      if try reading.backupRead(at: flags.at, channel: name?.channel) != nil {
        return try refuse(flags.follow, "a backup does not change: omit --follow")
      }
      try refuse(
        reading.web.headerFile != nil || reading.keys.acceptDisk != nil,
        "--header-file and --accept-disk need --repo")
      try refuse(reading.keys.areGiven, "--trust and --encrypt-key need --repo")
      try ReportFlags.check(interval: flags.interval)
      return try SnapshotReadOptions(at: flags.at).validate(with: name)
    }
    try refuse(reading.backup != nil, "give either --repo or --backup")
    try refuse(name?.channel != nil && flags.at != nil, "give either NAME:CHANNEL or --at")
    try refuse(
      server.tokenFile != nil || server.login, "a token has no effect with --repo, which needs no server")
    try refuse(
      server.server != nil || server.remote != nil || server.zone != nil,
      "--repo needs no server: omit --server, --remote and --zone")
    if let setting = tunables.firstForServers {
      throw ValidationError("--\(setting.name) is a request to a server, and has no effect with --repo")
    }
    try refuse(
      flags.name != nil,
      "--name has no effect with --repo: readers of a repository do not report, so `rollout status` does not list them"
    )
    try refuse(
      flags.follow && tag != nil && at.flatMap { RepositoryHead.Selector($0) } != nil,
      "--follow cannot be used with a time in --at: only a tag can move")
    try refuse(flags.interval?.duration == .zero, "--interval must be above zero")
    try refuse(
      reading.root != nil && flags.follow, "--root names one state, so --follow needs --trust instead")
    _ = try RepositoryRead(url, reading, at: at)
  }

  func run(on connection: Connection) async throws {
    let check = flags.exclusions.makeChangeCheck()
    let patterns = try flags.exclusions.sent(selecting: flags.paths).texts
    tunables.warnWithoutEffect()
    do {
      var runner = PullRunner(
        connection: connection, keyspace: keyspace.name, tag: tag, dest: dest,
        options: options(excluding: patterns), observer: server.observer, follows: flags.follow,
        name: flags.name, interval: flags.interval?.duration)
      runner.observer.listsChanges = flags.verbose
      runner.pinned = tag == nil ? at : nil
      runner.waitsForKeyspace = flags.waitForKeyspace
      runner.followsDeadlines = store.ttl
      runner.beforeRound = check
      runner.backup = try reading.backupRead(at: at)
      let stored = try repository.repo.map { try RepositoryRead($0, reading, at: at) }
      let name: KeyspaceName? = keyspace.given == nil && keyspace.name == .default ? nil : keyspace.name
      runner.openRepository = { [acceptsLoss = flags.acceptLoss] in
        try stored?.open(name, pollingEvery: $0, acceptsLoss: acceptsLoss)
      }
      try await runner.run(to: store.location(dest, server, for: .pull(allowsEviction: flags.allowEviction)))
    } catch {
      if flags.follow, !flags.waitForKeyspace, let failure = error as? ClientFailure,
        failure.cause == .missing, repository.repo == nil
      {
        throw Exit.because(
          of: failure, on: connection, adding: "; --wait-for-keyspace waits for its first push")
      }
      if !flags.follow, flags.wait?.duration ?? .zero == .zero,
        (error as? ClientFailure)?.cause == .destinationLocked
      {
        throw Exit.because(of: error, on: connection, adding: ", or pass --wait TIME")
      }
      throw Exit.because(of: error, on: connection)
    }
  }

  private func options(excluding patterns: [String]) -> PullOptions {
    var options = PullOptions(exclude: patterns, isDryRun: flags.dryRun)
    options.flagPatterns = flags.exclusions.exclude
    options.paths = flags.paths
    options.deletions = flags.noDelete || flags.replace ? .none : flags.deleteAnyway ? .allowed : .guarded
    options.deletesOtherFiles = flags.delete
    options.replacesOtherFiles = flags.replace
    options.acceptsLoss = flags.acceptLoss
    options.format = flags.output.format
    options.keyField = flags.output.key
    options.cache.readsEverything = flags.checksum
    options.requestedSettings = tunables.given
    options.stopsOnMassDeletion = flags.massDeletion.stopOnMassDeletion
    if let wait = flags.wait?.duration {
      options.wait = wait
      if !flags.follow { options.lockWait = wait }
    }
    options.inputs = reading.inputs + flags.exclusions.inputs
    return options
  }
}
