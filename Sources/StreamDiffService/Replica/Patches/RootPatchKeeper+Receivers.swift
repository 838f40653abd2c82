import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// A tag of a keyspace, or its newest version.
struct WatchedName: Hashable, Sendable {
  let keyspace: UInt32
  let tag: VersionTag?
}

/// Finds patches for receivers, and waits for them.
extension RootPatchKeeper {
  /// Called a few times a second while a patch is made. It throws to end the wait.
  /// - Parameters:
  ///   - prospect: `nil` while the job waits for others.
  ///   - steps: changes while that job, or else any job, makes progress.
  typealias Judge = (_ prospect: PatchProspect?, _ steps: UInt64) async throws -> Void

  private static let waitPeriod: Duration = .milliseconds(250)
  /// Further receivers poll, because each one that waits on the state makes all others look again.
  private static let maximumListeners: Int = 64

  /// The patches that lead a receiver from `root` to `content`, all of them from the keyspace of `content`.
  /// - Parameter omitted: paths to leave out. There is then one patch.
  /// - Throws: `Fallback` if the receiver has to compare, and what `judge` throws.
  func chain(
    from root: Digest, to content: ReplicaContent, omitting omitted: Set<[UInt8]> = [],
    isAwaited: Bool = true,
    on pool: ReadPool, _ judge: Judge
  ) async throws -> [RootPatch] {
    guard let keyspace = content.keyspace else { throw Fallback.unknownBase }
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: root, to: content.tree.root, omitting: omitted)
    guard let view = content.publishedView, view.isVersioned(keyspace.name) else {
      return try await chain(
        ofPushes: key, omitting: omitted, atMost: omitted.isEmpty ? RootPatchPolicy.chainLength : 1, judge)
    }
    state.withLock { $0.addReceiver(of: key) }
    defer { removeReceiver(of: key) }
    // One patch is smaller than a chain, and has nothing of the versions in between, which may be forgotten.
    if !state.withLock({ $0.cache.knows(key) }) {
      let old = try await pool.run { [store] in
        // A snapshot lacks the versions that came after it.
        try view.pinned(to: root, of: keyspace.name) ?? store.view().pinned(to: root, of: keyspace.name)
      }
      guard let old, old.keyspace(named: keyspace.name) == keyspace else { throw Fallback.unknownBase }
      let job = PatchJob(
        keyspace: keyspace, origin: .request, key: key, omitted: omitted, isAwaited: isAwaited
      ) {
        (try ReplicaContent(old, keyspace: keyspace.name), content)
      }
      if let refusal = add(job) { throw refusal }
    }
    return try await wait(for: key, atMost: 1, isAwaited: isAwaited, judge)
  }

  /// Patches of a keyspace without versions. A new one can be made only while the views of its push are still there.
  func chain(
    ofPushes key: RootPatchCache.Key, omitting omitted: Set<[UInt8]>, atMost length: Int,
    isAwaited: Bool = true,
    _ judge: Judge
  ) async throws -> [RootPatch] {
    if isAwaited { hurry(keyspace: key.keyspace) }
    if !omitted.isEmpty {
      try await waitForFootprints(in: key.keyspace, judge)
      let push = state.withLock { state in
        state.all.first { $0.keyspace.id == key.keyspace && $0.key?.from == key.from && $0.key?.to == key.to }
      }
      if let push {
        add(
          PatchJob(
            keyspace: push.keyspace, origin: .push, key: key, omitted: omitted, contents: push.contents))
      }
    }
    return try await wait(for: key, atMost: length, isAwaited: isAwaited, judge)
  }

  /// The patch between two contents of one keyspace, which is encoded unless the cache has it.
  func patch(from old: ReplicaContent, to new: ReplicaContent, _ judge: Judge)
    async throws -> [RootPatch]
  {
    guard let keyspace = new.keyspace, old.keyspace == keyspace else { throw Fallback.unknownBase }
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: old.tree.root, to: new.tree.root)
    state.withLock { $0.addReceiver(of: key) }
    defer { removeReceiver(of: key) }
    if !state.withLock({ $0.cache.knows(key) }),
      let refusal = add(PatchJob(keyspace: keyspace, origin: .mirror, key: key) { (old, new) })
    {
      throw refusal
    }
    return try await wait(for: key, atMost: 1, judge)
  }

  /// Returns when the jobs of a keyspace have noted which paths they change.
  func waitForFootprints(in keyspace: UInt32, _ judge: Judge) async throws {
    try await wait(judge) { state in
      let pending = state.all.filter { $0.keyspace.id == keyspace && $0.key == nil }
      return (pending.isEmpty ? () : nil, pending)
    }
  }

  /// Starts the patch that the watchers of a versioned keyspace are about to ask for. Each of them calls this.
  /// - Parameters:
  ///   - move: the roots between which a tag has moved; `nil` for the newest version and the one before it.
  ///   - index: that of the change, or a later one.
  func anticipate(
    in name: KeyspaceName, tag: VersionTag?, move: (from: Digest, to: Digest)?, at index: LogIndex
  ) {
    guard let keyspace = store.keyspace(named: name) else { return }
    let isNew = anticipated.withLock { known in
      if known.count >= 4096 { known = [:] }
      let watched = WatchedName(keyspace: keyspace.id, tag: tag)
      guard known[watched] ?? .zero < index else { return false }
      known[watched] = index
      return true
    }
    // A watcher without a tag may be a program that never pulls.
    guard isNew, tag != nil || !state.withLock({ $0.selections(in: keyspace.id).isEmpty }) else { return }
    add(
      PatchJob(keyspace: keyspace, origin: tag == nil ? .publication : .move) { [self] in
        let view = try store.view()
        let retained = try (view.versions(of: name) ?? []).map(\.root)
        let roots = move.map { [$0.from, $0.to] } ?? retained.suffix(2)
        // Machines return to earlier content from a tree that they have kept. One that lacks it asks.
        guard let from = roots.first.flatMap(retained.lastIndex),
          let to = roots.last.flatMap(retained.firstIndex),
          from < to, roughPatch(from: retained[from], to: retained[to], in: keyspace) == nil
        else { return nil }
        let contents = try roots.compactMap { try view.pinned(to: $0, of: name) }.map {
          try ReplicaContent($0, keyspace: name)
        }
        return contents.count == 2 && contents[1].keyspace == keyspace ? (contents[0], contents[1]) : nil
      })
  }

  func wait(for key: RootPatchCache.Key, atMost length: Int, isAwaited: Bool = true, _ judge: Judge)
    async throws -> [RootPatch]
  {
    if isAwaited { hurry(keyspace: key.keyspace) }
    let result: Result<[RootPatch], Fallback> = try await wait(isAwaited: isAwaited, judge) { state in
      if let chain = state.cache.chain(key, atMost: length) { return (.success(chain), []) }
      let jobs = state.jobs(towards: key, atMost: length)
      guard jobs.isEmpty else { return (nil, jobs) }
      let isKnown =
        state.cache.knows(key) || state.cache.paths(startingLike: key, atMost: length)[key.to] != nil
      return (.failure(state.isStopped ? .off : isKnown ? .smallGain : .unknownBase), [])
    }
    let patches = try result.get()
    guard patches.allSatisfy(checkInMemory) else { throw Fallback.failed }
    return patches
  }

  /// - Parameter look: returns the value, or else the jobs for which it waits.
  func wait<Value: Sendable>(
    isAwaited: Bool = true, _ judge: Judge,
    _ look: @escaping @Sendable (inout PatchJobs) -> (value: Value?, jobs: [PatchJob])
  ) async throws -> Value {
    if let value = state.withLock({ look(&$0).value }) { return value }
    let polls = waitingReceivers.add(1, ordering: .relaxed).newValue > Self.maximumListeners
    defer { waitingReceivers.subtract(1, ordering: .relaxed) }
    while true {
      // A step runs in the background, unless no other job makes what the receiver needs.
      let awaited = isAwaited ? state.withLock { look(&$0).jobs.map { (id: $0.id, isStep: $0.isStep) } } : []
      if !awaited.isEmpty, awaited.allSatisfy(\.isStep) {
        hurry { job in awaited.contains { $0.id == job.id } }
      }
      let value: Value?
      if polls {
        try await Task.sleep(for: Self.waitPeriod)
        value = state.withLock { look(&$0).value }
      } else {
        value = try await withDeadline(.now + Self.waitPeriod) { [state] in
          try await state.waitUnlessCancelled { look(&$0).value }
        }
      }
      if let value { return value }
      let (prospect, steps) = state.withLock { state in
        let own = look(&state).jobs.lazy.compactMap { [state] in state[running: $0.id] }.first?.prospect
        return (own, own?.steps ?? state.running.reduce(0) { $0 &+ $1.prospect.steps })
      }
      try await judge(prospect, steps)
    }
  }
}

extension StateView {
  /// See `PushPatchHooks.earlierVersions`. Blocks.
  func earlierVersions(
    of name: KeyspaceName, unlessNewestIs root: Digest, reportingDamageTo status: ReplicaStatus
  ) throws -> [EarlierVersion] {
    guard let keyspace = keyspace(named: name), let versions = try versions(of: name),
      versions.last?.root != root
    else { return [] }
    return try versions.dropLast().reversed().compactMap { version in
      guard let view = try pinned(to: version.number, of: name) else { return nil }
      return EarlierVersion(
        root: version.root, value: { try view.get($0, in: keyspace) },
        open: { try ReplicaContent(view, keyspace: name).readInFileOrder.reportingDamage(to: status) })
    }
  }

  /// A view of the newest retained version with this root. Blocks.
  func pinned(to root: Digest, of name: KeyspaceName) throws -> StateView? {
    try versions(of: name)?.last { $0.position.root == root }.flatMap { try pinned(to: $0.number, of: name) }
  }
}
