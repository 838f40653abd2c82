import StreamDiffCore

/// Compares the source of a release with retained versions, and sets up its session for a `PushPlan.Delivery`.
package struct ReleaseVersions {
  /// What a dry run against one version has found.
  package typealias Verdict = PushPreview.Findings

  package let versions: any RetainedVersions
  package let options: PushOptions
  let observer: any TransferObserver
  let client: any PushClient

  /// Makes a dry run. Its result has the guard's refusal.
  package func compare(_ attempt: PushAttempt, with reference: PushPlan.Reference, isGuarded: Bool = true)
    async throws -> Verdict
  {
    var preview = attempt.preview
    preview.listsFiles = true
    if preview.options.rules.deletions != .none {
      preview.options.rules.deletions = isGuarded ? options.deletions : .allowed
    }
    guard case .version(let version) = reference else { return try await preview.run(client) }
    preview.options.publish?.condition = .any
    preview.options.rules.retainedSizes = { [versions] in try await versions.fileSizes(of: $0, in: version) }
    return try await versions.comparing(with: version) { try await preview.run($0) }
  }

  /// Confirms that a version has the source's content, and no known damage.
  func confirm(_ version: VersionLog.Version, for attempt: PushAttempt, _ damage: InheritedDamage)
    async throws -> PushResult
  {
    var check = attempt.preview
    check.options.publish = PublishRequest()
    check.damageCheck = damage.addChecks(to: PublishRequest())
    var result = try await versions.comparing(with: version) { try await check.run($0).result }
    if let refusal = result.refusal { throw refusal }
    result.version = PublishedVersion(number: version.number, isNew: false)
    return result
  }

  /// Makes the session run the guard against the channel's version, and fail if that is not the newest one.
  func place(_ attempt: inout PushAttempt, onTopOf version: VersionLog.Version) {
    attempt.options.publish?.condition = .root(version.root)
    attempt.options.rules.retainedSizes = { [versions] in try await versions.fileSizes(of: $0, in: version) }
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
    // Its signatures are those of a version that another push has overtaken.
    if attempt.options.base?.isRough == true { attempt.options.base = nil }
    if attempt.options.rules.deletions == .guarded { attempt.options.rules.deletions = .allowed }
    // The request names the new choice, so that no guarded push resumes this draft.
    attempt.options.publish = options.publishRequest(
      for: attempt.local, deletions: attempt.options.rules.deletions)
    guard let files = try await restoredFiles(from: donor, for: attempt, verdicts) else { return }
    let base =
      attempt.options.base ?? PushBase(.failure(.noKnownBase), isFiltered: false, of: client) { _ in }
    base.restore(files)
    attempt.options.base = base
  }

  /// - Returns: `nil` if the newest version serves as well.
  private func restoredFiles(
    from version: VersionLog.Version, for attempt: PushAttempt, _ verdicts: [PushPlan.Reference: Verdict]
  ) async throws -> RestoredFiles? {
    guard let difference = verdicts[.version(version)]?.files else {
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
    guard let restoration = Restoration(from: difference, over: newest.files) else { return nil }
    let outdated = restoration.edited.union(restoration.oldNames.values).union(restoration.directories)
    let records = try await versions.records(of: Array(outdated), in: version)
    return await FileThreads.run {
      RestoredFiles(restoration, from: version.root, records: records, source: source.record, base: base)
    }
  }
}
