import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffStores
import StreamDiffTransport

struct Pull: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "pull",
    abstract: "Deploy a version, or make a directory, a file, etcd or Redis equal to a keyspace.",
    discussion: """
      Examples:
        streamdiff pull ./copy --keyspace site
        streamdiff pull ./copy --keyspace site --follow
        streamdiff pull users.ndjson --keyspace users
        streamdiff pull ./copy --repo https://cdn.example.com/site --trust key.pub

      Only what differs is fetched, and each file has its old or its new content, whatever happens. A pull that would \
      delete more than half of DEST changes nothing and exits with 5.

      After an interruption, run the same command again: it continues partial files. A DEST that does not exist is \
      created: a directory, or a file of NDJSON in key order. If DEST is a link to a file, that file is written; "-" \
      prints the lines.

      A pull that would delete more than half of the files or lines in DEST, or anything because the keyspace is \
      empty, changes nothing and exits with 5. Entries that DEST cannot hold, or that are incomplete in the \
      keyspace, are skipped and listed; all others are pulled, and the exit code is 2.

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
        "Read a version (v12 or a tag) or a snapshot (its index); with --repo, a version, a tag or a time. With --follow, a tag.",
        valueName: "version"))
    var at: String?
    @OptionGroup var output: DestinationFormatOptions
    @Flag(help: "Read every file of DEST, even if the scan cache shows it unchanged.") var checksum = false
    @Flag(help: "Keep what only DEST has.") var noDelete = false
    @Flag(help: "Allow deletion of more than half of DEST.") var deleteAnyway = false
    @Flag(help: "Write to a Redis that lacks the space. If it evicts keys, the exit code is still 1.")
    var allowEviction = false
    @Flag(help: "Only list what would be written and deleted.") var dryRun = false
    @Flag(name: .shortAndLong, help: "List each change as it is made.") var verbose = false
    @Flag(help: "Keep running, and pull again after every change.") var follow = false
    @Flag(help: "With --follow, wait for the first push.") var waitForKeyspace = false
    @Option(
      help: ArgumentHelp(
        "How long to wait for another pull that writes to DEST (default: not at all). With --follow, how long a round "
          + "waits for a running directory push (default: 60s).",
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

  func validate() throws {
    try store.validate(for: dest, hasFormat: flags.output.format != .automatic)
    guard dest.rocksDBDirectory == nil else { throw ValidationError("rocksdb:DIR can only be read") }
    if flags.follow, flags.dryRun || dest.isStream {
      throw ValidationError(
        "--follow cannot be used with --dry-run or standard output; see `streamdiff watch`")
    }
    if flags.follow, flags.at != nil, flags.tag == nil {
      throw ValidationError("--follow cannot be used with --at, unless that names a tag: only a tag can move")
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
    guard flags.trace == nil else {
      throw ValidationError(
        "--trace: in a pull the server decides; use its `serve --trace DIR`")
    }
    guard !(flags.noDelete && flags.deleteAnyway) else {
      throw ValidationError("--no-delete and --delete-anyway contradict each other")
    }
    try validateReports()
    try validateRepository()
    _ = try tunables.requested()
  }

  func run() async throws { try await run(keepingHolds: false, settingAside: false) }

  /// See `DeploymentOptions.keepsHolds` and `setsAside`.
  func run(keepingHolds: Bool, settingAside: Bool) async throws {
    let check = flags.exclusions.makeChangeCheck()
    let patterns = try flags.exclusions.sent(selecting: flags.paths).texts
    MisplacedPatterns.warn(of: patterns, in: dest, subdirectory: deployment.atomic ? "current" : "")
    tunables.warnWithoutEffect(isRequest: true)
    do {
      var options = PullOptions(exclude: patterns, isDryRun: flags.dryRun)
      options.paths = flags.paths
      if flags.verbose { options.onChange = { print($0.line(isJSON: server.json)) } }
      options.deletions = flags.noDelete ? .none : flags.deleteAnyway ? .allowed : .guarded
      options.format = flags.output.format
      options.keyField = flags.output.key
      options.cache.readsEverything = flags.checksum
      options.deployment = deployment.options
      options.deployment?.name = reports.name
      options.deployment?.keepsHolds = keepingHolds
      options.deployment?.setsAside = settingAside
      options.requestedSettings = tunables.given
      options.stopsOnMassDeletion = flags.massDeletion.stopOnMassDeletion
      if let wait = flags.wait?.duration {
        if flags.follow { options.wait = wait } else { options.lockWait = wait }
      }
      options.inputs = inputs
      let location = try store.location(dest, server, for: .pull(allowsEviction: flags.allowEviction))
      // A signal cancels these pulls, which also ends the command of --exec.
      let isCancelled = flags.follow || deployment.atomic
      let signals = SignalHandler.signalsWithHangUp
      let observer = TerminalObserver(
        showsProgress: !server.json, listsChanges: flags.verbose, handlesSignals: !isCancelled,
        signals: signals)
      if flags.follow {
        return try await SignalHandler.ending(on: signals) { [options] in
          try await follow(to: location, options, observer, beforeRound: check)
        }.get()
      }
      let once = { @Sendable [options] in try await pull(to: location, options, observer) }
      let result = isCancelled ? try await SignalHandler.ending(on: signals, once).get() : try await once()
      if let refusal = result.refusal { throw refusal }
      if result.skippedCount > 0 { throw Exit.partial }
      if result.deployed?.activationFailure != nil { throw Exit.failed }
    } catch {
      if server.json, let refusal = error as? ClientFailure,
        [.unfinishedPush, .switchHeld, .versionRejected].contains(refusal.cause)
      {
        print(DeploymentOutput.json(refusal: refusal).text)
      }
      if flags.follow, !flags.waitForKeyspace, let failure = error as? ClientFailure,
        failure.cause == .missing, repository.repo == nil
      {
        Output.complain(
          "\(failure.detail); --wait-for-keyspace waits for its first push")
        throw Exit.code(of: failure)
      }
      if !flags.follow, flags.wait?.duration ?? .zero == .zero,
        (error as? ClientFailure)?.cause == .destinationLocked
      {
        throw Exit.because(of: error, adding: ", or pass --wait TIME")
      }
      if keepingHolds, let failure = error as? ClientFailure, failure.kind == .failed,
        failure.cause == .refusal
      {
        Output.complain("\(failure.detail), and so does this command with --accept-loss")
        throw Exit.refused
      }
      let couldWait = flags.follow && deployment.atomic && !deployment.unattended
      let hint = "; with --unattended, a follower retries after any failure but wrong usage"
      throw Exit.because(of: error, adding: couldWait ? hint : "")
    }
  }

  /// The files that flags name. The client adds its TLS files.
  private var inputs: [PullInput] {
    let files = [
      PullInput("--trust", repository.keys.trust), PullInput("--encrypt-key", repository.keys.encryptKey),
      PullInput("--header-file", repository.web.headerFile),
      PullInput("the remotes file", Remotes.selected == nil ? nil : Remotes.path),
    ]
    return (files + flags.exclusions.excludeFrom.map { PullInput("--exclude-from", $0) }).compactMap(\.self)
  }

  /// - Parameter requests: those to a repository; `nil` for a pull from a server.
  func report(_ result: PullResult, of keyspace: KeyspaceName, requests: Int? = nil, time: UInt64? = nil) {
    let deploys = deployment.atomic && !flags.dryRun
    defer { DeploymentOutput.complain(about: result.deployed) }
    if server.json {
      var members = deploys ? DeploymentOutput.members(result.deployed) : []
      if let requests { members += [("keyspace", .string("\(keyspace)")), ("requests", .number(requests))] }
      if let time { members.append(("version_time", .string(readable(timestamp: time)))) }
      return print(result.json(adding: members).text)
    }
    for change in result.changes { print(change.plannedText) }
    let what = flags.dryRun ? "would pull" : "pulled"
    let part =
      flags.paths.map { printable(PathText.bytes($0)) }.joined(separator: ", ")
      + (flags.paths.isEmpty ? "" : " of ")
    print(result.summary.text("\(what) \(part)\(keyspace) to \(PathText.display(dest.text))"))
    if let requests {
      let date = time.map { "; that version is from \(readable(timestamp: $0))" } ?? ""
      print("read \(result.version.map { "v\($0) of " } ?? "")the repository in \(requests) requests\(date)")
    }
    if result.patches > 0 {
      print("applied \(result.patches == 1 ? "a patch" : "\(result.patches) patches")")
    }
    if let reason = result.patchFailure, requests == nil {
      print("compared, because the server's patch did not apply: \(reason)")
    } else if let reason = result.patchFallback {
      print("compared\(result.patches > 0 ? " the other files" : ""), because \(reason)")
    }
    if result.deleted > 0 { print("\(flags.dryRun ? "would delete" : "deleted") \(result.deleted)") }
    if deploys { print(DeploymentOutput.text(result.deployed)) }
    guard result.skippedCount > 0 else { return }
    Output.complain("skipped \(result.skippedCount)\(deploys ? "" : ", and pulled all others"):")
    for entry in result.skipped { Output.note("  \(printable(entry.path)): \(entry.reason)\n") }
    let more = result.skippedCount - result.skipped.count
    if more > 0 { Output.note("  and \(more) more\n") }
  }

  private func pull(to location: TransferLocation, _ options: PullOptions, _ observer: TerminalObserver)
    async throws -> PullResult
  {
    if let stored = try repositoryPull() {
      let result = try await stored.run(to: location, options: options, observer: observer.counting(stored))
      report(result)
      return result.pulled
    }
    let keyspace = flags.keyspace.name
    let result = try await reporting(over: server.client(), about: location) { client, reporter in
      try await flags.snapshot.read(keyspace, with: client) {
        try await PullDriver(
          ServerSource($0, keyspace, at: flags.tag), to: location, options, observer, reporter: reporter
        ).pull()
      }
    }
    report(result, of: keyspace)
    return result
  }

  private func follow(
    to location: TransferLocation, _ options: PullOptions, _ observer: TerminalObserver,
    beforeRound: @escaping @Sendable () async throws -> Void
  ) async throws {
    var following = Following(options) { Output.complain($0) }
    (following.waitsForKeyspace, following.followsDeadlines, following.reports) = (
      flags.waitForKeyspace, store.ttl, true
    )
    if let stored = try await waitingForCredentials(repositoryPull) {
      let source = RepositorySource(stored, following: following, interval: reading.interval?.duration)
      return try await PullDriver(
        source, to: location, options, observer.counting(stored), beforeRound: beforeRound
      ).follow {
        report(source.complete($0, warn: observer.warn))
      }
    }
    try await reporting(over: waitingForCredentials { try server.client() }, about: location) {
      client, reporter in
      following.heartbeats = reading.interval.map { ($0.duration, reporter) }
      let source = ServerSource(client, flags.keyspace.name, at: flags.tag, following: following)
      try await PullDriver(
        source, to: location, options, observer, reporter: reporter, beforeRound: beforeRound
      ).follow {
        report($0, of: flags.keyspace.name)
      }
    }
  }

  /// An unattended follower waits for a key that is still missing, and for a certificate that is not valid by its clock.
  private func waitingForCredentials<Value>(_ open: () throws -> Value) async throws -> Value {
    guard deployment.unattended else { return try open() }
    // Waiting cannot correct an address, or a connection that would not be encrypted.
    if let url = repository.repo {
      _ = try RepositoryAddress(url)
    } else if try server.security.files(remote: Remotes.selected) == nil {
      return try open()
    }
    var backoff = Backoff(from: .seconds(1), to: .seconds(60))
    var reported: String?
    while true {
      do { return try open() } catch  where !(error is ValidationError) {
        let detail = ClientFailure(error).detail
        if exchange(&reported, with: detail) != detail { Output.complain("\(detail); trying again") }
      }
      try await backoff.wait()
    }
  }

  /// If the entries go to standard output, all else goes to standard error.
  private func print(_ text: String) { dest.isStream ? Output.note(text + "\n") : Output.print(text) }
}
