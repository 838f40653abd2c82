import StreamDiffCore
import StreamDiffStorage

/// Shares one patch from the empty root among the new machines of a version.
extension RootPatchKeeper {
  /// The patch for a new machine. Call `endPull` when the pull has ended.
  /// - Returns: `nil` if the pull has to compare.
  /// - Throws: what `judge` throws, unless that is a `Fallback`.
  func firstCopy(of content: ReplicaContent, for request: PullRequest, pull: UInt64, _ judge: Judge)
    async throws
    -> RootPatch?
  {
    let (position, room) = (content.tree.position, request.firstCopyRoom)
    guard let keyspace = content.keyspace, keyspace.kind == .directory,
      content.publishedView?.isVersioned(keyspace.name) == true, FirstCopy.suits(position, room: room)
    else { return nil }
    let answer = state.withLock {
      $0.firstCopies.ask(for: position.root, in: keyspace.id, by: pull, isResuming: request.received != nil)
    }
    let key = Self.key(ofFirstCopy: position.root, in: keyspace)
    guard answer == .wait || state.withLock({ $0.cache.knows(key) }) else {
      if answer == .encodeForLater {
        state.withLock { $0.noteDemand(for: key) }
        add(job(for: key, of: content, in: keyspace, isAwaited: false))
      }
      return nil
    }
    do {
      let patch = try await firstCopy(of: content, in: keyspace, isAwaited: true, judge)
      return FirstCopy.suits(position, patchBytes: patch.byteCount, room: room) ? patch : nil
    } catch is Fallback {
      return nil
    }
  }

  /// Queues the encoding of a keyspace's first version. It does not block.
  func prepareFirstCopy(
    of keyspace: KeyspaceRecord, from former: [VersionRecord], to present: [VersionRecord]
  ) {
    guard preparesFirstCopies, keyspace.kind == .directory, let version = present.last,
      FirstCopy.isPrepared(version.position, after: former.map(\.position))
    else { return }
    let key = Self.key(ofFirstCopy: version.root, in: keyspace)
    var job = PatchJob(
      keyspace: keyspace, origin: .firstCopy, key: key, due: .now + Self.delay, isAwaited: false
    ) { [store, counts] in
      guard let view = try store.view().pinned(to: key.to, of: keyspace.name) else { return nil }
      let content = try ReplicaContent(view, keyspace: keyspace.name)
      guard content.keyspace == keyspace else { return nil }
      // The encoder would list all entries before it finds that out.
      guard try FirstCopy.mayShrink(sample: Self.sample(of: content)) else {
        counts.skipped.add(1)
        return nil
      }
      return (ReplicaContent(emptying: content), content)
    }
    job.isUnasked = true
    add(job)
  }

  /// About half a megabyte of values, from leaves that are spread evenly over the content's bytes. Blocks.
  private static func sample(of content: ReplicaContent) throws -> [UInt8] {
    let (places, placeBytes): (Int, Int) = (32, 16 << 10)
    let spacing: Int = content.tree.bytes / places + 1
    var passed: Int = spacing / 2
    var sample: [UInt8] = []
    try content.tree.forEachLeaf { leaf in
      defer { passed += leaf.bytes }
      guard (passed + leaf.bytes) / spacing > passed / spacing else { return }
      var records: [DigestRecord] = []
      try content.readRecords(from: leaf.lower, to: nil, limit: leaf.count, into: &records)
      var wanted: Int = placeBytes * ((passed + leaf.bytes) / spacing - passed / spacing)
      let taken = records.prefix { record in
        defer { wanted -= record.valueBytes }
        return wanted > 0
      }
      try content.readValues(of: taken.map(\.key)) { _, value in value.withUnsafeBytes { sample += $0 } }
    }
    return sample
  }

  func endPull(_ pull: UInt64) { state.withLock { $0.firstCopies.end(pull) } }

  /// Waits for the patch, which is encoded unless the cache has it.
  /// - Throws: `Fallback`, and what `judge` throws.
  func firstCopy(
    of content: ReplicaContent, in keyspace: KeyspaceRecord, isAwaited: Bool, _ judge: Judge
  ) async throws -> RootPatch {
    let key = Self.key(ofFirstCopy: content.tree.root, in: keyspace)
    if !state.withLock({ $0.cache.knows(key) }) {
      if let refusal = add(job(for: key, of: content, in: keyspace, isAwaited: isAwaited)) { throw refusal }
      if isAwaited { hurry { $0.key == key } }
    }
    return try await wait(for: key, atMost: 1, isAwaited: false, judge)[0]
  }

  /// Removes the first copies of a keyspace, and ends their encodings, unless they lead to one of these roots.
  func withdrawFirstCopies(of keyspace: KeyspaceRecord, except retained: [Digest]) {
    func isWithdrawn(_ key: RootPatchCache.Key?) -> Bool {
      guard let key, key.isFirstCopy, key.keyspace == keyspace.id else { return false }
      return !retained.contains(key.to)
    }
    // The jobs release their views outside the lock.
    let former = state.update { state in
      state.cache.withdraw(where: isWithdrawn)
      state.cancel { isWithdrawn($0.key) }
      return exchange(&state.waiting, with: state.waiting.filter { !isWithdrawn($0.key) })
    }
    extendLifetime(former)
  }

  private static func key(ofFirstCopy root: Digest, in keyspace: KeyspaceRecord) -> RootPatchCache.Key {
    RootPatchCache.Key(keyspace: keyspace.id, from: KeyspacePosition.empty.root, to: root)
  }

  private func job(
    for key: RootPatchCache.Key, of content: ReplicaContent, in keyspace: KeyspaceRecord, isAwaited: Bool
  ) -> PatchJob {
    PatchJob(keyspace: keyspace, origin: .firstCopy, key: key, isAwaited: isAwaited) { [store] in
      // The pull's view may be from before a withdrawal. A later one cancels the job.
      guard try store.view().pinned(to: key.to, of: keyspace.name) != nil else { return nil }
      return (ReplicaContent(emptying: content), content)
    }
  }
}
