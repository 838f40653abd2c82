import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Keeps the patches between consecutive versions, and finds them for receivers whose version is forgotten.
extension RootPatchKeeper {
  /// Runs on the apply thread, so that a withdrawal has cleared the steps before it is acknowledged.
  func noteVersions(
    of keyspace: KeyspaceRecord, _ changes: [PatchHistory.Change], before: StateView?, after: StateView?
  ) {
    guard let before, let after, let former = try? before.retainedVersions(of: keyspace),
      let present = try? after.retainedVersions(of: keyspace)
    else { return clearSteps(of: keyspace) }
    withdrawFirstCopies(of: keyspace, except: present.records.map(\.root))
    guard steps.isEnabled else { return }
    prepareFirstCopy(of: keyspace, from: former.records, to: present.records)
    for (old, new) in steps.apply(changes, in: keyspace.id, from: former, to: present) {
      let key = RootPatchCache.Key(keyspace: keyspace.id, from: old.root, to: new.root)
      // A restart would lose the step of a forgotten version. Any other encoding lets a rollout begin first.
      let isForgotten = !present.records.contains { $0.number == old.number }
      let isWatched = replica.changes.withBuffer { $0.watchers(of: keyspace.name) } > 0
      let isUrgent = isForgotten || !isWatched || state.withLock { $0.cache.knows(key) }
      let due = ContinuousClock.now + (isUrgent ? .zero : Self.delay)
      add(
        PatchJob(keyspace: keyspace, origin: .step(new.index), key: key, due: due, isAwaited: false) {
          let contents = try [old.root, new.root].compactMap { root in
            try after.pinned(to: root, of: keyspace.name) ?? before.pinned(to: root, of: keyspace.name)
          }.map { try ReplicaContent($0, keyspace: keyspace.name) }
          return contents.count == 2 ? (contents[0], contents[1]) : nil
        })
    }
  }

  /// The saved steps from `root` to `content`, or to a version from which a patch to it can be encoded. The caller must have
  /// confirmed that this member is current: it may otherwise have missed a withdrawal.
  /// - Returns: none if there is no such way, or if the receiver needs none.
  func savedSteps(from root: Digest, to content: ReplicaContent, on pool: ReadPool, _ judge: Judge)
    async throws -> [SavedSteps.Link]
  {
    guard let keyspace = content.keyspace, let view = content.publishedView else { return [] }
    let isPending = state.withLock {
      $0.all.contains { $0.isStep && $0.keyspace == keyspace && $0.key?.from == root }
    }
    guard
      isPending || steps.history(of: keyspace.id)?.steps.contains(where: { $0.header.from == root }) == true
    else { return [] }
    let retained = Set(try await pool.run { try view.versions(of: keyspace.name) ?? [] }.map(\.root))
    if !retained.contains(root) {
      try await wait(judge) { state in
        let pending = state.all.filter {
          $0.isStep && $0.keyspace == keyspace && $0.key.map { retained.contains($0.from) } == false
        }
        return (pending.isEmpty ? () : nil, pending)
      }
    }
    let route = steps.history(of: keyspace.id)?.route(from: root, to: content.tree.root, retained: retained)
    return try await pool.run { [steps] in steps.links(of: route ?? [], in: keyspace.id) } ?? []
  }

  /// As `chain`, and also from a forgotten version. See `savedSteps` for the condition.
  func chainWithSavedSteps(from root: Digest, to content: ReplicaContent, on pool: ReadPool, _ judge: Judge)
    async throws -> [RootPatch]
  {
    let key = content.keyspace.map {
      RootPatchCache.Key(keyspace: $0.id, from: root, to: content.tree.root)
    }
    var patches: [RootPatch] = []
    if let key, !state.withLock({ $0.cache.knows(key) }) {
      patches = try await savedSteps(from: root, to: content, on: pool, judge).map(\.patch)
    }
    let reached = patches.last?.header.to.root ?? root
    if reached != content.tree.root {
      patches += try await chain(from: reached, to: content, on: pool, judge)
    }
    guard RootPatchPolicy(patchBytes: .max).pays(patches) else { throw Fallback.smallGain }
    return patches
  }
}
