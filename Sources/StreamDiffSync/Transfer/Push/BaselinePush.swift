import StreamDiffCore
import Synchronization

/// Runs the attempts of a release's push, on the route that its `Baseline` chooses.
struct BaselinePush {
  private var baseline: Baseline
  private let options: PushOptions
  private let versions: any RetainedVersions
  private let observer: any TransferObserver
  private let client: any PushClient

  /// - Returns: `nil` unless the push is that of a release.
  init?(
    to keyspace: KeyspaceName, _ options: PushOptions, observer: any TransferObserver, client: any PushClient
  ) async throws {
    guard let baseline = try await options.baseline?() else { return nil }
    self.baseline = baseline
    self.options = options
    self.observer = observer
    self.client = client
    versions = try client.channelVersions(of: keyspace)
  }

  /// Judges the attempt's source and sends it. A source that has been renewed since the last call is judged again.
  mutating func run(_ attempt: inout PushAttempt) async throws -> PushResult {
    if options.isDryRun { return try await compare(attempt, with: baseline.version).result }
    guard attempt.local.unread.isEmpty else { throw ClientFailure(unpublished: attempt.local.unread) }
    var result: PushResult
    switch baseline.route(forSource: attempt.local.tree.root, if: options.ifRoot) {
    case .substitute(let version): result = try await substitute(version, for: attempt)
    case .compareFirst(let version): result = try await send(&attempt, afterComparingWith: version)
    case .direct(let condition):
      do { result = try await send(&attempt, if: condition) } catch let failure as ClientFailure {
        guard failure.reason == .conflict, condition != options.ifRoot else { throw failure }
        baseline = baseline.overtaken
        attempt = attempt.restarted()
        return try await run(&attempt)
      }
    }
    // The publisher moves the channel next.
    result.version?.missedChannels = []
    return result
  }

  // MARK: Routes

  private func send(_ attempt: inout PushAttempt, if condition: RootCondition) async throws -> PushResult {
    guard let version = baseline.version else { return try await attempt.run(client) }
    attempt.options.publish?.condition = condition
    attempt.options.retainedSizes = { [versions] in try await versions.fileSizes(of: $0, in: version) }
    var result = try await attempt.run(client)
    // A session that resumes a draft sees only a part of the change. The draft's first session has passed the guard.
    if versions.onServer != nil, attempt.receiverRoot != version.root {
      result.takeCounts(from: try await judge(attempt).result)
    }
    return result
  }

  private func send(_ attempt: inout PushAttempt, afterComparingWith version: VersionLog.Version) async throws
    -> PushResult
  {
    let plan = try await judge(attempt)
    if !attempt.hasBegun {
      if attempt.options.deletions == .guarded { attempt.options.deletions = .allowed }
      // The request names the new choice, so that no guarded push resumes this draft.
      attempt.options.publish = options.publishRequest(
        for: attempt.local, deletions: attempt.options.deletions)
      if let files = try await restoredFiles(from: version, plan.difference, for: attempt) {
        let base =
          attempt.options.base ?? PushBase(.failure(.noKnownBase), isFiltered: false, of: client) { _ in }
        base.restore(files)
        attempt.options.base = base
      }
    }
    var result = try await attempt.run(client)
    result.takeCounts(from: plan.result)
    return result
  }

  private func substitute(_ version: VersionLog.Version, for attempt: PushAttempt) async throws -> PushResult
  {
    var plan: PushResult?
    if version.root != baseline.version?.root { plan = try await judge(attempt).result }
    var session = comparison(for: attempt)
    session.checksDamage = true
    session.publish = PublishRequest()
    session.publish?.needsIntact = options.refusesDamage
    var check = PushAttempt(attempt.local, options: session, observer: observer)
    var result = try await versions.comparing(with: version) { try await check.run($0) }
    if let refusal = result.refusal { throw refusal }
    if let plan { result.takeCounts(from: plan) }
    result.version = PublishedVersion(number: version.number, isNew: false)
    return result
  }

  // MARK: Comparisons

  private typealias Plan = (result: PushResult, difference: Restoration.Difference)

  /// - Throws: the guard's refusal.
  private func judge(_ attempt: PushAttempt) async throws -> Plan {
    let plan = try await compare(attempt, with: baseline.version)
    if let refusal = plan.result.refusal { throw refusal }
    return plan
  }

  /// Makes a dry run.
  /// - Parameter version: `nil` for the newest one.
  private func compare(_ attempt: PushAttempt, with version: VersionLog.Version?, isGuarded: Bool = true)
    async throws -> Plan
  {
    let difference = Mutex(Restoration.Difference())
    var session = comparison(for: attempt)
    if session.deletions != .none { session.deletions = isGuarded ? options.deletions : .allowed }
    if session.kind == .directory {
      // A comparison that breaks off begins again.
      session.onCompare = { _ in difference.withLock { $0 = Restoration.Difference() } }
      session.onPlan = { _, operations in difference.withLock { $0.add(operations) } }
      session.onRenames = { links in
        let oldNames = Dictionary(links.map { ($0.local, $0.remote) }) { first, _ in first }
        difference.withLock { $0.oldNames = oldNames }
      }
    }
    var dryRun = PushAttempt(attempt.local, options: session, observer: observer)
    let result: PushResult
    if let version {
      dryRun.options.publish?.condition = .any
      dryRun.options.retainedSizes = { [versions] in try await versions.fileSizes(of: $0, in: version) }
      result = try await versions.comparing(with: version) { try await dryRun.run($0) }
    } else {
      result = try await dryRun.run(client)
    }
    return (result, difference.withLock { $0 })
  }

  private func comparison(for attempt: PushAttempt) -> SyncOptions {
    var session = attempt.options
    session.isCompareOnly = true
    session.base = nil
    session.deletionGuard = DeletionGuard()
    return session
  }

  /// - Parameter difference: that between the source and `version`.
  /// - Returns: `nil` if the newest version serves as well.
  private func restoredFiles(
    from version: VersionLog.Version, _ difference: Restoration.Difference, for attempt: PushAttempt
  ) async throws -> RestoredFiles? {
    guard let versions = versions.onServer, case .directory(let source) = attempt.local,
      options.settings.delta != .never,
      source.tree.bytes >= PatchFootprint.leastBytes
    else { return nil }
    let base = attempt.options.base?.content(forPatchTo: source.tree.position)
    // The route of a patch finds the version of an exact base by itself.
    guard base?.tree.root != version.root else { return nil }
    let newest = try await compare(attempt, with: nil, isGuarded: false).difference
    guard let restoration = Restoration(from: difference, over: newest) else { return nil }
    let outdated = restoration.edited.union(restoration.oldNames.values).union(restoration.directories)
    let records = try await versions.records(of: Array(outdated), in: version)
    return await FileThreads.run {
      RestoredFiles(restoration, from: version.root, records: records, source: source.record, base: base)
    }
  }
}

extension PushResult {
  fileprivate mutating func takeCounts(from plan: PushResult) {
    summary.entriesChanged = plan.summary.entriesChanged
    deleted = plan.deleted
  }
}
