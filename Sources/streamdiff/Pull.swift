import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffStores
import StreamDiffTransport

struct Pull: KeyspaceCommand {
  static let configuration = CommandConfiguration(
    commandName: "pull",
    abstract: "Copy a keyspace to a directory, a file, etcd or Redis.",
    discussion: """
      Examples:
        streamdiff pull ./copy --keyspace site
        streamdiff pull ./copy --keyspace site --follow
        streamdiff pull users.ndjson --keyspace users
        streamdiff pull ./copy --repo https://cdn.example.com/site --trust key.pub

      Only what differs is fetched, and each file has its old or its new content, whatever happens. In a directory, a pull \
      deletes and replaces only unedited files that an earlier pull wrote. It lists other files that are in the way, and \
      exits with 2; --delete makes DEST equal to the keyspace. --follow always undoes edits of the keyspace's files.

      A pull that has no record of earlier pulls into DEST lists the files that the keyspace lacks or has with other \
      content, and exits with 2. --delete and --no-delete both replace the latter, and say what to do with the former.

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
      needs --trust or --root. If the repository has only one keyspace, --keyspace is not needed.

      More examples:
        streamdiff pull /srv/site --keyspace site --atomic --follow --exec 'systemctl reload nginx'
        streamdiff pull /srv/site --keyspace site --atomic --follow --at stable --unattended
        streamdiff pull /models/bert --keyspace bert --atomic --wait 30m
        streamdiff pull ./copy --keyspace site --dry-run
        streamdiff pull ./copy --keyspace site --exclude '*.log' --exclude /cache/
        streamdiff pull orders.ndjson --values --keyspace orders
        streamdiff pull disk.img --file --keyspace disk
        streamdiff pull - --keyspace users | grep berlin
        streamdiff pull redis://127.0.0.1:6379 --prefix user: --keyspace users

      \(Exit.table)
      """)

  @OptionGroup(title: "Pull") var flags: Flags
  @OptionGroup(title: "Deployment") var deployment: DeploymentFlags
  @OptionGroup(title: "Deployment") var reports: ReportFlags
  @OptionGroup(title: "Repository") var repository: PullRepositoryOptions
  @OptionGroup(title: "Repository") var reading: RepositoryReadFlags
  @OptionGroup(title: "Connection") var server: ServerOptions
  @OptionGroup(title: "Adaptation (requested from the server)") var tunables: TunableOptions
  @OptionGroup(title: "etcd and Redis") var store: StoreOptions
  @Argument(
    help: "A directory, a file of NDJSON, etcd://HOST:PORT, redis://HOST:PORT, or - for standard output.")
  var dest: LocationArgument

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
    @Flag(help: "Delete nothing, not even what an earlier pull wrote.") var noDelete = false
    @Flag(help: "Allow deletion of more than half of DEST.") var deleteAnyway = false
    @Flag(help: "Pull even if the source was restored to an older state, or holds an unfinished push.")
    var acceptLoss = false
    @Flag(help: "Write to a Redis that lacks the space. If it evicts keys, the exit code is still 1.")
    var allowEviction = false
    @Flag(help: "Only list what would be written and deleted.") var dryRun = false
    @Flag(name: .shortAndLong, help: "List each change as it is made.") var verbose = false
    @Flag(help: "Keep running, and pull again after every change.") var follow = false
    @Flag(help: "With --follow, wait for the first push.") var waitForKeyspace = false
    @Option(
      help: ArgumentHelp(
        "How long to wait for another pull that writes to DEST (default: not at all), and for a running "
          + "directory push (default: 60s). With --follow, only the latter.",
        valueName: "60s|5m"))
    var wait: TimeSpan?
    @OptionGroup var massDeletion: MassDeletionOptions
    @Option(
      name: .customLong("path"), parsing: .singleValue,
      help: ArgumentHelp("Pull only this part, to DEST/SUBDIR. Repeatable.", valueName: "subdir"))
    var paths: [String] = []
    @OptionGroup var exclusions: ExcludeOptions
    @Option(help: .hidden) var trace: String?

    /// The tag that `--at` names, if it is one.
    var tag: VersionTag? { at.flatMap { VersionTag($0) } }

    /// What `--at` pins on a server. The pull resolves a tag itself, because that may move.
    var snapshot: SnapshotReadOptions {
      var options = SnapshotReadOptions()
      options.at = tag == nil ? at : nil
      return options
    }
  }

  var keyspace: KeyspaceOptions {
    get { flags.keyspace }
    set { flags.keyspace = newValue }
  }

  func validate() throws {
    try store.validate(for: dest, hasFormat: flags.output.format != .automatic)
    guard dest.rocksDBDirectory == nil else { throw ValidationError("rocksdb:DIR can only be read") }
    if flags.follow, flags.dryRun || dest.isStream {
      throw ValidationError(
        "--follow cannot be used with --dry-run or standard output; see `streamdiff watch`")
    }
    if flags.follow, flags.at != nil, flags.tag == nil, flags.at != VersionChoice.newestName {
      throw ValidationError(
        "--follow cannot be used with --at, unless that names a tag or @newest: only those can move")
    }
    try flags.massDeletion.validate(
      follows: flags.follow || deployment.atomic, deletesAnyway: flags.deleteAnyway)
    guard flags.follow || flags.wait == nil || dest.local != nil && !dest.isStream else {
      throw ValidationError(
        "--wait needs --follow, or a directory or a file as DEST, whose lock it waits for")
    }
    guard flags.follow || !flags.waitForKeyspace else {
      throw ValidationError("--wait-for-keyspace needs --follow")
    }
    guard flags.follow || !deployment.unattended else { throw ValidationError("--unattended needs --follow") }
    guard !(flags.acceptLoss && deployment.unattended) else {
      throw ValidationError(
        "--accept-loss cannot be used with --unattended: give it to one pull without --follow")
    }
    guard flags.trace == nil else {
      throw ValidationError(
        "--trace: in a pull the server decides; use its `serve --trace DIR`")
    }
    if flags.noDelete, flags.delete || flags.deleteAnyway {
      let other = flags.delete ? "--delete" : "--delete-anyway"
      throw ValidationError("--no-delete and \(other) contradict each other")
    }
    guard !(flags.noDelete && deployment.atomic) else {
      throw ValidationError("--no-delete would mix versions: omit it, or --atomic")
    }
    guard !(flags.delete && deployment.atomic) else {
      throw ValidationError(
        "--delete has no effect with --atomic, whose new tree holds only the keyspace's files")
    }
    try validateReports()
    try validateRepository()
    _ = try tunables.requested()
  }

  func run(on connection: Connection) async throws {
    let check = flags.exclusions.makeChangeCheck()
    let patterns = try flags.exclusions.sent(selecting: flags.paths).texts
    tunables.warnWithoutEffect()
    do {
      var runner = PullRunner(
        connection: connection, keyspace: keyspace.name, tag: flags.tag, dest: dest,
        options: options(excluding: patterns), observer: server.observer, follows: flags.follow,
        name: reports.name, interval: reading.interval?.duration)
      runner.observer.listsChanges = flags.verbose
      runner.pinned = flags.snapshot.at
      runner.waitsForKeyspace = flags.waitForKeyspace
      runner.followsDeadlines = store.ttl
      runner.beforeRound = check
      runner.repositoryURL = repository.repo
      runner.backup = try backupRead()
      runner.openRepository = { try repositoryPull() }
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
      let couldWait = flags.follow && deployment.atomic && !deployment.unattended
      let hint = "; with --unattended, the pull retries after any failure but wrong usage"
      throw Exit.because(of: error, on: connection, adding: couldWait ? hint : "")
    }
  }

  private func options(excluding patterns: [String]) -> PullOptions {
    var options = PullOptions(exclude: patterns, isDryRun: flags.dryRun)
    options.paths = flags.paths
    options.deletions = flags.noDelete ? .none : flags.deleteAnyway ? .allowed : .guarded
    options.deletesOtherFiles = flags.delete
    options.acceptsLoss = flags.acceptLoss
    options.format = flags.output.format
    options.keyField = flags.output.key
    options.cache.readsEverything = flags.checksum
    options.deployment = deployment.options
    options.requestedSettings = tunables.given
    options.stopsOnMassDeletion = flags.massDeletion.stopOnMassDeletion
    if let wait = flags.wait?.duration {
      options.wait = wait
      if !flags.follow { options.lockWait = wait }
    }
    options.inputs = inputs
    return options
  }

  /// The files that flags name. The client adds its TLS files.
  private var inputs: [PullInput] {
    let files = [
      PullInput("--trust", repository.keys.trust), PullInput("--encrypt-key", repository.keys.encryptKey),
      PullInput("--header-file", repository.web.headerFile),
    ]
    return (files + flags.exclusions.excludeFrom.map { PullInput("--exclude-from", $0) }).compactMap(\.self)
  }

}
