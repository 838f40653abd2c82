import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Serves clients that send a `PullRequest`.
extension SyncService {
  /// Prepares the response to a client's request.
  /// - Parameters:
  ///   - part: what the client's exclusions leave of `source`.
  ///   - isCurrent: whether this member has confirmed that it has every acknowledged write.
  /// - Returns: the patches that lead from the client's root to `source`; none if the session has to compare.
  func answerPullRequest(
    in hello: Hello, from source: ReplicaContent, part: some SyncContent, isCurrent: Bool, light: LightRead?,
    _ transport: inout ServerSyncTransport,
    _ options: inout SenderOptions
  ) async throws -> [RootPatch] {
    guard let request = hello.pullRequest, hello.mark == .zero else { return [] }
    // A receiver with settings of its own asks for no single round. They arrive too late for the choice of a patch, and may
    // limit its traffic, so it gets the small one.
    var settings: AdaptationSettings = options.tuning.settings
    if !request.isSingleRound { settings.delta = .always }
    replica.patches.notePull(of: hello.keyspace, by: transport.peer, with: settings)
    let isArchive = try await isArchive(source)
    var response = PullResponse(isArchive: isArchive)
    if hello.isPartial { response.completeRoot = source.tree.root }
    var patches: [RootPatch] = []
    var hasSearched = false
    var isKnownLarge = false
    do {
      if let root = hello.root,
        var search = try patchSearch(
          for: hello, request, to: source, part: part.tree.root, isCurrent: isCurrent, light: light,
          transport,
          options.tuning)
      {
        hasSearched = true
        defer { isKnownLarge = patches.isEmpty && search.hasEncoderGivenUp(from: root) }
        let found = try await search.run(from: root, isFiltered: part.tree.root != source.tree.root)
        patches = found.patches
        (response.isPartial, response.fallback) = (found.isPartial, found.leavesRest ? .otherFiles : nil)
      } else if let light, isCurrent, part.tree.root == source.tree.root {
        patches = try await firstCopy(of: source, for: hello, request, light, transport, options.tuning)
      }
    } catch let fallback as Fallback {
      response.fallback = fallback
    }
    if !patches.isEmpty {
      let start = PatchPosition(
        in: RootPatch.identity(of: patches), of: patches.reduce(0) { $0 + $1.byteCount },
        after: request.received)
      (response.patchSizes, response.start) = (patches.map { UInt64($0.byteCount) }, start)
      try light?.admit(patches, from: start, isRateShared: options.controller.governor.rate != nil)
    } else {
      try light?.admitPull(of: part.tree, isKnownLarge: isKnownLarge)
    }
    // A pull that has had to wait searches twice, and counts once.
    if hasSearched || !patches.isEmpty { replica.patches.counts.count(patches) }
    transport.pullResponse = response
    options.pullRequest = request
    return patches
  }

  private func isArchive(_ source: ReplicaContent) async throws -> Bool {
    guard source.keyspace?.kind == .directory else { return false }
    let root = source.tree.root
    if let known = lastArchiveCheck.withLock({ $0 }), known.root == root { return known.isArchive }
    let isArchive = try await pool.run { try source.hasTopRecord() }
    lastArchiveCheck.withLock { $0 = (root, isArchive) }
    return isArchive
  }

  /// - Returns: `nil` if the client takes no patches, needs a first copy, or is up to date.
  /// - Throws: `Fallback`, or a failure of the call.
  private func patchSearch(
    for hello: Hello, _ request: PullRequest, to source: ReplicaContent, part: Digest, isCurrent: Bool,
    light: LightRead?, _ transport: ServerSyncTransport, _ tuning: SessionTuning
  ) throws -> PatchSearch? {
    guard let root = hello.root, let keyspace = source.keyspace, !hello.keyspace.isHidden else { return nil }
    let (keeper, exclusions) = (replica.patches, try Exclusions(requestedIn: hello))
    if request.takesPartialPatches || root == KeyspacePosition.empty.root
      || request.takesPatches && exclusions.isEmpty
    {
      keeper.state.withLock { $0.note(exclusions, in: keyspace.id) }
    }
    guard request.takesPatches, root != part, root != KeyspacePosition.empty.root else { return nil }
    guard tuning.settings.delta != .never else { throw Fallback.off }
    guard !hello.carriesDeadlines || source.deadlines == nil else { throw Fallback.deadlines }
    return PatchSearch(
      keeper: keeper, content: source, keyspace: keyspace, request: request, exclusions: exclusions,
      transport: transport, pool: pool, isCurrent: isCurrent, light: light,
      waiter: waiter(for: request, to: source, light, transport, tuning))
  }

  /// - Returns: the shared patch for a new machine, or none.
  private func firstCopy(
    of source: ReplicaContent, for hello: Hello, _ request: PullRequest, _ light: LightRead,
    _ transport: ServerSyncTransport, _ tuning: SessionTuning
  ) async throws -> [RootPatch] {
    guard request.firstCopyRoom > 0, hello.root == KeyspacePosition.empty.root,
      tuning.settings.delta != .never,
      !hello.carriesDeadlines || source.deadlines == nil
    else { return [] }
    var waiter = waiter(for: request, to: source, light, transport, tuning)
    let patch = try await replica.patches.firstCopy(of: source, for: request, pull: light.number) {
      try await waiter.judge($0, steps: $1)
    }
    return patch.map { [$0] } ?? []
  }

  private func waiter(
    for request: PullRequest, to source: ReplicaContent, _ light: LightRead?,
    _ transport: ServerSyncTransport,
    _ tuning: SessionTuning
  ) -> PatchWaiter {
    var waiter = PatchWaiter(tuning.settings, follows: request.follows, targetBytes: source.tree.bytes)
    if request.takesSignsOfLife { waiter.sign = { try await transport.send(.rootPatch([])) } }
    if request.takesPartialPatches { waiter.measure = { try await transport.measureReceiver(tuning) } }
    if let light { waiter.takeSlot = { light.take(.longPull) } }
    return waiter
  }

  /// Counts a comparison that has sent much in place of a patch.
  func countFallback(of hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter) {
    guard meter.payloadBytes.value >= Fallback.notableBytes,
      let reason = transport.pullResponse?.fallback ?? hello.pullRequest?.fallback
    else { return }
    replica.patches.counts.count(reason)
  }
}
