import StreamDiffCore

/// The steps of a push that deal with its source: the scan, the checks before a session, and the warnings after it.
struct PushTransfer {
  /// How often a directory is scanned whose path keeps being switched to another.
  private static let maximumScans = 3

  let source: TransferLocation
  let keyspace: KeyspaceName
  let options: PushOptions
  let observer: any TransferObserver
  let bytecode: BytecodeCheck
  /// Whether the push deletes nothing only because its source is a pipe.
  let withholdsDeletions: Bool
  private let series: PushSeries?
  private var follow: FollowState? { series?.follow }
  private let release: PendingRelease?
  private var isRelease: Bool { release != nil }
  /// The time of all scans so far, without their waits for the link.
  let scanTime: AsyncCondition<Duration> = AsyncCondition(.zero)

  init(
    _ source: TransferLocation, to keyspace: KeyspaceName, _ options: PushOptions, for purpose: PushPurpose,
    observer: any TransferObserver
  ) {
    self.source = source
    self.keyspace = keyspace
    withholdsDeletions = options.deletions == .guarded && !options.deletesFromPipe && source.isStream
    var options = options
    if withholdsDeletions { options.deletions = .none }
    self.options = options
    self.observer = observer
    series = purpose.series
    release = purpose.release
    bytecode = purpose.follow?.bytecode ?? BytecodeCheck()
  }

  /// - Parameter didCheck: gets the entries of a directory before they are read, once their names have passed.
  func scan(
    as format: SourceFormat, _ exclusions: Exclusions, beside early: EarlyPush?, _ client: any PushClient,
    didCheck: @escaping @Sendable ([FoundEntry], TreeLocation) -> Void
  )
    async throws -> LocalSource
  {
    var credentials: CredentialCheck?
    if isRelease || !options.allowed.contains(.credentials) {
      credentials = CredentialCheck(
        inputs: options.secrets + client.secrets, client: client, isRelease: isRelease)
    }
    let start = ContinuousClock.now
    let local = try await ClientFailure.readingSource {
      try await scan(
        as: format, excluding: exclusions, copying: options.copiedLinks(for: client), checking: credentials,
        beside: early, didCheck: didCheck)
    }
    scanTime.withLock { $0 += start.duration(to: .now) - (early?.scanWait ?? .zero) }
    if case .records(let field) = format, case .entries(let records) = local, records.repeatedKeys > 0,
      !options.allowed.contains(.repeatedKeys)
    {
      throw ClientFailure(
        .refused,
        "nothing was pushed, because \(printable(field.utf8)) is not unique: later records with the same key would replace "
          + "\(records.repeatedKeys) of the \(records.repeatedKeys + records.tree.count). Give --key a unique field, or add "
          + "\(Danger.repeatedKeys.flag) to keep the last record of each key")
    }
    return local
  }

  /// Keeps a private directory private when a channel is restored.
  private func modeInBackup() async -> TopMode? {
    guard case .backup(let content, _) = source else { return nil }
    return await (content as? BackupVersion)?.topMode()
  }

  /// Connects after a scan.
  /// - Returns: `nil` if the keyspace is an archive, and the scan has left out attributes that it keeps.
  func prepare(
    _ local: LocalSource, as format: SourceFormat, _ exclusions: Exclusions, continuing early: EarlyPush?,
    _ client: any PushClient
  ) async throws -> PushAttempt? {
    var session = session(local.kind, exclusions)
    if let mode = await modeInBackup(), mode != .open { session.topMode = mode }
    if case .export(let export) = local, export.isPartial {
      observer.warn("\(source.name) is a partial export, so nothing is deleted")
      session.rules.deletions = .none
    }
    try await early?.waitForConnection()
    try await client.open()
    if format == .automatic, local.omitsAttributes, try await client.isArchive(keyspace) { return nil }
    // The review of a release judges its links.
    local.warnOfOmissions(observer, namesLinks: !isRelease)
    return PushAttempt(local, options: session, observer: observer, onChange: options.onChange, early: early)
  }

  /// Makes a release look for writers before it publishes.
  /// - Parameter isUpdate: whether the content goes to a draft beside a version, which only a seal publishes.
  /// - Returns: the check, if its first look may still be running.
  func requireFinished(_ attempt: inout PushAttempt, isUpdate: Bool = false) async throws -> WriterCheck? {
    guard isRelease, case .directory(let directory) = attempt.local else { return nil }
    try await attempt.options.beforeSeal?()
    let check = WriterCheck(
      of: directory, allowsOpenFiles: options.allowed.contains(.openFiles),
      observer: observer)
    // The session's hello would publish a draft that is complete already.
    guard !attempt.mayHaveDraft else {
      try await check.confirm()
      return nil
    }
    attempt.options.beforeSeal = check.confirm
    // If the scan has met a writer, the upload would probably be in vain.
    if isUpdate, directory.vanished.isEmpty, !directory.content.entries.contains(where: \.wasOpenForWriting) {
      return check
    }
    try await check.passFirstLook()
    return nil
  }

  /// Keeps an atomic round of a continuous push from publishing a part of a file.
  /// - Returns: whether it has waited, so that the source must be scanned again.
  func waitsForWriter(among files: [UnfinishedFile], of source: DirectorySource) async throws -> Bool {
    guard let watched = follow?.tree,
      let file = files.first(where: { $0.state == .changed || $0.isWorthWaiting })
    else { return false }
    var warningTime: ContinuousClock.Instant? = .now + .seconds(1)
    let location = source.location.unpinned
    repeat {
      try await Task.sleep(for: .milliseconds(50))
      guard let time = warningTime, time <= .now else { continue }
      warningTime = nil
      observer.warn(await FileThreads.run { file.warning })
    } while await FileThreads.run({
      let tree = try? RootedDirectory(opening: location)
      return tree.flatMap { UnfinishedFile(file.entry, in: $0, watchedBy: watched) }?.isWorthWaiting == true
    })
    return true
  }

  func warnOfHistory(after version: PublishedVersion?, _ client: any PushClient) async {
    guard let version else { return }
    var history = series?.history.withLock { $0 } ?? HistoryWarnings()
    let warnings = await history.warnings(after: version, taggedAs: options.tag, now: .now) {
      await client.versionLog(of: keyspace)
    }
    series?.history.update { [history] in $0 = history }
    warnings.forEach(observer.warn)
  }

  /// Deletes nothing while a followed directory counts as replaced. The request for a version depends on that choice.
  func limitDeletions(of attempt: inout PushAttempt, onlyCompares: Bool, _ client: any PushClient)
    async throws
  {
    if let watched = follow?.tree, watched.isReplaced, attempt.options.rules.deletions == .guarded,
      options.format != .file
    {
      if !onlyCompares {
        try await reviewReplacement(attempt.local, in: watched, attempt.options.rules.exclusions, client)
      }
      if watched.isReplaced { attempt.options.rules.deletions = .none }
    }
    let request = options.publishRequest(for: attempt.local, deletions: attempt.options.rules.deletions)
    attempt.options.publish = request
    attempt.options.rules.retainedSizes = { [keyspace] in
      try await client.retainedSizes(of: $0, in: keyspace, after: request)
    }
  }

  /// Gives the warnings of a finished push, and records it for the next round of a follower.
  func complete(
    _ result: inout PushResult, from local: LocalSource, onlyCompares: Bool, after previous: PushedRound?,
    _ client: any PushClient
  ) {
    if result.summary.deadlinesNotCarried > 0 {
      observer.warn(DeadlineNotice.push(of: source, to: keyspace))
    } else if let omitted = local.content.deadlineSummary, !client.storesDeadlines {
      result.summary.deadlinesNotCarried = omitted.count
      observer.warn(DeadlineNotice.publication(of: source))
    }
    result.unsupported = local.unsupported
    result.scanSeconds = scanTime.withLock { $0.seconds }
    guard let follow else { return }
    if result.summary.root == local.tree.root { follow.tree.history.isReplaced = false }
    let warning =
      onlyCompares
      ? PushedRound.warning(ofComparison: result, of: source.name, in: keyspace)
      : previous?.warning(ofNext: result)
    if let warning { observer.warn(warning) }
    if onlyCompares {
      follow.pushed?.isRepeated = true
    } else if result.isComplete {
      follow.pushed = PushedRound(
        sourceRoot: local.scannedRoot, version: client.hasVersionsPerKeyspace ? result.version?.number : nil)
    }
  }

  /// Accepts a directory that has replaced the source if it has every file of the keyspace, and warns otherwise.
  /// - Throws: instead of warning if the push would publish a version, which would be a mixture of two trees.
  private func reviewReplacement(
    _ local: LocalSource, in watched: WatchedTree, _ exclusions: Exclusions, _ client: any PushClient
  ) async throws {
    var session = session(local.kind, exclusions)
    session.rules.liftGuard()
    session.publish = options.publishRequest(for: local, deletions: .guarded)
    let found = try await PushPreview(local: local, options: session, observer: observer).run(client)
    let plan = found.result
    guard plan.deleted > 0 else {
      if plan.unread.isEmpty { watched.history.isReplaced = false }
      return
    }
    let example = plan.changes.first(where: \.isDeletion).map { ", such as \(printable($0.path))" } ?? ""
    let cause =
      "\(source.name) is another directory now and lacks \(plan.deleted) of the keyspace's files\(example)"
    guard options.isAtomic || found.hasVersion else {
      // Unlike the round's observer, the tree repeats a warning.
      return watched.warn("\(cause); they stay in the keyspace: start the push again to delete them")
    }
    throw ClientFailure(
      .failed, "\(cause), so nothing was published: start the push again to publish it as it is"
    ).caused(by: .source)
  }

  private func scan(
    as format: SourceFormat, excluding exclusions: Exclusions, copying links: CopiedLinks?,
    checking credentials: CredentialCheck?, beside early: EarlyPush?,
    didCheck: @escaping @Sendable ([FoundEntry], TreeLocation) -> Void
  ) async throws -> LocalSource {
    let checkNames = checkOfNames(as: format, beside: early)
    var cache = options.cache
    cache.watched = follow?.tree
    if !isRelease { cache.secretsInChangedFiles = credentials?.client.secretSearch() }
    for _ in 0..<Self.maximumScans {
      let opened = try await OpenedSource.open(source, as: format, copying: links)
      if options.exportedKeyspace != nil {
        guard case .export = opened else {
          throw ClientFailure(.refused, "--from-keyspace needs an export file, which \(source.name) is not")
        }
      }
      if follow != nil {
        guard case .tree = opened else {
          throw ClientFailure(
            .refused, "--follow needs a directory, or --file: \(source.name) is not a directory")
        }
      }
      // A release that has been switched out may be half removed, and the push would delete what it lacks.
      do {
        let local = try await LocalSource.scan(
          opened, keyspace: options.exportedKeyspace ?? keyspace, as: format, excluding: exclusions,
          cache: cache, isComplete: false, observer: observer, credentials: credentials,
          didWalk: { found, location in
            try checkNames(found, location)
            didCheck(found, location)
          }, willRead: { early?.scanBegins($0) })
        if !opened.isSuperseded { return local }
      } catch is FileError where opened.isSuperseded {}
      early?.abandon()
    }
    throw ClientFailure(
      .failed,
      "\(source.name) was switched to another directory during each of \(Self.maximumScans) scans: "
        + "push the directory of one release by its own path")
  }

  /// What is checked before any content is read.
  private func checkOfNames(as format: SourceFormat, beside early: EarlyPush?)
    -> @Sendable ([FoundEntry], TreeLocation) throws -> Void
  {
    { [bytecode, options, release] found, location in
      if format != .archive { bytecode.examine(found, in: location) }
      guard let release else {
        try PrivateFileCheck(options: options).check(found, in: location)
        // Only the ordinary session can hold a database back.
        if let early,
          found.contains(where: { $0.bytes > 0 && FileNaming.database(ofJournal: $0.path) != nil })
        {
          early.abandon()
        }
        return
      }
      if try release.reviewer.survey(found, in: location, options) { early?.abandon() }
      guard let file = found.first(where: { $0.bytes > PieceList.largestFileBytes }) else { return }
      throw ClientFailure(
        .refused,
        "nothing was published, because \(printable(file.path)) \(PieceList.excess(ofFileWith: file.bytes))")
    }
  }

  func session(_ kind: KeyspaceKind, _ exclusions: Exclusions) -> SenderOptions {
    var session = SenderOptions(keyspace: keyspace, kind: kind)
    session.keepsFileOrder = true
    session.rules.deletions = options.deletions
    session.rules.deletionTally = series?.tally
    if isRelease { session.rules.succession = options.format == .file ? .releaseOfOneFile : .release }
    session.overwrites = options.overwrites
    session.keptBack = options.keptBack
    if case .path(let path) = source, kind == .directory { session.topMode = TopMode(ofDirectoryAt: path) }
    session.writer = WriterName.current
    if !options.deletesExcluded { session.rules.exclusions = exclusions }
    session.tuning = SessionTuning.ofClient(options.settings, typed: options.typedSettings)
    session.controller.trace = options.trace
    session.controller.refusals = CongestionRefusals { [observer] control, reason in
      observer.warn("--congestion \(control) is refused by the system, which keeps its own: \(reason)")
    }
    return session
  }
}

extension UnfinishedFile {
  fileprivate var isWorthWaiting: Bool { state == .open || owner != nil && doubt ?? .zero > .zero }

  /// Why a follower waits. Blocks.
  fileprivate var warning: String {
    guard let owner, doubt != nil else {
      return
        "\(printable(path)) is open for writing: nothing is published until it is closed. If it is always open, "
        + "--exclude it, or add \(Danger.openFiles.flag)"
    }
    return
      "\(printable(path)) belongs to \(UserName.of(owner)), so this push cannot ask whether it is open for writing, and "
      + "waits for up to a minute until it is closed. Run the push as that user, or with CAP_LEASE"
  }
}

extension Exclusions {
  /// Refuses a pattern such as `./cache`, which would protect nothing from deletion.
  func checkForDirectory() throws(ClientFailure) {
    guard let pattern = matchingNoPath else { return }
    throw ClientFailure(
      .refused, "--exclude '\(pattern)' matches nothing: paths begin with the first name in the directory")
  }
}
