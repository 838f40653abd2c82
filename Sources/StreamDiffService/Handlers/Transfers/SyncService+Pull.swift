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
    in hello: Hello, from source: ReplicaContent, part: some SyncContent, isCurrent: Bool,
    _ transport: inout ServerSyncTransport,
    _ options: inout SyncOptions
  ) async throws -> [RootPatch] {
    guard let request = hello.pullRequest, hello.mark == .zero else { return [] }
    replica.patches.notePull(of: hello.keyspace, by: transport.peer, with: options.tuning.settings)
    let isArchive = try await isArchive(source)
    var response = PullResponse(isArchive: isArchive)
    if hello.isPartial { response.completeRoot = source.tree.root }
    var patches: [RootPatch] = []
    do {
      if let found = try await findPatches(
        for: hello, request, to: source, part: part.tree.root, isCurrent: isCurrent, transport, options.tuning
      ) {
        patches = found.patches
        response.patchSizes = patches.map { UInt64($0.byteCount) }
        (response.isPartial, response.fallback) = (found.isPartial, found.leavesRest ? .otherFiles : nil)
        response.start = PatchPosition(
          in: RootPatch.identity(of: patches), of: patches.reduce(0) { $0 + $1.byteCount },
          after: request.received)
      }
    } catch let fallback as Fallback {
      response.fallback = fallback
    }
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
  private func findPatches(
    for hello: Hello, _ request: PullRequest, to source: ReplicaContent, part: Digest, isCurrent: Bool,
    _ transport: ServerSyncTransport, _ tuning: SessionTuning
  ) async throws -> PatchSearch.Found? {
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
    var waiter = PatchWaiter(tuning.settings, follows: request.follows, targetBytes: source.tree.bytes)
    if request.takesSignsOfLife { waiter.sign = { try await transport.send(.rootPatch([])) } }
    if request.takesPartialPatches { waiter.measure = { try await transport.measureReceiver(tuning) } }
    var search = PatchSearch(
      keeper: keeper, content: source, keyspace: keyspace, request: request, exclusions: exclusions,
      transport: transport, pool: pool, isCurrent: isCurrent, waiter: waiter)
    var found: PatchSearch.Found?
    defer { keeper.counts.count(found?.patches ?? []) }
    found = try await search.run(from: root, isFiltered: part != source.tree.root)
    return found
  }

  /// Counts a comparison that has sent much in place of a patch.
  func countFallback(of hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter) {
    guard meter.payloadBytes.value >= Fallback.notableBytes,
      let reason = transport.pullResponse?.fallback ?? hello.pullRequest?.fallback
    else { return }
    replica.patches.counts.count(reason)
  }
}
