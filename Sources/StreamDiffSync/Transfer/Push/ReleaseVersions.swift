import StreamDiffCore
import Synchronization

/// Compares the source of a release with retained versions, and sets up its session for a `PushPlan.Delivery`.
struct ReleaseVersions {
  /// What a dry run against one version has found.
  struct Verdict {
    let result: PushResult
    let difference: Restoration.Difference
  }

  let versions: any RetainedVersions
  let options: PushOptions
  let observer: any TransferObserver
  let client: any PushClient

  /// Makes a dry run. Its result has the guard's refusal.
  func compare(_ attempt: PushAttempt, with reference: PushPlan.Reference, isGuarded: Bool = true)
    async throws -> Verdict
  {
    let difference = Mutex(Restoration.Difference())
    var session = comparison(for: attempt)
    if session.deletions != .none { session.deletions = isGuarded ? options.deletions : .allowed }
    if session.kind == .directory {
      // A comparison that breaks off begins again.
      session.onCompare = { _ in difference.withLock { $0 = Restoration.Difference() } }
      session.onPlan = { _, operations in difference.withLock { $0.add(operations) } }
      session.onRenames = { renames in
        let links = renames.links + renames.editedLinks
        let oldNames = Dictionary(links.map { ($0.local, $0.remote) }) { first, _ in first }
        difference.withLock { $0.oldNames = oldNames }
      }
    }
    var dryRun = PushAttempt(attempt.local, options: session, observer: observer)
    let result: PushResult
    if case .version(let version) = reference {
      dryRun.options.publish?.condition = .any
      dryRun.options.retainedSizes = { [versions] in try await versions.fileSizes(of: $0, in: version) }
      result = try await versions.comparing(with: version) { try await dryRun.run($0) }
    } else {
      result = try await dryRun.run(client)
    }
    return Verdict(result: result, difference: difference.withLock { $0 })
  }

  /// Confirms that a version has the source's content, and no known damage.
  func confirm(_ version: VersionLog.Version, for attempt: PushAttempt, _ damage: InheritedDamage)
    async throws -> PushResult
  {
    var session = comparison(for: attempt)
    session.checksDamage = true
    session.publish = PublishRequest()
    var check = PushAttempt(attempt.local, options: session, observer: observer)
    var result = try await versions.comparing(with: version) { try await check.run($0, checking: damage) }
    if let refusal = result.refusal { throw refusal }
    result.version = PublishedVersion(number: version.number, isNew: false)
    return result
  }

  /// Makes the session run the guard against the channel's version, and fail if that is not the newest one.
  func place(_ attempt: inout PushAttempt, onTopOf version: VersionLog.Version) {
    attempt.options.publish?.condition = .root(version.root)
    attempt.options.retainedSizes = { [versions] in try await versions.fileSizes(of: $0, in: version) }
  }

  /// Turns the session's guard off, and makes it restore files from the donor.
  /// - Parameter verdicts: those that the push has so far. They include the donor's.
  func approve(
    _ attempt: inout PushAttempt, donor: VersionLog.Version, after verdicts: [PushPlan.Reference: Verdict]
  )
    async throws
  {
    guard !attempt.hasBegun else { return }
    attempt.options.donor = donor.number
    if attempt.options.deletions == .guarded { attempt.options.deletions = .allowed }
    // The request names the new choice, so that no guarded push resumes this draft.
    attempt.options.publish = options.publishRequest(for: attempt.local, deletions: attempt.options.deletions)
    guard let files = try await restoredFiles(from: donor, for: attempt, verdicts) else { return }
    let base =
      attempt.options.base ?? PushBase(.failure(.noKnownBase), isFiltered: false, of: client) { _ in }
    base.restore(files)
    attempt.options.base = base
  }

  private func comparison(for attempt: PushAttempt) -> SyncOptions {
    var session = attempt.options
    session.isCompareOnly = true
    session.base = nil
    session.deletionGuard = DeletionGuard()
    return session
  }

  /// - Returns: `nil` if the newest version serves as well.
  private func restoredFiles(
    from version: VersionLog.Version, for attempt: PushAttempt, _ verdicts: [PushPlan.Reference: Verdict]
  ) async throws -> RestoredFiles? {
    guard let difference = verdicts[.version(version)]?.difference else {
      preconditionFailure("the donor v\(version.number) has not been compared")
    }
    guard let versions = versions.onServer, case .directory(let source) = attempt.local,
      options.settings.delta != .never,
      source.tree.bytes >= PatchFootprint.leastBytes
    else { return nil }
    let base = attempt.options.base?.content(forPatchTo: source.tree.position)
    // The route of a patch finds the version of an exact base by itself.
    guard base?.tree.root != version.root else { return nil }
    let newest =
      if let known = verdicts[.newest] { known } else {
        try await compare(attempt, with: .newest, isGuarded: false)
      }
    guard let restoration = Restoration(from: difference, over: newest.difference) else { return nil }
    let outdated = restoration.edited.union(restoration.oldNames.values).union(restoration.directories)
    let records = try await versions.records(of: Array(outdated), in: version)
    return await FileThreads.run {
      RestoredFiles(restoration, from: version.root, records: records, source: source.record, base: base)
    }
  }
}
