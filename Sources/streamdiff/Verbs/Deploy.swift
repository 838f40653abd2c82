import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffTransport

/// `pull --atomic --at CHANNEL --follow --unattended --rollback-on-failure`, in this process or as a service.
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
      after every failure, and goes back to the last good version if --exec fails or --health never succeeds.

      A service runs as the owner of DEST. If that is root or streamdiff, or DEST does not exist, it gets a system user of \
      its own. Run the command again to change the service's token. The service keeps its flags, except those for the \
      connection. A flag that you give replaces the saved one, or is added to it if it is repeatable. --reset drops them all.

      \(Exit.table)
      """)

  @Argument(help: ChannelReference.help, transform: ChannelReference.parse) var target: ChannelReference
  @Argument(help: "A directory; created if missing.", completion: .directory) var dest: String
  @Flag(help: "Write, enable and start a systemd unit.") var service = false
  @Flag(help: "With --service, drop the service's saved flags.") var reset = false
  @Flag(help: "Stop the service, and delete its unit and token. DEST stays.") var remove = false
  @Flag(help: "Deploy the current version, and exit.") var once = false
  @Option(
    help: ArgumentHelp(
      "Run before a switch, with the new tree in $STREAMDIFF_TREE. A failure prevents the switch.",
      valueName: "command"))
  var check: String?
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
    parsing: .singleValue,
    help: ArgumentHelp("Keep this path across versions, in DEST/shared. Repeatable.", valueName: "path"))
  var shared: [String] = []
  @Option(
    parsing: .singleValue, help: ArgumentHelp("Ignore caches that match. Repeatable.", valueName: "glob"))
  var disposable: [String] = []
  @Option(parsing: .singleValue, help: ArgumentHelp("Skip paths that match. Repeatable.", valueName: "glob"))
  var exclude: [String] = []
  @Option(help: ArgumentHelp("Trees to keep on disk. (default: 2)", valueName: "count")) var keep: Int?
  @Option(help: ArgumentHelp("This machine's name. Default: the host's name.", valueName: "name")) var name:
    String?
  @Option(help: ArgumentHelp("Spread the machines' switches over this time.", valueName: "time")) var spread:
    TimeSpan?
  @Option(
    help: ArgumentHelp(
      "The time between reports to the server, or polls of --repo. (default: 10s)", valueName: "time"))
  var interval: TimeSpan?
  @Flag(help: "Allow deletion of more than half of the files.") var deleteAnyway = false
  @Flag(help: "With --once, deploy the version even if its source was restored or replaced.") var acceptLoss =
    false
  @Option(
    help: ArgumentHelp(
      "Write what the server reports about each download, as NDJSON, up to 64 MiB.", valueName: "file"),
    completion: .file())
  var trace: String?
  @OptionGroup(title: "Repository") var repository: ChannelReaderOptions
  @OptionGroup(title: "Connection") var server: ServerOptions
  @OptionGroup(title: "Adaptation") var tunables: TunableOptions

  func validate() throws {
    guard case .path? = LocationArgument(argument: dest).local, !dest.isEmpty else {
      throw ValidationError("DEST is a directory; `streamdiff pull` writes to streams and databases")
    }
    if once, service { throw ValidationError("--once and --service contradict each other") }
    if remove, once || reset || !forwarded.isEmpty {
      throw ValidationError("--remove removes the whole service: give it only NAME and DEST")
    }
    if trace != nil, service || remove {
      throw ValidationError(
        "--trace is for a deploy in the foreground; `serve --trace DIR` traces the downloads of a service")
    }
    if let trace, PathIdentity.isWithin(trace, dest) {
      throw ValidationError("--trace \(trace) is inside DEST, \(dest): choose another path")
    }
    if reset, !service { throw ValidationError("--reset needs --service") }
    if acceptLoss, !once { throw ValidationError("--accept-loss needs --once") }
    if once, interval != nil { throw ValidationError("--interval has no effect with --once") }
    let keepsSavedFlags = service && !reset
    if execTimeout != nil, exec == nil, check == nil, health == nil, !keepsSavedFlags {
      throw ValidationError("--exec-timeout needs --exec or --check, or --health")
    }
    if health?.allSatisfy(\.isWhitespace) == true {
      throw ValidationError("--health is empty: give it a command")
    }
    try DeploymentFlags.checkRanges(keep: keep, execTimeout: execTimeout)
    try DeploymentFlags.check(disposable: disposable)
    try ReportFlags.check(name: name)
    try ReportFlags.check(interval: interval)
    _ = try tunables.requested()
  }

  /// The options that a service's `deploy` takes unchanged.
  private var forwarded: [String] {
    var list = ArgumentList()
    list.add("--check", check)
    list.add("--exec", exec)
    list.add("--health", health)
    list.add("--exec-timeout", execTimeout)
    list.add("--shared", each: shared)
    list.add("--disposable", each: disposable)
    list.add("--exclude", each: exclude)
    list.add("--keep", keep)
    list.add("--name", name)
    list.add("--spread", spread)
    list.add("--interval", interval)
    list.add("--delete-anyway", if: deleteAnyway)
    for setting in tunables.given { list.add("--\(setting.name)", setting.value) }
    return list.words
  }

  private func patterns() throws -> [String] {
    var exclusions = ExcludeOptions()
    exclusions.exclude = exclude
    exclusions.excludeFrom = []
    return try exclusions.sent(selecting: []).texts
  }

  private func options(excluding patterns: [String]) -> PullOptions {
    var deployment = DeploymentOptions()
    if let keep { deployment.keptTrees = keep }
    deployment.shared = shared
    deployment.disposable = disposable
    deployment.spread = spread?.duration ?? .zero
    deployment.setCommands(check: check, exec: exec, health: health, timeout: execTimeout)
    deployment.rollsBackOnFailure = exec != nil || health != nil
    deployment.isUnattended = !once
    deployment.keepsHolds = keepsHolds
    deployment.fallsBack = true
    var options = PullOptions(exclude: patterns, isDryRun: false)
    options.deployment = deployment
    options.requestedSettings = tunables.given
    options.deletions = deleteAnyway ? .allowed : .guarded
    options.acceptsLoss = acceptLoss
    // Containers that share a volume start at the same time, so a single pull waits for the lock on DEST.
    if once { options.lockWait = .seconds(600) }
    return options
  }

  private var keepsHolds: Bool { once && !acceptLoss }

  /// Why a service could not run with these flags.
  private func fault(ofSaved options: [String]) -> String? {
    do {
      let saved = try Self.parse(options + ["--", "\(target)", dest])
      if saved.once || saved.service || saved.remove { return "its ExecStart does not follow the channel" }
      _ = try saved.patterns()
      return nil
    } catch {
      return Self.message(for: error)
    }
  }

  func run() async throws {
    let patterns = try patterns()
    if remove || service { return try await changeService() }
    let connection = try await Connection.forVerb(server, or: repository.settings)
    try connection.repository?.checkForReading(target.keyspace, on: target.channel)
    if connection.repository != nil { try tunables.checkForRepository(hasTrace: trace != nil) }
    tunables.warnWithoutEffect()
    try await TraceFile.writing(to: trace, atMost: TraceDirectory.limits.traceBytes) {
      try await deploy(excluding: patterns, on: connection, trace: $0)
    }
  }

  private func deploy(excluding patterns: [String], on connection: Connection, trace: AdaptationTrace?)
    async throws
  {
    var options = options(excluding: patterns)
    options.trace = trace
    options.inputs += connection.repository?.inputs ?? []
    var runner = PullRunner(
      connection: connection, keyspace: target.keyspace, tag: target.channel,
      dest: LocationArgument(argument: dest), options: options,
      observer: connection.observer(in: target.keyspace), follows: !once, name: name,
      interval: interval?.duration, expectsReader: connection.token != nil)
    if let source = connection.repository {
      let polls = once ? nil : interval?.duration ?? RepositorySource.standardInterval
      runner.repositoryURL = try source.url(of: target.keyspace)
      runner.openRepository = { [target, rateMax = tunables.rateMax] in
        let pull = try source.pull(of: target, pollingEvery: polls)
        _ = try pull.repository.limited(to: rateMax)
        return pull
      }
    }
    do {
      if !PathText.exists(dest) { try CredentialFile.createParents(of: dest) }
      try await runner.run(to: .path(dest))
    } catch let hold as ClientFailure where keepsHolds && hold.kind == .failed && hold.cause == .refusal {
      Output.complain(hold.detail)
      throw Exit.refused
    } catch {
      throw connection.exit(after: await explained(error, on: connection), in: target.keyspace)
    }
  }

  /// A server gives no typed reason for an unknown channel, and its advice lacks this connection's flags.
  private func explained(_ error: any Error, on connection: Connection) async -> any Error {
    guard once, connection.repository == nil, let failure = error as? ClientFailure, failure.kind == .failed,
      failure.missingKeyspace == nil
    else { return error }
    let log: VersionLog? = try? await withDeadline(.now + .seconds(2)) {
      try await connection.withClient {
        try await $0.versions(of: target.keyspace).log()
      }
    }
    guard let log, !log.versions.flatMap(\.tags).contains("\(target.channel)") else { return error }
    return ClientFailure(.failed, "\(target.keyspace) has no channel \(target.channel)").with(.listVersions)
  }

  private func changeService() async throws {
    var connection = try Connection(server, or: repository.settings)
    do {
      if remove { return try await FollowerRemover(of: target.keyspace, at: dest).remove(json: server.json) }
      let installer = try FollowerInstaller(of: target, at: dest, resets: reset)
      let options = try installer.options(given: forwarded, fault: fault(ofSaved:))
      if server.settings.isEmpty, repository.settings.isEmpty, let saved = installer.savedRepository {
        connection = try Connection(server, or: saved)
      }
      try connection.repository?.checkForReading(target.keyspace, on: target.channel)
      let saved = try Self.parse(options + ["--", "\(target)", dest]).tunables
      if connection.repository != nil { try saved.checkForRepository() }
      saved.warnWithoutEffect()
      try await installer.install(with: options, on: connection)
    } catch  where !(error is ValidationError) {
      throw Exit.because(of: error)
    }
  }
}
