import Glibc
import StreamDiffCore

/// Compares a destination with a keyspace, applies the deletion guard, and fetches what differs.
package struct PullTransfer {
  private let keyspace: KeyspaceName
  private let destination: PullDestination
  private let pull: PullRun
  private let observer: any TransferObserver
  private var dest: TransferLocation { destination.location }
  private var options: PullOptions { pull.options }

  package init(
    of keyspace: KeyspaceName, into destination: PullDestination, _ pull: PullRun,
    _ observer: any TransferObserver
  ) {
    self.keyspace = keyspace
    self.destination = destination
    self.pull = pull
    self.observer = observer
  }

  package func run(_ client: any PullClient) async throws -> PullResult {
    let start = TransferStart(client)
    var result = try await transfer(from: client)
    if result.hasUnfinishedPush { observer.warn(PushState.warning(about: keyspace)) }
    start.finish(&result.summary)
    return result
  }

  private func transfer(from client: any PullClient) async throws -> PullResult {
    switch dest {
    case .path, .stream:
      let result = try await pullFiles(from: client)
      if result.summary.deadlinesNotCarried > 0,
        pull.deadlineWarning.claim()
      {
        observer.warn(DeadlineNotice.pull(of: keyspace))
      }
      return result
    case .export, .backup, .external:
      guard case .external(let database) = dest, let store = database.destination else {
        throw ClientFailure(.refused, "\(dest.name) can only be read")
      }
      guard options.paths.isEmpty else { throw ClientFailure(.refused, Exclusions.pathsNeedDirectory) }
      try await client.open()
      try database.check(try await client.kind(of: keyspace), of: keyspace)
      return try await ExternalPull(
        keyspace: keyspace, destination: store, pull: pull, observer: observer
      ).run(client)
    }
  }

  private func pullFiles(from client: any PullClient) async throws -> PullResult {
    let rules = try rules()
    let guess = await FileThreads.run { [keyspace, destination, options] in
      KeyspaceAssumption.guess(
        about: keyspace, client, from: destination, options, exclusions: rules.exclusions)
    }
    if let guess {
      do { return try await pullFiles(assuming: guess, rules, client) } catch is KeyspaceAssumption.Mistake {}
    }
    try await client.open()
    return try await pullFiles(assuming: try await ask(client), rules, client)
  }

  private func pullFiles(
    assuming assumption: KeyspaceAssumption, _ rules: PullRules, _ client: any PullClient
  ) async throws -> PullResult {
    let kind = assumption.kind
    var prepared = rules
    try await prepared.prepare(options, for: keyspace, as: assumption, client)
    if kind == .directory { try await checkDirectory(&prepared, client) }
    if options.isDryRun, !dest.exists {
      return try await preview(.nothing, kind, prepared, client)
    }
    let created = NewDestination(dest, kind, prepared)
    // Another pull may be writing to the directory, or this one is about to lock it.
    var isContended = false
    defer { if !isContended { created?.removeIfUndecided() } }
    if created != nil { destination.claim?.hasCreatedDestination = true }
    let tuning = SessionTuning(requested: options.requestedSettings)
    // The server reports rejected settings only after the seal.
    let start = PullRoute(
      takesPatches: !tuning.refusesDeltas, isSingleRound: tuning.requestedSettings.isEmpty)
    let route = AsyncCondition(start)
    while true {
      let rules = prepared
      created?.create()
      let sink: LocalSink
      do { sink = try await open(assuming: assumption, rules, client) } catch {
        isContended = ClientFailure(error).cause == .destinationLocked
        throw error
      }
      do {
        return try await observer.guarding {
          defer {
            destination.claim?.release()
            created?.removeIfUndecided()
          }
          if let directory = sink.directory, !options.isDryRun {
            return await directory.closeKeepingLargeFiles()
          }
          if case .entries(let lines) = sink, !options.isDryRun { return lines.abandon() }
          await sink.close(keepingPartialFiles: options.isDryRun)
        } during: {
          var result = try await fetch(into: sink, assumption, rules, client, along: route, created: created)
          result.isArchive = rules.isArchive
          return result
        }
      } catch  where rules.records?.memory.scope.needsAnotherScan() == true {
        route.withLock { $0 = start }
        prepared.attempts = PullAttempts()
      } catch {
        let hadPartialFiles = sink.directory?.freesSpaceOnClose == true
        guard hadPartialFiles || (error as? FileError)?.code == .noSpace else { throw error }
        let failed = route.withLock(\.action)
        route.withLock { $0.step(.outOfSpace("\(error)", hadPartialFiles: hadPartialFiles)) }
        guard route.withLock(\.action) == .scan else { throw error }
        if failed != .write {
          observer.warn("\(dest.name) is full: removed the partial files of an earlier pull; trying again")
        }
      }
    }
  }

  /// Finds what a pull into a directory must leave alone, before it reads or creates the directory.
  private func checkDirectory(_ rules: inout PullRules, _ client: any PullClient) async throws {
    let exclusions = rules.exclusions
    try exclusions.checkForDirectory()
    guard rules.singleFile == nil else { return }
    if exclusions.selection != nil {
      try await FileThreads.run { () throws in try exclusions.checkAncestors(in: dest.name) }
      // A mistyped path must not leave an empty destination behind.
      if !dest.exists, !options.isDryRun {
        _ = try await client.root(of: keyspace, without: exclusions, pull.handshake)
      }
    } else if destination.records != nil {
      rules.sparesLostAndFound = try await LostAndFound.isLocal(to: dest.name, keyspace, client)
    }
  }

  /// Reads the destination. With a guess, it connects meanwhile.
  private func open(
    assuming assumption: KeyspaceAssumption, _ rules: PullRules, _ client: any PullClient
  ) async throws -> LocalSink {
    guard !assumption.isConfirmed else {
      return try await LocalSink.open(dest.name, assumption.kind, rules, client, observer: observer)
    }
    async let connecting: Void = client.prepareRead(of: keyspace)
    var opened: LocalSink?
    do {
      let sink = try await LocalSink.open(dest.name, assumption.kind, rules, client, observer: observer)
      opened = sink
      try await connecting
      return sink
    } catch {
      await opened?.close(keepingPartialFiles: true)
      // The destination may be unreadable only because the guess is wrong.
      if opened == nil, destination.claim?.isPending != true {
        try await connecting
        try await assumption.confirm()
      }
      throw error
    }
  }

  private func rules() throws -> PullRules {
    var rules = PullRules()
    rules.exclusions = try options.exclusions()
    if !options.isDryRun, let onChange = options.onChange {
      rules.onChange = { onChange(PullResult.Change(path: $0, isDeletion: $1)) }
    }
    rules.keepsOthers = options.deletions == .none
    rules.inputs = pull.updatedInputs
    rules.isGuarded = options.deletions == .guarded
    if rules.isGuarded { rules.deletionTally = pull.deletionTally }
    rules.isDryRun = options.isDryRun
    rules.cache = destination.cache
    rules.claim = destination.claim
    rules.dropsCutLine = true
    rules.follows = pull.follows
    guard let records = destination.records else { return rules }
    rules.records = records
    rules.deletesOtherFiles = options.deletesOtherFiles && !rules.keepsOthers
    rules.replacesOtherFiles = options.replacesOtherFiles
    if !pull.follows || rules.keepsForeignFiles { rules.attempts = PullAttempts() }
    return rules
  }

  /// Asks the server what the keyspace is.
  /// - Throws: `ClientFailure` if DEST is of another kind.
  private func ask(_ client: any PullClient) async throws -> KeyspaceAssumption {
    let answer = try await KeyspaceAssumption.ask(
      about: keyspace, client, expectsDirectory: (try? dest.isDirectory()) == true || options.format == .file)
    let kind = answer.kind
    guard options.format != .file, dest.isStream || dest.exists else { return answer }
    guard try dest.isDirectory() == (kind == .directory) else {
      let wanted = kind == .directory ? "a directory" : "a file of NDJSON"
      throw ClientFailure(
        .refused,
        "\(keyspace) is a \(kind) keyspace: \(dest.name) must be \(wanted)"
          + (kind == .directory ? "; --file pulls a keyspace of one file" : ""))
    }
    return answer
  }

  /// Reports which requested settings the server does not apply.
  private func warn(of meter: SyncMeter) {
    guard let rejected = meter.report?.rejectedSettings, !rejected.isEmpty else { return }
    observer.warn("the server does not apply all requested settings: \(printable(rejected.utf8))")
  }

  private func warn(ofUnknown files: [[UInt8]], isRecordable: Bool) {
    guard !files.isEmpty else { return }
    let place = options.stateDirectory.map { " in \(PathText.display($0))" } ?? ""
    let cause =
      isRecordable ? "" : " (it cannot save one\(place): set XDG_STATE_HOME to a writable directory)"
    let heading =
      "the pull has no record of \(dest.name)\(cause), so it cannot tell whose these files are. The keyspace lacks "
      + "them, and they stay; --delete deletes them, and one pull with --no-delete keeps them for good:"
    observer.warn(([heading] + PathListing.lines(for: files)).joined(separator: "\n  "))
  }

  /// Finds what a pull would do, for `--dry-run`.
  private func preview(
    _ before: ComparedContent, _ kind: KeyspaceKind, _ rules: PullRules, _ client: any PullClient
  ) async throws -> PullResult {
    var plan = try await observer.show(.unmeasured(.comparing)) {
      try await PullPlan.find(
        for: before, of: kind, in: keyspace, without: rules.exclusions, isComplete: true,
        isGuarded: rules.isGuarded, from: client, pull.handshake)
    }
    try plan.checkScan()
    var refusal = try await plan.refusalOfForeignFiles(in: keyspace, from: client)
    if rules.isGuarded, refusal == nil {
      do { _ = try await plan.judge(after: nil, replacing: destination.replaced) } catch let error
        as SyncLocalError
      {
        refusal = ClientFailure(error)
      }
    }
    if rules.keepsOthers { plan.keepOthers() }
    let bytes = try await plan.measure(rules, in: keyspace, from: client)
    let kept = plan.keptSummary
    let isEqual = plan.isEqual || kept.count > 0 && plan.changes.isEmpty && plan.skipped.count == 0
    let summary = TransferSummary(
      mode: isEqual ? .equal : before.tree.count == 0 ? .full : .merkle, entriesTotal: plan.entries,
      entriesChanged: plan.changes.count, conflicts: 0, bytesLogical: bytes,
      root: plan.position.content.root, countsFiles: kind == .directory)
    return PullResult(
      summary: summary, deleted: plan.deleted, renamed: plan.renamed, skipped: plan.skipped.listed,
      skippedCount: plan.skipped.count, isDryRun: true, changes: plan.changes, refusal: refusal
    ).keeping(kept).described(by: plan.server)
  }

  private func fetch(
    into sink: LocalSink, _ assumption: KeyspaceAssumption, _ rules: PullRules, _ client: any PullClient,
    along route: AsyncCondition<PullRoute>, created: NewDestination?
  ) async throws -> PullResult {
    let meter = SyncMeter()
    var sync = ReceiverOptions(keyspace: keyspace, kind: sink.kind)
    sync.meter = meter
    let start = ContinuousClock.now
    let traceReport: @Sendable (AdaptationReport?) -> Void = { [trace = options.trace, weak meter] in
      trace?(.report($0, payloadBytes: meter?.payloadBytes.value ?? 0, .now - start))
    }
    options.trace?(.report(nil, payloadBytes: 0, .zero))
    // Reports wait behind the data on a slow link.
    let ticker = options.trace.map { _ in
      Task { while (try? await Task.sleep(for: .milliseconds(500))) != nil { traceReport(nil) } }
    }
    defer {
      ticker?.cancel()
      traceReport(meter.report)
    }
    AdviceNotice.follow(meter, isSending: false, to: observer, also: traceReport)
    sync.handshake = created?.settingMode(after: pull.handshake) ?? pull.handshake
    sync.tuning = SessionTuning(requested: options.requestedSettings)
    sync.spool = sink.spool
    sync.follows = pull.follows
    sync.exclusionsThere = rules.exclusions
    let session = PullSession(
      along: route, into: sink, rules, replacing: destination.replaced, options: sync, assuming: assumption,
      from: client)
    do {
      if options.isDryRun {
        var result = try await preview(sink.before, sink.kind, rules, client)
        if result.refusal == nil {
          result.refusal = try await sink.refusal { _ = try await download(session, assumption, meter) }
        }
        await sink.close(keepingPartialFiles: true)
        warn(ofUnknown: result.unknownFiles, isRecordable: true)
        return result
      }
      let oldFileMode = await sink.fileMode()
      let outcome = try await download(session, assumption, meter)
      try await sink.complete(dest, observer: observer)
      try await sink.directory?.settleDatabases { try await client.hasEntry($0, in: keyspace) }
      let there = try await sink.summary
      await sink.directory?.remember(meter.peer, without: rules.exclusions)
      do {
        try await sink.directory?.finishRecord(isSettled: there.kept.unknown.isEmpty || pull.follows)
      } catch {
        observer.warn("later pulls may keep files that this one wrote: \(ClientFailure(error).detail)")
      }
      warn(ofUnknown: there.kept.unknown, isRecordable: sink.directory?.savesRecord == true)
      observer.warn(ofRights: there.setIDFiles)
      if let old = oldFileMode, let new = await sink.fileMode(), new != old {
        observer.warn(
          "\(dest.name): the mode has changed from \(String(old, radix: 8)) to \(String(new, radix: 8))")
      }
      if rules.isArchive, !rules.restoresPrivileged, there.changed > 0 {
        observer.warn(
          "\(keyspace) is an archive: \(observer.advice(.restoreOwners))")
      }
      for entry in there.altered.listed {
        observer.warn("\(printable(entry.path)): the pull did not keep its \(entry.reason)")
      }
      if there.withoutMode > 0 {
        observer.warn(
          "\(dest.name) is on a file system that does not store all modes: \(there.withoutMode) differ")
      }
      await sink.close()
      let isEqual = there.changed == 0 && (outcome.isEqual || there.kept.count > 0 && there.skippedCount == 0)
      let summary = TransferSummary(
        mode: isEqual ? .equal : sink.before.tree.count == 0 ? .full : .merkle, entriesTotal: there.entries,
        entriesChanged: there.changed, conflicts: 0, bytesLogical: there.bytes,
        bytesReused: meter.reusedBytes.value, root: there.root, countsFiles: sink.kind == .directory,
        controller: meter.controllerFigures)
      return PullResult(
        summary: summary, deleted: there.deleted, renamed: there.renamed, skipped: there.skipped,
        skippedCount: there.skippedCount, hasSkippedFiles: there.skippedCount > 0, patches: outcome.patches,
        patchFailure: outcome.patchFailure, patchFallback: outcome.patchFallback,
        scannedRoot: there.scannedRoot
      ).keeping(there.kept).described(by: meter.peer)
    } catch {
      // The next pull continues partial files, for example when the server is reachable again.
      let kind = ClientFailure(error).kind
      await sink.close(
        keepingPartialFiles: !session.hasPassedGuard || kind == .unreachable || kind == .failed)
      throw error
    }
  }

  private func download(
    _ session: PullSession, _ assumption: KeyspaceAssumption, _ meter: SyncMeter
  ) async throws -> PullSession.Outcome {
    defer { warn(of: meter) }
    do {
      return try await observer.show(.pulling { session.reading }) { try await session.run() }
    } catch {
      if assumption.isRefuted { throw KeyspaceAssumption.Mistake() }
      // The server refuses a session of the wrong kind before its hello.
      if ClientFailure(error).kind != .unreachable, !Task.isCancelled { try await assumption.confirm() }
      throw error
    }
  }
}
