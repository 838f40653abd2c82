import StreamDiffCore
import StreamDiffStorage

/// Tries to send one round of a mirror as patches.
struct MirrorPatches<Transport: SyncTransport>: Sendable {
  enum Outcome {
    case applied
    /// The round needs an ordinary session. It starts with the target's hello if that has been read.
    case session(opening: SyncMessage?)
  }

  let keeper: RootPatchKeeper
  let transport: Transport
  let options: SenderOptions

  /// - Parameter base: the view of the previous round; `nil` in the first round of a call.
  func send(from base: StateView?, to content: ReplicaContent, pool: ReadPool) async throws -> Outcome {
    // A patch has no field for deadlines.
    guard let keyspace = content.keyspace, content.deadlines == nil, MirrorPatchOffer.isAllowed(by: options)
    else {
      return .session(opening: nil)
    }
    // Without a base, known changes do not show which values they replace.
    if base != nil, let changes = options.knownChanges,
      !RootPatchPolicy.pays(forMirroring: changes, in: keyspace.kind)
    {
      return .session(opening: nil)
    }
    let opening = try await transport.receive()
    guard case .hello(let hello)? = opening, hello.pullRequest?.takesPatches == true, let root = hello.root
    else {
      return .session(opening: opening)
    }
    guard root != content.tree.root, root != KeyspacePosition.empty.root else {
      return .session(opening: opening)
    }
    let old: ReplicaContent? = try await pool.run {
      guard let base else { return nil }
      // After the rollback of a channel, the target's newest version is the withdrawn one.
      let pinned = try base.pinned(to: root, of: keyspace.name)
      return try ReplicaContent(pinned ?? base, keyspace: keyspace.name)
    }
    var waiter = PatchWaiter(options.tuning.settings, follows: base != nil, targetBytes: content.tree.bytes)
    let judge: RootPatchKeeper.Judge = { try await waiter.judge($0, steps: $1) }
    let patches: [RootPatch]?
    if let old, old.tree.root == root {
      patches = try? await keeper.patch(from: old, to: content, judge)
    } else {
      patches = try? await keeper.chainWithSavedSteps(from: root, to: content, on: pool, judge)
    }
    keeper.counts.count(patches ?? [])
    guard let patches,
      try await MirrorPatchOffer.send(patches, leadingTo: content, over: transport, options: options)
    else { return .session(opening: opening) }
    return .applied
  }
}
