import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffTransport

/// Switches a machine from one whole tree to the next, in this process or as a service.
struct Deploy: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "deploy",
    abstract: "Keep DEST/current at the version that a channel names.",
    discussion: """
      Examples:
        sudo streamdiff deploy site /srv/site --service
        streamdiff deploy site:canary ./site --exec ./restart --health ./probe
        streamdiff deploy model /models/bert --once

      It asks for the token from `streamdiff invite` unless it has one. It verifies each version before the switch, retries \
      after every failure, and goes back to the last good version if --exec fails or --health never succeeds. Files \
      that the application adds to its tree stay at their paths, except caches.

      A service runs as the owner of DEST. If that is root or streamdiff, or DEST does not exist, it gets a system user of \
      its own. Run the command again to change the service's token. The service keeps its flags, except those for the \
      connection. A flag that you give replaces the saved one, or is added to it if it is repeatable. --reset drops them all.

      NAME alone means the channel stable, so a machine never takes a version that was published only to another channel. \
      A version or a snapshot in --at, --root, --backup and --dry-run imply --once.

      More examples:
        streamdiff deploy site ./site --at v12
        streamdiff deploy site ./site --backup site.export
        streamdiff deploy data ./data --or-newest --path models

      \(Exit.table)
      """)

  @Argument(help: ChannelReference.help, transform: ChannelSelection.parse) var selection: ChannelSelection
  @Argument(help: "A directory; created if missing.", completion: .directory) var dest: String
  @Flag(help: "Write, enable and start a systemd unit.") var service = false
  @Flag(help: "With --service, drop the service's saved flags.") var reset = false
  @Flag(help: "Stop the service, and delete its unit and token. DEST stays.") var remove = false
  @Flag(help: "Deploy the current version, and exit.") var once = false
  @Flag(help: "Only list what would be written and deleted.") var dryRun = false
  @Flag(name: .shortAndLong, help: "List each change as it is made, and sum up what the controller did.")
  var verbose = false
  @OptionGroup(title: "Source") var source: DeploymentSource
  @Option(
    help: ArgumentHelp(
      "Obey each version's .streamdiffdeploy, and so run its publisher's commands.", valueName: "deploy-file"),
    completion: .list(["deploy-file"]))
  var allow: String?
  @Option(
    help: ArgumentHelp(
      "Run before a switch, with the new tree in $STREAMDIFF_TREE. A failure prevents the switch.",
      valueName: "command"))
  var check: String?
  @Option(
    help: ArgumentHelp(
      "Run after --check, in this machine's turn. A rollback skips it.", valueName: "command"))
  var migrate: String?
  @Option(help: ArgumentHelp("Run after a switch. A failure undoes the switch.", valueName: "command"))
  var exec: String?
  @Option(
    help: ArgumentHelp(
      "Run after --exec until it succeeds, and then every few seconds.", valueName: "command"))
  var health: String?
  @Option(
    help: ArgumentHelp(
      "The time for --check, and for --exec until --health succeeds. (default: 10m)", valueName: "time"))
  var execTimeout: TimeSpan?
  @Option(
    help: ArgumentHelp(
      "End --check or --exec this long after a newer version arrives. (default: 20s)", valueName: "time"))
  var execGrace: TimeSpan?
  @Option(
    parsing: .singleValue,
    help: ArgumentHelp("Keep this path across versions, in DEST/shared. Repeatable.", valueName: "path"))
  var shared: [String] = []
  @Option(
    parsing: .singleValue,
    help: ArgumentHelp("Do not carry the application's files that match. Repeatable.", valueName: "glob"))
  var disposable: [String] = []
  @OptionGroup var exclusions: ExcludeOptions
  @Option(
    name: .customLong("path"), parsing: .singleValue,
    help: ArgumentHelp("Deploy only this part, to DEST/current/SUBDIR. Repeatable.", valueName: "subdir"))
  var paths: [String] = []
  @Flag(help: "Also restore an archive's owners, set-id bits, privileged attributes and devices.")
  var archive = false
  @Flag(help: "Read every file of the live tree, even if the scan cache shows it unchanged.")
  var checksum = false
  @Option(
    help: ArgumentHelp(
      "How long to wait for a running push (default: 60s), and with --once for another process that writes to DEST "
        + "(default: 10m).", valueName: "time"))
  var wait: TimeSpan?
  @Option(help: ArgumentHelp("Trees to keep on disk. (default: 2)", valueName: "count")) var keep: Int?
  @Option(help: ArgumentHelp("This machine's name. Default: the host's name.", valueName: "name")) var name:
    String?
  @Option(help: ArgumentHelp("Spread the machines' switches over this time.", valueName: "time")) var spread:
    TimeSpan?
  @Option(
    help: ArgumentHelp(
      "The time between reports to the server, or polls of a repository. (default: 10s)", valueName: "time"))
  var interval: TimeSpan?
  @Flag(help: "Allow deletion of more than half of the files.") var deleteAnyway = false
  @Flag(help: "Apply the deletion guard to reverts too, and to the sum of the last hour's deletions.")
  var stopOnMassDeletion = false
  @Flag(help: "With --once, deploy the version even if its source was restored or replaced.") var acceptLoss =
    false
  @Option(
    help: ArgumentHelp(
      "Write what the server reports about each download, as NDJSON, up to 64 MiB.", valueName: "file"),
    completion: .file())
  var trace: String?
  @OptionGroup(title: "Connection") var server: ServerOptions
  @OptionGroup(title: "Adaptation") var tunables: TunableOptions

  private var target: ChannelReference {
    ChannelReference(selection.channel ?? .stable, of: selection.keyspace)
  }
  /// The flag that makes the command deploy once, if there is one.
  private var singleRun: String? { once ? "--once" : dryRun ? "--dry-run" : source.fixingFlag }

  func validate() throws {
    guard case .path? = LocationArgument(argument: dest).local, !dest.isEmpty else {
      throw ValidationError("give a directory; `streamdiff pull` writes to streams and databases")
    }
    try source.validate(for: selection)
    if let singleRun, service { throw ValidationError("\(singleRun) and --service contradict each other") }
    if archive, service {
      throw ValidationError("--archive needs root, and a service runs without: use a unit of your own")
    }
    if remove, singleRun != nil || reset || archive || !forwarded.isEmpty {
      throw ValidationError("--remove removes the whole service: give it only NAME and DEST")
    }
    if trace != nil, service || remove {
      throw ValidationError(
        "--trace is for a deploy in the foreground; `serve --trace DIR` traces the downloads of a service")
    }
    if let trace, PathIdentity.isWithin(trace, dest) {
      throw ValidationError("--trace \(trace) is inside \(dest): choose another path")
    }
    if reset, !service { throw ValidationError("--reset needs --service") }
    if acceptLoss, singleRun == nil { throw ValidationError("--accept-loss needs --once") }
    if let singleRun, interval != nil { throw ValidationError("--interval has no effect with \(singleRun)") }
    if stopOnMassDeletion, deleteAnyway {
      throw ValidationError("--stop-on-mass-deletion and --delete-anyway contradict each other")
    }
    if let allow, allow != "deploy-file" {
      throw ValidationError("--allow '\(printable(allow.utf8.prefix(80)))': this command takes deploy-file")
    }
    let needsCommand = (exec ?? check ?? migrate ?? health ?? allow) == nil && (!service || reset)
    if needsCommand, execTimeout != nil || execGrace != nil {
      throw ValidationError(
        "--exec-\(execTimeout == nil ? "grace" : "timeout") needs --exec or --check, or --health")
    }
    if execTimeout?.duration == .zero { throw ValidationError("--exec-timeout must be above zero") }
    if health?.allSatisfy(\.isWhitespace) == true {
      throw ValidationError("--health is empty: give it a command")
    }
    if let keep, keep < 1 { throw ValidationError("--keep \(keep): choose at least 1, for the current tree") }
    for pattern in disposable {
      guard let fault = ExcludeFile.misleadingCharacter(in: pattern) else { continue }
      throw ValidationError("--disposable '\(printable(pattern.utf8.prefix(80)))': \(fault)")
    }
    try ReportFlags.check(name: name)
    if source.from == nil { try ReportFlags.check(interval: interval) }
    if interval?.duration == .zero { throw ValidationError("--interval must be above zero") }
    _ = try tunables.requested()
  }

  /// The options that a service's `deploy` takes unchanged.
  private var forwarded: [String] {
    var list = ArgumentList()
    list.add("--allow", allow)
    list.add("--check", check)
    list.add("--migrate", migrate)
    list.add("--exec", exec)
    list.add("--health", health)
    list.add("--exec-timeout", execTimeout)
    list.add("--exec-grace", execGrace)
    list.add("--shared", each: shared)
    list.add("--disposable", each: disposable)
    list.add("--exclude", each: exclusions.exclude)
    list.add("--exclude-from", each: exclusions.excludeFrom.map(PathIdentity.absolute))
    list.add("--path", each: paths)
    list.add("--at", source.at)
    list.add("--or-newest", if: source.orNewest)
    list.add("--checksum", if: checksum)
    list.add("--verbose", if: verbose)
    list.add("--wait", wait)
    list.add("--keep", keep)
    list.add("--name", name)
    list.add("--spread", spread)
    list.add("--interval", interval)
    list.add("--delete-anyway", if: deleteAnyway)
    list.add("--stop-on-mass-deletion", if: stopOnMassDeletion)
    for setting in tunables.given { list.add("--\(setting.name)", setting.value) }
    return list.words
  }

  private func patterns() throws -> [String] { try exclusions.sent(selecting: paths).texts }

  private func options(excluding patterns: [String]) -> PullOptions {
    var deployment = DeploymentOptions()
    if let keep { deployment.keptTrees = keep }
    deployment.shared = shared
    deployment.disposable = disposable
    deployment.spread = spread?.duration ?? .zero
    deployment.obeysDeployFile = allow != nil
    deployment.flags.check = check
    deployment.flags.migrate = migrate
    deployment.flags.exec = exec
    deployment.flags.health = health
    deployment.flags.execTimeout = execTimeout?.duration
    deployment.grace = execGrace?.duration ?? .seconds(20)
    deployment.name = name
    deployment.rollsBackOnFailure = (exec ?? health ?? allow) != nil
    deployment.isUnattended = singleRun == nil
    deployment.keepsHolds = keepsHolds
    deployment.fallsBack = true
    var options = PullOptions(exclude: patterns, isDryRun: dryRun)
    options.flagPatterns = exclusions.exclude
    options.paths = paths
    options.format = archive ? .archive : .automatic
    options.cache.readsEverything = checksum
    options.stopsOnMassDeletion = stopOnMassDeletion
    options.inputs = exclusions.inputs
    if let wait { options.wait = wait.duration }
    options.deployment = deployment
    options.requestedSettings = tunables.given
    options.deletions = deleteAnyway ? .allowed : .guarded
    options.acceptsLoss = acceptLoss
    // Containers that share a volume start at the same time, so a single pull waits for the lock on DEST.
    options.lockWait = wait?.duration ?? .seconds(600)
    return options
  }

  /// Whether a single run holds as a follower would. An operator who names a fixed version overrides the channel's holds.
  private var keepsHolds: Bool { once && !acceptLoss && source.fixingFlag == nil }

  /// Why a service could not run with these flags.
  private func fault(ofSaved options: [String]) -> String? {
    do {
      let saved = try Self.parse(options + ["--", "\(target)", dest])
      if saved.singleRun != nil || saved.service || saved.remove {
        return "its ExecStart does not follow the channel"
      }
      _ = try saved.patterns()
      return nil
    } catch {
      return Self.message(for: error)
    }
  }

  func run() async throws {
    let check = exclusions.makeChangeCheck()
    let patterns = try patterns()
    if remove || service { return try await changeService() }
    let connection = try await source.connection(server)
    try connection.repository?.checkForReading(target.keyspace, on: target.channel)
    if connection.repository != nil { try tunables.checkForRepository(hasTrace: trace != nil) }
    tunables.warnWithoutEffect()
    try await TraceFile.writing(to: trace, atMost: TraceDirectory.limits.traceBytes) {
      var options = options(excluding: patterns)
      options.trace = $0
      options.inputs += connection.repository?.inputs ?? source.reading.inputs
      var runner = PullRunner(
        connection: connection, keyspace: target.keyspace, tag: source.channel(of: selection),
        dest: LocationArgument(argument: dest), options: options,
        observer: connection.observer(in: target.keyspace), follows: singleRun == nil, name: name,
        interval: interval?.duration, expectsReader: connection.token != nil, beforeRound: check)
      runner.observer.listsChanges = verbose
      try source.prepare(&runner, for: selection)
      try await run(runner, on: connection)
    }
  }

  private func run(_ runner: PullRunner, on connection: Connection) async throws {
    do {
      if !dryRun, !PathText.exists(dest) {
        try DeploymentLayout.checkOutsideTrees(dest)
        try CredentialFile.createParents(of: dest)
      }
      try await runner.run(to: .path(dest))
    } catch let hold as ClientFailure
      where keepsHolds && hold.kind == .failed
      && [.refusal, .deletionGuard, .massDeletion].contains(hold.cause)
    {
      Output.complain(hold.detail)
      throw Exit.refused
    } catch {
      var failure = ClientFailure(error)
      var lacksStable: Bool = failure.isNotVersioned || failure.detail.contains("has no tag stable")
      if let channel = runner.tag, let log = await log(after: error, on: connection),
        !log.versions.flatMap(\.tags).contains("\(channel)")
      {
        failure = ClientFailure(.failed, "\(target.keyspace) has no channel \(channel)").with(.listVersions)
        lacksStable = log.defaultVersion == .newest
      }
      let code = connection.exit(after: error is ExitCode ? error : failure, in: target.keyspace)
      if lacksStable, selection.channel == nil, runner.tag != nil {
        Output.complain("without the channel stable, --or-newest deploys the newest content")
      }
      throw code
    }
  }

  /// A server gives no typed reason for an unknown channel, and its advice lacks this connection's flags.
  private func log(after error: any Error, on connection: Connection) async -> VersionLog? {
    guard singleRun != nil, connection.repository == nil, let failure = error as? ClientFailure,
      failure.kind == .failed, failure.missingKeyspace == nil
    else { return nil }
    return try? await withDeadline(.now + .seconds(2)) {
      try await connection.withClient { try await $0.versions(of: target.keyspace).log() }
    }
  }

  private func changeService() async throws {
    var connection = try Connection(server, or: source.settings)
    do {
      if remove { return try await FollowerRemover(of: target.keyspace, at: dest).remove(json: server.json) }
      let installer = try FollowerInstaller(of: target, at: dest, resets: reset)
      let options = try installer.options(given: forwarded, fault: fault(ofSaved:))
      if server.settings.isEmpty, source.settings.isEmpty, let saved = installer.savedRepository {
        connection = try Connection(server, or: saved)
      }
      try connection.repository?.checkForReading(target.keyspace, on: target.channel)
      let saved = try Self.parse(options + ["--", "\(target)", dest])
      if connection.repository != nil { try saved.tunables.checkForRepository() }
      saved.tunables.warnWithoutEffect()
      try await installer.install(with: options, reading: saved.exclusions.excludeFrom, on: connection) {
        try saved.source.opener(of: selection, in: $0)(nil)
      }
    } catch  where !(error is ValidationError) {
      throw Exit.because(of: error)
    }
  }
}
