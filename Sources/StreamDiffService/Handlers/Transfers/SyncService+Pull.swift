import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Serves clients that send a `PullRequest`.
extension SyncService {
  /// Prepares the response to a client's request.
  /// - Parameter part: what the client's exclusions leave of `source`.
  /// - Returns: the patches that lead from the client's root to `source`; none if the session has to compare.
  func answerPullRequest(
    in hello: Hello, from source: ReplicaContent, part: some SyncContent,
    _ transport: inout ServerSyncTransport,
    _ options: inout SyncOptions
  ) async throws -> [RootPatch] {
    guard let request = hello.pullRequest, hello.mark == .zero else { return [] }
    let isArchive = try await isArchive(source)
    // A patch would change the excluded paths, if there are any.
    let usesPatches =
      request.takesPatches && options.tuning.settings.delta != .never && part.tree.root == source.tree.root
    let patches = usesPatches ? await patches(for: hello, to: source, over: transport) : []
    transport.pullResponse = PullResponse(
      isArchive: isArchive, patchSizes: patches.map { UInt64($0.byteCount) })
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

  private func patches(for hello: Hello, to source: ReplicaContent, over transport: ServerSyncTransport) async
    -> [RootPatch]
  {
    let isCurrent = hello.pullRequest?.takesDenseFrames == true
    let sign: @Sendable () async throws -> Void = { try await transport.send(.rootPatch([])) }
    // A patch carries no deadlines.
    guard let root = hello.root, root != source.tree.root, !hello.keyspace.isHidden,
      !hello.carriesDeadlines || source.deadlines == nil,
      let chain = await replica.patches.chain(
        from: root, to: source, allowsDense: isCurrent, sign: isCurrent ? sign : nil),
      chain.count <= PatchStream.maximumPatches
    else { return [] }
    return chain
  }
}
