import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire
import Synchronization

/// Runs one job on the calling thread: it fetches the patch from the leader or encodes it, and adds it to the cache.
///
/// A patch with quick frames serves the machines that are waiting. Its job then runs a second time, so that the cache and the
/// saved steps keep the thorough patch for later machines.
struct PatchEncoding {
  /// The patch has come from elsewhere meanwhile, such as from a pushing client.
  private struct Known: Error {}
  /// The lane for the job's size is taken. The job frees its thread and its memory, and starts again later.
  struct Deferred: Error {}

  /// Less new content is encoded sooner than the leader answers.
  private static let leastFetchedBytes: Int = 256 << 10
  /// The memory for the list of changes. It holds those of about 200 MB of new content in large files.
  private static let listBytes: Int = 4 << 20
  /// How often a job that pauses or fetches looks at its state.
  private static let pollPeriod: Duration = .milliseconds(20)
  /// How long a job that nobody has asked for waits for spare time. Its views keep deleted values on disk meanwhile.
  private static let longestUnaskedPause: Duration = .seconds(60)

  let job: PatchJob
  let keeper: RootPatchKeeper
  private let spareTime: SpareTime = SpareTime()

  private var state: AsyncCondition<PatchJobs> { keeper.state }
  private var isFirstCopy: Bool { job.origin == .firstCopy }
  private var isAwaited: Bool { state.withLock { $0[running: job.id]?.isAwaited == true } }

  private var isUnasked: Bool {
    state.withLock { $0[running: job.id].map { $0.isUnasked && !$0.isCancelled } ?? false }
  }

  func run() throws {
    if job.isUnasked { try giveWay(for: .zero) }
    guard let (old, new) = try job.contents(), old.tree.root != new.tree.root else { return }
    let key = job.key ?? RootPatchCache.Key(keyspace: job.keyspace.id, from: old.tree.root, to: new.tree.root)
    // A job that starts again may find newer versions.
    guard key.from == old.tree.root, key.to == new.tree.root else { return }
    guard try job.key != nil || addSelections(from: old, to: new) else { return }
    state.update { $0[running: job.id]?.key = key }
    try make(key, from: old, to: new)
    guard let patch = state.withLock({ $0.cache[key] }) else { return }
    if job.replacedPatch == nil, !isFirstCopy, (try? patch.hasQuickFrames()) == true {
      return state.withLock { $0.repeatThoroughly(job.id, replacing: patch) }
    }
    if case .step(let index) = job.origin { return try save(patch, at: index, from: old, to: new) }
    guard job.origin == .push, job.omitted.isEmpty else { return }
    // The views of a push are about to go. A receiver would then have no patch if it excludes a file which stays
    // and which the patch reads.
    for (shared, own) in try selections(from: old, to: new)?.omissions ?? []
    where try shared.isEmpty && patch.refers(toAnyOf: own) {
      addJob(omitting: own, from: old, to: new)
    }
  }

  private func save(_ patch: RootPatch, at index: LogIndex, from old: ReplicaContent, to new: ReplicaContent)
    throws
  {
    let link = SavedSteps.Link(patch: patch, footprint: try keeper.footprint(from: old, to: new))
    do { try keeper.steps.save(link, at: index, in: job.keyspace.id) } catch is PatchFiles.NoSpace {
      keeper.counts.skipped.add(1)
    }
  }

  /// Adds a job for each selection of recent pulls that leaves out a part of the change.
  /// - Returns: whether anybody is likely to want the whole patch.
  private func addSelections(from old: ReplicaContent, to new: ReplicaContent) throws -> Bool {
    // Receivers wait for a watched version, and can get its footprint at any time.
    let isWatched = job.origin == .publication || job.origin == .move
    if isWatched, state.withLock({ $0.selections(in: job.keyspace.id).allSatisfy(\.isEmpty) }) {
      return true
    }
    guard let (footprint, all) = try selections(from: old, to: new) else { return true }
    let omissions = Set(all.map(\.shared))
    for omitted in omissions where footprint.hasBase(omitting: omitted) && !omitted.isEmpty {
      // A selection may leave out the whole change.
      guard footprint.entries.contains(where: { !omitted.contains($0.path) }) else { continue }
      addJob(omitting: omitted, from: old, to: new)
    }
    return job.origin == .push || omissions.isEmpty || omissions.contains([])
  }

  /// What the selections of recent pulls leave out of a change; `nil` if it has no footprint.
  private func selections(from old: ReplicaContent, to new: ReplicaContent) throws
    -> (footprint: PatchFootprint, omissions: [(shared: Set<[UInt8]>, own: Set<[UInt8]>)])?
  {
    guard let footprint = try keeper.footprint(from: old, to: new) else { return nil }
    let selections = state.withLock { $0.selections(in: job.keyspace.id) }
    return (
      footprint, selections.map { selection in footprint.omissions(excluding: { selection.contains($0) }) }
    )
  }

  private func addJob(omitting omitted: Set<[UInt8]>, from old: ReplicaContent, to new: ReplicaContent) {
    let key = RootPatchCache.Key(
      keyspace: job.keyspace.id, from: old.tree.root, to: new.tree.root, omitting: omitted)
    keeper.add(
      PatchJob(keyspace: job.keyspace, origin: job.origin, key: key, omitted: omitted, isAwaited: isAwaited) {
        (old, new)
      })
  }

  /// Adds a patch to the cache, or notes there that it does not pay.
  private func make(_ key: RootPatchCache.Key, from old: ReplicaContent, to new: ReplicaContent) throws {
    let check: @Sendable () throws -> Void = { [keeper, job] in
      if keeper.isBelowDiskFloor { throw CancellationError() }
      try keeper.state.withLock { state in
        guard state[running: job.id]?.isCancelled == false else { throw CancellationError() }
        if state.hasResult(of: job, for: key) { throw Known() }
      }
    }
    let step: @Sendable () throws -> Void = { [keeper, id = job.id] in
      try check()
      keeper.state.withLock { $0[running: id]?.prospect.steps += 1 }
    }
    var patch: RootPatch?
    var counter = keeper.counts.encoded
    let cpuBefore: Duration = SpareTime.threadTime
    do {
      try check()
      state.withLock { $0[running: job.id]?.prospect.wait = RootPatchWait() }
      var policy = RootPatchPolicy(patchBytes: makeSpool().capacity)
      policy.isFirstCopy = isFirstCopy
      if policy.isWorthEncoding(from: old.tree.position, to: new.tree.position) || !job.omitted.isEmpty {
        let changes = try ChangeList(
          from: InterruptibleContent(content: old.readInFileOrder, check: step),
          to: InterruptibleContent(content: new.readInFileOrder, check: step)
        ).recorded(memoryBytes: Self.listBytes, space: keeper.spool)
        var encoder = try RootPatchEncoder(
          changes, kind: job.keyspace.kind, omitting: job.omitted, searches: !isFirstCopy)
        guard keeper.admit(job, putBytes: encoder.header.putBytes) else { throw Deferred() }
        // Whoever has not taken the publisher's quick patch needs the small one.
        let hadRoughPatch: Bool = state.withLock { $0.cache.knows(key.rough) }
        if isAwaited, job.origin != .mirror, job.replacedPatch == nil, !hadRoughPatch {
          let effort = keeper.effort(for: job.keyspace.name)
          encoder.effort = { effort }
        }
        encoder.usesSpareCores = { isAwaited }
        if let fetched = try fetch(key, like: encoder, check),
          try job.replacedPatch == nil || fetched.patch?.hasQuickFrames() != true
        {
          (patch, counter) = (fetched.patch, keeper.counts.fetched)
        } else {
          patch = try encode(with: encoder, policy)
        }
      }
    } catch is Known { return }
    state.update { [patch] state in
      // A receiver may have asked with a view from before a drop.
      guard keeper.store.keyspace(named: job.keyspace.name) == job.keyspace,
        !state.hasResult(of: job, for: key)
      else {
        return
      }
      // A quick patch is better than none, as when the spool had no room for both.
      if patch == nil, state.cache.knows(key) { return }
      // The version may have been withdrawn since the last read.
      if isFirstCopy, state[running: job.id]?.isCancelled != false { return }
      state.cache.insert(patch, for: key)
    }
    (patch == nil ? keeper.counts.skipped : counter).add(1)
    if job.isUnasked { keeper.notePrepared(patch, of: job.keyspace, cpu: SpareTime.threadTime - cpuBefore) }
  }

  // MARK: Encoding

  private func makeSpool() -> PatchSpool { keeper.makeSpool(isFirstCopy: isFirstCopy) }

  private func encode(with encoder: RootPatchEncoder, _ policy: RootPatchPolicy) throws -> RootPatch? {
    var last = (time: ContinuousClock.now, cpu: SpareTime.threadTime)
    var total = (time: Duration.zero, cpu: Duration.zero)
    let level = isFirstCopy ? FirstCopy.level : nil
    return try encoder.patch(policy: policy, into: makeSpool(), level: level) { progress in
      let (time, cpu) = (ContinuousClock.now - last.time, SpareTime.threadTime - last.cpu)
      total = (total.time + time, total.cpu + cpu)
      record(progress, of: encoder.header.putBytes, share: total.cpu / max(total.time, .microseconds(1)))
      try giveWay(for: min(.seconds(1), (time - cpu) * 2))
      last = (.now, SpareTime.threadTime)
    }
  }

  private func record(_ progress: RootPatchProgress, of putBytes: Int, share: Double = 1) {
    state.withLock { state in
      guard let start = state[running: job.id]?.prospect.start else { return }
      state[running: job.id]?.prospect.wait.record(progress, of: putBytes, share: share, now: .now - start)
    }
  }

  /// Whether this is a first copy, and machines are waiting for the patch of an update.
  private var delaysUpdate: Bool {
    guard isFirstCopy else { return false }
    return state.withLock { state in
      state[running: job.id]?.isCancelled == false
        && state.running.contains { $0.isAwaited && $0.origin != .firstCopy }
    }
  }

  /// Pauses while `delaysUpdate` holds, and while no receiver waits for the patch. A thread cannot return from a low priority without privileges, so the job
  /// instead pauses in proportion to the time for which it had to wait for a processor. A job that nobody has asked for also pauses while
  /// the server is busy.
  /// - Throws: `CancellationError` if such a job has waited too long.
  private func giveWay(for pause: Duration) throws {
    let (began, bell) = (ContinuousClock.now, Doorbell())
    while delaysUpdate || .now + Self.pollPeriod <= began + pause && !isAwaited {
      bell.wait(for: Self.pollPeriod)
    }
    while isUnasked, !spareTime.isAvailable() {
      guard .now - began < Self.longestUnaskedPause else { throw CancellationError() }
      bell.wait(for: Self.pollPeriod)
    }
    state.withLock { $0[running: job.id]?.prospect.start += .now - began }
  }

  // MARK: Fetching

  /// - Returns: `nil` if this member has to encode the patch.
  private func fetch(_ key: RootPatchCache.Key, like encoder: RootPatchEncoder, _ check: () throws -> Void)
    throws
    -> PatchFetch.Answer?
  {
    guard job.origin != .mirror, encoder.header.putBytes >= Self.leastFetchedBytes,
      job.omitted.reduce(0, { $0 + $1.count + 4 }) <= PatchFetch.maximumOmittedBytes,
      let leader = keeper.leader.current
    else { return nil }
    var request = PatchRequest(keyspace: job.keyspace.name, from: key.from, to: key.to)
    request.omitted = job.omitted
    while true {
      request.isAwaited = isAwaited
      let fetch = PatchFetch(request, from: leader, into: makeSpool(), like: encoder)
      defer { fetch.cancel() }
      // The leader has to learn when a receiver begins to wait.
      while isAwaited == request.isAwaited {
        try check()
        switch fetch.poll(for: Self.pollPeriod * 5) {
        case .done(let answer): return answer
        case .running(let steps, let progress):
          state.withLock { $0[running: job.id]?.prospect.steps = steps }
          record(progress, of: encoder.header.putBytes)
        }
      }
    }
  }
}
