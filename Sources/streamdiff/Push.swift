import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffStores
import StreamDiffTransport

struct Push: NamedCommand {
  static let configuration = CommandConfiguration(
    commandName: "push",
    abstract: "Make a keyspace equal to a directory, a file, etcd or Redis.",
    discussion: """
      Examples:
        streamdiff push ./site site
        streamdiff push ./site site --follow --exclude '*.log'
        streamdiff push ./site site --atomic --tag release-42
        streamdiff push users.ndjson users

      Only what differs is sent. A push that would delete more than half of the keyspace changes nothing and exits \
      with 5.

      SOURCE is a directory, or a file of lines {"key":…,"value":…} (key_base64, value_base64 for binary; the \
      last line of a key wins). SOURCE wins over what others write meanwhile: such entries are \
      compared again before they are overwritten, at most three times, and listed if they still differ. A directory \
      keyspace has one writer at a time: another push waits, then reads SOURCE again.

      Deletions come last, after SOURCE has been read. A push that would delete more than half of the files \
      or entries in the keyspace, by number or for files by size, or anything because SOURCE is empty, \
      changes nothing and exits with 5; renamed files do not count. Files of SOURCE that cannot be read, or that keep \
      changing, are listed and keep their copies in the keyspace; the push completes without them, and exits with 1.

      The producer of a pipe can die halfway, so a push from "-" deletes only with --delete. Without --delete or \
      --no-delete, it lists the keys that it has kept, and exits with 2 if there are any.

      --atomic makes the keyspace versioned, permanently: readers see the previous version until the push publishes \
      the next one, later pushes are atomic too, and put and delete are refused. A push that fails, or cannot read a \
      file, publishes nothing. While the previous version stays retained, a file is not counted as deleted if one of \
      similar size replaces it under another number or hash. See `streamdiff help version`.

      Large files with many small changes travel as a patch if their previous version is at hand. A push remembers \
      its SOURCE, and the next one from another path uses it where that pays. --base names such a copy, and \
      --keep-base keeps one in the cache directory, for a SOURCE that is overwritten.

      Symbolic links travel as links, with a warning if relative ones leave SOURCE. --copy-links sends what they lead \
      to, as a snapshot of the Hugging Face cache needs. Dead links, loops and links to this command's credentials \
      then count as unreadable. Any other file that you can read may be sent, so use it only on a SOURCE that you trust.

      A file that is open for writing is listed and not sent, unless it has been idle for a minute and is no shorter than \
      its copy; the exit code is 2, and --atomic publishes nothing. Without --atomic, an open file that has only grown is \
      sent. A SQLite database is sent together with its -wal and -journal files, unless one of them changes meanwhile or \
      is left out. --allow open-files and --allow databases send such files as they are.

      The push exits with 5 before any change for these dangers, unless --allow names them:
        ignored        a file that SOURCE/.streamdiffignore names; give
                       that file to --exclude-from to obey it
        withdrawn      content that was rolled back from the --tag
        credentials    this command's token or keys, or a private key
                       beside its CA file
        git            .git, for a repository that is not encrypted
        repeated-keys  records with the same --key

      A new keyspace remembers --archive, so later pushes need not repeat it.

      --repair makes each server in --server read the keyspace and its retained versions, and sends only the pieces \
      that are damaged there. SOURCE may be any old copy. If damage remains, the exit code is 3.

      --repo publishes SOURCE as a new version of a repository, without a server and with the rules of --atomic. Its \
      other keyspaces stay. See `streamdiff help repo`.

      --exclude skips matching paths on both sides: they are not read, sent or deleted. A pattern without "/" \
      matches any name in a path, one with "/" the path relative to SOURCE; everything below a matching directory \
      is excluded too. "*" and "?" match characters except "/", "**" any characters, "**/" any number of \
      directories, [a-z] and [!a-z] a set; a trailing "/" matches only directories; "\\" escapes the next \
      character. In NDJSON, keys are treated as paths.

      More examples:
        streamdiff push orders.ndjson orders --key id
        streamdiff push ./build-42 app --base ./build-41
        streamdiff push ./checkpoint model --keep-base --follow
        streamdiff push hub/models--gpt2/snapshots/607a30d gpt2 --copy-links
        streamdiff push disk.img disk --file
        streamdiff push /srv/root root --archive
        zcat users.ndjson.gz | streamdiff push - users
        streamdiff push etcd://127.0.0.1:2379 app --prefix /app/
        streamdiff push rocksdb:/var/lib/app/db app --follow
        streamdiff push ./site site --repo s3://www/site --sign-key sign.key
        streamdiff push ./site site --dry-run
        streamdiff push ./site site --repair
        streamdiff push ./site site --exclude '*.log' --exclude /cache/

      \(Exit.table)
      """)

  @OptionGroup(title: "Push") var flags: Flags
  @OptionGroup(title: "Versions") var versions: PublishOptions
  @OptionGroup(title: "Repository") var repository: PushRepositoryOptions
  @OptionGroup(title: "Connection") var server: ServerOptions
  @OptionGroup(title: "Adaptation") var tunables: TunableOptions
  @OptionGroup(title: "etcd, Redis and RocksDB") var store: StoreOptions
  @Argument(
    help:
      "A directory, a file of NDJSON, an export file, etcd://HOST:PORT, redis://HOST:PORT, rocksdb:DIR, or - for standard input."
  ) var source: LocationArgument
  @Argument(help: Versions.nameHelp, transform: ChannelSelection.parse) var name: ChannelSelection?

  struct Flags: ParsableArguments {
    @OptionGroup var keyspace: KeyspaceOptions
    @Option(
      help: ArgumentHelp("The keyspace to take from an export file. Default: --keyspace.", valueName: "name"))
    var fromKeyspace: String?
    @OptionGroup var input: SourceFormatOptions
    @Option(
      help: ArgumentHelp(
        "A local copy of the keyspace's current content, such as the previous build: send only a patch against it.",
        valueName: "old"))
    var base: String?
    @Flag(
      help: "Keep a private copy of SOURCE, so that the next push is a patch even if SOURCE is overwritten.")
    var keepBase = false
    @Flag(help: "Read every file, even if the scan cache shows it unchanged.") var checksum = false
    @Flag(help: "Only heal damaged content on the server from SOURCE. Publishes and deletes nothing.")
    var repair: Bool = false
    @Flag(help: "Delete what standard input lacks. Other sources need no flag.")
    var delete: Bool = false
    @Flag(help: "Keep what only the keyspace has.") var noDelete = false
    @Flag(help: "Allow deletion of more than half of the keyspace.") var deleteAnyway = false
    @OptionGroup var allowed: AllowOptions
    @Flag(help: "Read a Redis replica that has lost its primary, or a Redis that is evicting keys.")
    var allowStale = false
    @Flag(help: "Overwrite what others write meanwhile without comparing it first.") var force = false
    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "How long to wait for another push that writes the same directory keyspace; 0s: do not wait.",
        valueName: "10m|30s"))
    var wait = TimeSpan(.seconds(600))
    @Flag(help: "Only list what would be written and deleted.") var dryRun = false
    @Flag(name: .shortAndLong, help: "List each change as it is sent, and sum up what the controller did.")
    var verbose = false
    @Flag(help: "Keep running, and push again after every change.") var follow = false
    @Option(
      help: ArgumentHelp(
        "With --follow, push only after SOURCE has been quiet this long.", valueName: "5s|1m"))
    var settle: TimeSpan?
    @OptionGroup var massDeletion: MassDeletionOptions
    @OptionGroup var exclusions: ExcludeOptions
    @Option(
      help: ArgumentHelp(
        "Write every decision of the controller and its inputs, as NDJSON.", valueName: "file"))
    var trace: String?
  }

  var keyspace: KeyspaceOptions {
    get { flags.keyspace }
    set { flags.keyspace = newValue }
  }

  var selection: ChannelSelection? { name }
  var readsBackup: Bool { repository.repo != nil }

  func validate() throws {
    if let name, name.channel != nil {
      throw ValidationError("a push moves no channel: use `streamdiff publish SOURCE \(name.name)`")
    }
    try validateRepair()
    try store.validate(for: source, hasFormat: flags.input.format != .automatic)
    try flags.input.validateLinks(for: source)
    if flags.follow, flags.base != nil {
      throw ValidationError(
        "--base describes the keyspace before one push, so it cannot be used with --follow: use --keep-base")
    }
    if flags.follow, flags.dryRun { throw ValidationError("--follow cannot be used with --dry-run") }
    if flags.follow, source.isStream || source.local == nil && source.rocksDBDirectory == nil {
      throw ValidationError(
        "--follow needs a directory, --file or rocksdb:DIR")
    }
    guard flags.settle == nil || flags.follow && source.rocksDBDirectory == nil else {
      throw ValidationError("--settle needs --follow, and a directory or --file")
    }
    if flags.follow, versions.ifRoot != nil || versions.tag != nil {
      throw ValidationError(
        "--follow publishes many versions: leave out --if-root and --tag")
    }
    try flags.massDeletion.validate(follows: flags.follow, deletesAnyway: flags.deleteAnyway)
    if let name = flags.fromKeyspace, KeyspaceName(name) == nil {
      throw ValidationError("'\(name)' is not a keyspace name")
    }
    if flags.noDelete, flags.delete || flags.deleteAnyway {
      let other = flags.delete ? "--delete" : "--delete-anyway"
      throw ValidationError("--no-delete and \(other) contradict each other")
    }
    if let trace = flags.trace, PathIdentity.isWithin(trace, source.rocksDBDirectory ?? source.text) {
      throw ValidationError("--trace \(trace) is inside \(source.text): choose another path")
    }
    _ = try tunables.settings()
    _ = try flags.allowed.dangers(among: Danger.ofPush)
    try validateRepository()
  }

  func patterns() throws -> [String] {
    let patterns = try flags.exclusions.patterns()
    var options = PushOptions(exclude: patterns)
    do {
      _ = try options.exclusions(for: source.local)
      options.format = flags.input.format
      if flags.keepBase { options.baseKeeping = .always }
      try options.checkKeptBase(of: source.local)
    } catch {
      throw ValidationError(error.detail)
    }
    return patterns
  }

  /// The credentials and CA files that flags, variables and the remote name, whether or not this push needs them. A repository
  /// adds its own.
  func secrets(of connection: Connection) -> [PullInput] {
    let keys: [PullInput?] = [
      PullInput("--sign-key", repository.keys.signKey, isSecret: true),
      PullInput("--encrypt-key", repository.keys.reading.encryptKey, isSecret: true),
    ]
    return keys.compactMap(\.self) + connection.secrets
  }

  private var observer: TerminalObserver {
    TerminalObserver(showsProgress: !server.json, listsChanges: flags.verbose)
  }

  func run(on connection: Connection) async throws {
    let check = flags.follow ? flags.exclusions.makeChangeCheck() : nil
    let patterns = try patterns()
    tunables.warnWithoutEffect()
    do {
      if flags.repair { return try await repair(excluding: patterns, observer: observer, on: connection) }
      let file = try flags.trace.map { path throws(ClientFailure) in
        try TraceFile(path) { Output.complain($0) }
      }
      let outcome = await SignalHandler.ending {
        try await push(excluding: patterns, afterScan: check, file?.trace, on: connection)
      }
      await file?.close()
      let result = try outcome.get()
      report(result)
      if let refusal = result.refusal { throw refusal }
      if result.hasFailed { throw Exit.failed }
      if result.unsupported.count > 0 || !result.kept.isEmpty || !result.held.isEmpty { throw Exit.partial }
    } catch {
      throw exit(after: error, on: connection)
    }
  }

  func options(excluding patterns: [String], on connection: Connection) throws -> PushOptions {
    var options = PushOptions(exclude: patterns, isDryRun: flags.dryRun)
    options.flagPatterns = flags.exclusions.exclude
    if flags.verbose { options.onChange = { Output.print($0.line(isJSON: server.json)) } }
    options.deletions = flags.noDelete ? .none : flags.deleteAnyway ? .allowed : .guarded
    options.deletesFromPipe = flags.delete
    options.allowed = try flags.allowed.dangers(among: Danger.ofPush)
    options.format = flags.input.format
    (options.copiesLinks, options.secrets) = (flags.input.copyLinks, secrets(of: connection))
    options.cache.readsEverything = flags.checksum
    options.overwrites = flags.force
    options.base = flags.base
    if flags.keepBase { options.baseKeeping = .always }
    options.exportedKeyspace = flags.fromKeyspace.flatMap { KeyspaceName($0) }
    options.wait = flags.wait.duration
    options.settings = try tunables.settings()
    options.typedSettings = tunables.typed
    versions.apply(to: &options)
    if repository.repo != nil { options.isAtomic = true }
    options.refusesGit = repository.repo != nil && repository.keys.reading.encryptKey == nil
    return options
  }

  private func push(
    excluding patterns: [String], afterScan: (@Sendable () async throws -> Void)?, _ trace: AdaptationTrace?,
    on connection: Connection
  ) async throws -> PushResult {
    var options = try options(excluding: patterns, on: connection)
    options.trace = trace
    let series = PushSeries(tally: flags.massDeletion.makeTally(), afterScan: afterScan)
    let followed = try (flags.follow ? source.rocksDBDirectory : nil).map(store.rocksDB)
    let location =
      try followed.map { TransferLocation.external($0) }
      ?? store.location(source, server, for: .push(allowsStale: flags.allowStale))
    return try await withDestination(on: connection) { client in
      func round(_ options: PushOptions, _ purpose: PushPurpose, _ observer: any TransferObserver)
        async throws
        -> PushResult
      {
        try await client.push(
          location, to: flags.keyspace.name, options: options, for: purpose, observer: observer)
      }
      if let followed {
        try await followed.follow({ try await round(options, .round(series), observer) }, onChange: report)
      }
      if flags.follow {
        let follower = PushFollower(
          of: source.text, options: options, series: series, settleTime: flags.settle?.duration ?? .zero,
          observer: observer)
        try await follower.run(round, onChange: report)
      }
      return try await round(options, .single, observer)
    }
  }

  func report(_ result: PushResult) {
    complain(of: result.unread)
    complain(ofKept: result.kept)
    complain(ofHeld: result.held)
    result.unsupported.complain()
    var controller: ControllerOutput?
    if !flags.dryRun, repository.repo == nil {
      tunables.warn(ofIgnoredIn: result)
      controller = ControllerOutput(
        figures: result.summary.controller, given: tunables.given, isSender: true, isVerbose: flags.verbose)
    }
    if server.json {
      let members = result.members(isDryRun: flags.dryRun) + [controller?.member].compactMap(\.self)
      return Output.print(JSON.object(members).text)
    }
    for change in result.changes { Output.print(change.plannedText) }
    let what = flags.dryRun ? "would push" : "pushed"
    let headline =
      "\(what) \(PathText.display(source.text)) to \(flags.keyspace.name)"
      + (result.isPatched ? " as a patch" : "")
    Output.print(
      result.summary.text(headline, isPresentRoot: flags.dryRun, controllerLines: controller?.lines ?? []))
    if result.deleted > 0 { Output.print("\(flags.dryRun ? "would delete" : "deleted") \(result.deleted)") }
    if let version = result.version {
      // Existing content that equals SOURCE becomes v1, so a push that changes nothing may have enabled versions.
      let mayHaveEnabled = versions.atomic && repository.repo == nil && version.number == 1 && !version.isNew
      Output.print(
        version.text + (mayHaveEnabled ? "; keyspace \(flags.keyspace.name) is now versioned" : ""))
      versions.mentionChannels(after: version)
    }
    for line in result.baseLines(isToRepository: repository.repo != nil) { Output.print(line) }
    guard result.stillDiffers else { return }
    Output.complain("others keep changing the same entries; after three rounds these still differ:")
    for name in result.differing { Output.note("  \(printable(name))\n") }
  }

  private func complain(ofKept keys: [[UInt8]]) {
    guard !keys.isEmpty else { return }
    Output.complain(
      "the input lacks \(keys.count) of the keyspace's keys. They stay, because a pipe may end early; give --delete to "
        + "delete them, or --no-delete to keep them:")
    list(keys, limit: PlanSummary.listed) { printable($0) }
  }

  private func complain(ofHeld files: [HeldFile]) {
    guard !files.isEmpty else { return }
    Output.complain(
      "these files are not sent, because their copies might be incomplete, and the keyspace keeps what it has of them; "
        + "\(HeldFile.remedy(for: files)):")
    list(files, limit: skippedLimit) { "\(printable($0.path)): \($0.reason)" }
  }

  private func complain(of unread: [UnreadEntry]) {
    guard !unread.isEmpty else { return }
    Output.complain(
      "could not read \(unread.count) of \(source.text); the keyspace keeps what it has of them, and all others "
        + "\(flags.dryRun ? "would be" : "were") sent:")
    list(unread, limit: skippedLimit) { "\(printable($0.path)): \($0.error.detail)" }
  }

  /// A nightly push beside a busy program must not fill the mail from cron.
  private var skippedLimit: Int { flags.verbose || flags.dryRun ? PlanSummary.listed : 5 }

  private func list<Item>(_ items: [Item], limit: Int, as line: (Item) -> String) {
    for item in items.prefix(limit) { Output.note("  \(line(item))\n") }
    guard items.count > limit else { return }
    Output.note(
      "  and \(items.count - limit) more\(limit < PlanSummary.listed ? ", which --verbose lists" : "")\n")
  }
}
