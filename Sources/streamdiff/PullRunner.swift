import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService
import StreamDiffTransport

/// Runs the rounds of `pull` or `deploy`, and prints their results. The command reports a failure, in its own flags.
struct PullRunner: Sendable {
  let connection: Connection
  let keyspace: KeyspaceName
  let tag: VersionTag?
  let dest: LocationArgument
  let options: PullOptions
  var observer: TerminalObserver
  let follows: Bool
  /// This machine's name; `nil` for that of the host.
  let name: String?
  /// The time between reports to a server, or between polls of a repository.
  let interval: Duration?
  /// A version's number, `@newest` or a snapshot's index, as `--at` takes them.
  var pinned: String?
  var waitsForKeyspace = false
  var followsDeadlines = false
  /// Whether to warn of a token that can write.
  var expectsReader = false
  var beforeRound: @Sendable () async throws -> Void = {}
  var repositoryURL: String?
  var backup: BackupRead?
  /// Takes the time between polls, which is `nil` for a single pull. Returns `nil` for a pull from a server.
  var openRepository: @Sendable (Duration?) throws -> RepositoryPull? = { _ in nil }

  var deployment: DeploymentOptions? { options.deployment }

  func run(to location: TransferLocation) async throws {
    do { try await runRounds(to: location) } catch let refusal as ClientFailure {
      if connection.json, [.unfinishedPush, .switchHeld, .versionRejected].contains(refusal.cause) {
        print(DeploymentOutput.json(refusal: refusal).text)
      }
      throw refusal
    }
  }

  private func runRounds(to location: TransferLocation) async throws {
    var options = options
    if self.observer.listsChanges { options.onChange = { print($0.line(isJSON: connection.json)) } }
    if connection.remote != nil, let file = PullInput("the remotes file", Remotes.path) {
      options.inputs.append(file)
    }
    // A signal cancels these pulls, which also ends the command of --exec.
    let isCancelled = follows || deployment != nil
    let signals = SignalHandler.signalsWithHangUp
    var observer = observer
    observer.handlesSignals = !isCancelled
    observer.signals = signals
    if follows {
      return try await SignalHandler.ending(on: signals) { [options, observer] in
        try await follow(to: location, options, observer)
      }.get()
    }
    let once = { @Sendable [options, observer] in try await pull(to: location, options, observer) }
    let result = isCancelled ? try await SignalHandler.ending(on: signals, once).get() : try await once()
    if let refusal = result.refusal { throw refusal }
    if result.skippedCount > 0 || !result.unknownFiles.isEmpty { throw Exit.partial }
    if result.deployed?.activationFailure != nil { throw Exit.failed }
  }

  private func report(_ result: RepositoryPull.Result) {
    report(result.pulled, of: result.keyspace, requests: result.requests, time: result.time)
  }

  /// - Parameter requests: those to a repository; `nil` for a pull from a server.
  private func report(
    _ result: PullResult, of keyspace: KeyspaceName, requests: Int? = nil, time: UInt64? = nil
  ) {
    let deploys = deployment != nil && !options.isDryRun
    var controller: ControllerOutput?
    if !options.isDryRun, requests == nil, backup == nil {
      controller = ControllerOutput(
        figures: result.summary.controller, given: options.requestedSettings, isSender: false,
        isVerbose: observer.listsChanges)
    }
    defer {
      DeploymentOutput.complain(
        about: result.deployed,
        hasHealth: deployment?.flags.health != nil || deployment?.obeysDeployFile == true)
    }
    if connection.json {
      var members = deploys ? DeploymentOutput.members(result.deployed) : []
      if let requests { members += [("keyspace", .string("\(keyspace)")), ("requests", .number(requests))] }
      if let time { members.append(("version_time", .string(readable(timestamp: time)))) }
      if let controller { members.append(controller.member) }
      return print(result.json(adding: members).text)
    }
    for change in result.changes { print(change.plannedText) }
    let what = options.isDryRun ? "would pull" : "pulled"
    let part =
      options.paths.map { printable(PathText.bytes($0)) }.joined(separator: ", ")
      + (options.paths.isEmpty ? "" : " of ")
    let headline = "\(what) \(part)\(keyspace) to \(PathText.display(dest.text))"
    print(result.summary.text(headline, controllerLines: controller?.lines ?? []))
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
    if result.deleted > 0 { print("\(options.isDryRun ? "would delete" : "deleted") \(result.deleted)") }
    if result.kept > 0 {
      let files = EntryCount(result.kept, areFiles: true)
      print("\(options.isDryRun ? "would keep" : "kept") \(files) that the keyspace lacks")
    }
    if deploys { print(DeploymentOutput.text(result.deployed)) }
    guard result.skippedCount > 0 else { return }
    let rest = deploys || options.isDryRun ? "" : ", and pulled all others"
    Output.complain("\(options.isDryRun ? "would skip" : "skipped") \(result.skippedCount)\(rest):")
    for entry in result.skipped { Output.note("  \(printable(entry.path)): \(entry.reason)\n") }
    let more = result.skippedCount - result.skipped.count
    if more > 0 { Output.note("  and \(more) more\n") }
  }

  private func pull(to location: TransferLocation, _ options: PullOptions, _ observer: TerminalObserver)
    async throws -> PullResult
  {
    if let (version, inputs) = try await backup?.open(keyspace, observer: observer) {
      let result = try await PullDriver(
        BackupVersionSource(version, inputs: inputs), to: location, options, observer
      ).pull()
      report(result, of: keyspace)
      return result
    }
    if let stored = try open(pollingEvery: nil) {
      Allocator.returnMemoryAtOnce()
      let result = try await stored.run(to: location, options: options, observer: observer.counting(stored))
      report(result)
      return result.pulled
    }
    let result = try await reporting(over: connection.client(), about: location) { client, reporter in
      client.groupMemory?.setLossPolicy(options.lossPolicy)
      func pull(from source: ServerSource) async throws -> PullResult {
        try await PullDriver(source, to: location, options, observer, reporter: reporter).pull()
      }
      // A channel may move before a deployment's switch, so the source reads it itself.
      if tag != nil || deployment != nil && pinned == nil {
        return try await pull(from: ServerSource(client, keyspace, at: tag, prefersStable: true))
      }
      return try await SnapshotReadOptions(at: pinned).read(keyspace, with: client) {
        try await pull(from: ServerSource($0, keyspace, at: nil))
      }
    }
    report(result, of: keyspace)
    return result
  }

  private func follow(
    to location: TransferLocation, _ options: PullOptions, _ observer: TerminalObserver
  ) async throws {
    var following = Following(options) { Output.complain($0) }
    (following.waitsForKeyspace, following.followsDeadlines, following.reports) = (
      waitsForKeyspace, followsDeadlines, true
    )
    let polls: Duration = interval ?? RepositorySource.standardInterval
    if let stored = try await waitingForCredentials({ try open(pollingEvery: polls) }) {
      Allocator.returnMemoryAtOnce()
      let source = RepositorySource(stored, following: following, interval: interval)
      return try await PullDriver(
        source, to: location, options, observer.counting(stored), beforeRound: beforeRound
      ).follow {
        report(source.complete($0, warn: observer.warn))
      }
    }
    try await reporting(over: waitingForCredentials { try connection.client() }, about: location) {
      client, reporter in
      client.groupMemory?.setLossPolicy(options.lossPolicy)
      following.heartbeats = interval.map { ($0, reporter) }
      let takesNewest = pinned == VersionChoice.newestName
      let source = ServerSource(
        takesNewest ? client.newest : client, keyspace, at: tag, prefersStable: !takesNewest,
        following: following)
      try await PullDriver(
        source, to: location, options, observer, reporter: reporter, beforeRound: beforeRound
      ).follow {
        report($0, of: keyspace)
      }
    }
  }

  private func open(pollingEvery interval: Duration?) throws -> RepositoryPull? {
    let pull: RepositoryPull? = try openRepository(interval)
    let rate: Setting? = options.requestedSettings.first { $0.name == Tunable.rateMax.rawValue }
    _ = try pull?.repository.limited(to: rate?.value)
    return pull
  }

  /// A deployment waits for a key that is still missing, and for a certificate that is not valid by its clock.
  private func waitingForCredentials<Value>(_ open: () throws -> Value) async throws -> Value {
    guard deployment != nil else { return try open() }
    // Waiting cannot correct an address, or a connection that would not be encrypted.
    if let url = repositoryURL {
      _ = try RepositoryAddress(url)
    } else if !connection.isEncrypted {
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
