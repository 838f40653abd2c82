import CLinux
import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// Encodes the patches of one replica on a thread of low priority, once for all receivers, and keeps them in memory or
/// in files. Below the disk floor it keeps neither files nor views.
///
/// A push to an unversioned keyspace is encoded soon after its seal, so that its views can be released. Versions and the
/// rounds of mirrors are encoded when a receiver asks. A repair opens a new replica, and so starts with an empty cache.
final class RootPatchKeeper: Sendable {
  /// The time from a seal to its encoding, unless a receiver asks sooner. It lets the push finish first.
  private static let delay = Duration.seconds(1)
  /// The longest wait of a receiver that gets no signs of life. It gives up after a minute of silence.
  private static let longestSilence = Duration.seconds(45)
  /// How often a waiting receiver's prospects are judged.
  private static let waitPeriod = Duration.milliseconds(250)
  /// How often the disk is checked while there are views or files.
  private static let diskPeriod = Duration.seconds(1)
  /// How long pushes keep no views after the disk was short of space. A push that frees it may lift the disk above the
  /// floor halfway, and may end without a seal if the leader changes.
  private static let recovery = Duration.seconds(60)
  /// Up to this much new content, a push with dense frames is also encoded without them before any receiver needs that.
  private static let secondEncodingBytes = 64 << 20
  /// An interrupted push keeps its view for one to two of these periods.
  private static let idlePeriod = Duration.seconds(15)
  /// The periods after which a push that is still writing loses its view: an hour.
  private static let longestPush = 240
  /// Encodings that wait. Each holds two views.
  private static let maximumJobs = 16

  private struct Job: Sendable {
    let keyspace: KeyspaceRecord
    /// `nil` until the trees of a push's views have been refreshed.
    var key: RootPatchCache.Key?
    var due: ContinuousClock.Instant
    /// Whether it gives way to running pushes, which need the processor and the memory. It stops doing so once a receiver asks.
    var givesWay = false
    var wasInterrupted = false
    /// Whether it has the only views of its contents, so that no receiver can ask for another encoding later.
    var isPush = false
    /// `nil` until its encoding begins.
    var wait: RootPatchWait?
    let contents: @Sendable () throws -> (old: ReplicaContent, new: ReplicaContent)?

    mutating func hurry() {
      due = min(due, .now)
      givesWay = false
    }
  }

  private struct State: Sendable {
    var cache: RootPatchCache
    var waiting: [Job] = []
    var running: Job?
    var isCancelled = false
    var isStopped = false
    /// Whether a receiver that cannot decode dense frames has asked for a patch.
    var hasOlderReceivers = false
    var lastShortage: ContinuousClock.Instant?
    /// Called when the running job has released its views.
    var releases: [@Sendable () -> Void] = []

    var jobs: [Job] { [running].compactMap(\.self) + waiting }

    /// Whether a job may yet yield a patch for a receiver at `key.from`.
    func mayExtendChain(_ key: RootPatchCache.Key, atMost length: Int) -> Bool {
      let own = jobs.filter { $0.keyspace.id == key.keyspace }
      guard !own.isEmpty else { return false }
      let reached = cache.paths(startingLike: key, atMost: length - 1)
      return own.contains { $0.key.map { reached[$0.from] != nil } ?? true }
    }
  }

  private let store: StateStore
  private let pushes: PushViews
  private let logger: Logger
  private let files: PatchFiles
  /// The largest patch that memory can hold.
  private let memoryBytes: Int
  private let replica: SteppedReplica
  private let start = ContinuousClock.now
  private let state: AsyncCondition<State>
  private let bell = Doorbell()
  private let thread = Mutex<WorkerThread?>(nil)
  private let counts = PatchCounters()

  init(of replica: SteppedReplica, _ configuration: ReplicaConfiguration, logger: Logger) {
    let capacity = configuration.patchCacheBytes
    let cache = RootPatchCache(capacity: capacity)
    (store, pushes, self.logger, self.replica) = (replica.store, replica.pushes, logger, replica)
    memoryBytes = cache.policy.patchBytes
    files = PatchFiles(in: configuration.directory, limit: capacity > 0 ? configuration.patchDiskBytes : 0) {
      Int(clamping: replica.diskHeadroom().available)
    }
    state = AsyncCondition(State(cache: cache))
    guard capacity > 0, let started = WorkerThread("sd-patches", { self.run() }) else {
      state.withLock { $0.isStopped = true }
      return
    }
    thread.withLock { $0 = started }
    pushes.listen { self.note($0) }
    replica.whenDiskIsShort { [files, bell, state] in
      state.withLock { $0.lastShortage = .now }
      files.removeAll()
      bell.ring()
    }
  }

  // MARK: Receivers

  /// The patches that lead a receiver from `root` to `content`, all of them from the keyspace of `content`.
  /// - Parameters:
  ///   - allowsDense: whether the receiver decodes dense frames.
  ///   - sign: tells the receiver that the encoding continues. Without it the wait ends before the receiver would give up.
  /// - Returns: `nil` if the receiver has to compare.
  func chain(
    from root: Digest, to content: ReplicaContent, allowsDense: Bool,
    sign: (@Sendable () async throws -> Void)? = nil
  ) async -> [RootPatch]? {
    guard let key = Self.key(from: root, to: content)?.allowingDense(allowsDense) else { return nil }
    guard let keyspace = content.keyspace, let view = content.publishedView, view.isVersioned(keyspace.name)
    else {
      return await find(key, atMost: RootPatchPolicy.chainLength, sign: sign)
    }
    if let cached = state.withLock({ $0.cache.chain(key, atMost: 1) }) { return count(cached) }
    // One patch is smaller than a chain, and has nothing of the versions in between, which may be forgotten.
    add(
      Job(keyspace: keyspace, key: key, due: .now) {
        guard let version = try view.versions(of: keyspace.name)?.last(where: { $0.position.root == root }),
          let pinned = try view.pinned(to: version.number, of: keyspace.name)
        else { return nil }
        return (try ReplicaContent(pinned, keyspace: keyspace.name), content)
      })
    return await find(key, atMost: 1, sign: sign)
  }

  /// The patch between two contents of one keyspace, which is encoded unless the cache has it.
  func patch(from old: ReplicaContent, to new: ReplicaContent, allowsDense: Bool) async -> RootPatch? {
    guard let keyspace = new.keyspace, old.keyspace == keyspace,
      let key = Self.key(from: old.tree.root, to: new)?.allowingDense(allowsDense)
    else { return nil }
    add(Job(keyspace: keyspace, key: key, due: .now) { (old, new) })
    return await find(key, atMost: 1, sign: nil)?.first
  }

  /// A place for the bytes of a patch, within this replica's budgets. Blocks.
  func makeSpool() -> PatchSpool {
    // Without disk space, a patch may be as large as memory allows.
    guard files.budget > memoryBytes else { return PatchSpool(memoryBytes: memoryBytes, files: nil) }
    return PatchSpool(memoryBytes: min(memoryBytes, PatchSpool.memoryBytes), files: files)
  }

  /// Keeps a patch from `makeSpool` for later receivers, in place of an encoding. The caller must have decoded it against
  /// this keyspace, and found its root.
  func adopt(_ patch: RootPatch, in keyspace: KeyspaceRecord) {
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: patch.header.from, to: patch.header.to.root)
    state.update { state in
      guard !state.isStopped, store.keyspace(named: keyspace.name) == keyspace else { return }
      state.cache.insert(patch, for: key)
    }
    bell.ring()
  }

  /// - Returns: `nil` for a first copy and for equal roots, which count as neither hit nor miss.
  private static func key(from root: Digest, to content: ReplicaContent) -> RootPatchCache.Key? {
    guard let keyspace = content.keyspace, root != content.tree.root, root != KeyspacePosition.empty.root
    else {
      return nil
    }
    return RootPatchCache.Key(keyspace: keyspace.id, from: root, to: content.tree.root)
  }

  private func find(_ key: RootPatchCache.Key, atMost length: Int, sign: (@Sendable () async throws -> Void)?)
    async -> [RootPatch]?
  {
    state.withLock { state in
      if !key.allowsDense { state.hasOlderReceivers = true }
      for index in state.waiting.indices where state.waiting[index].keyspace.id == key.keyspace {
        state.waiting[index].hurry()
      }
      if state.running?.keyspace.id == key.keyspace { state.running?.givesWay = false }
    }
    bell.ring()
    return count(try? await wait(for: key, atMost: length, sign: sign))
  }

  /// Counts a hit or a miss.
  private func count(_ chain: [RootPatch]?) -> [RootPatch]? {
    guard let chain, !chain.isEmpty else {
      counts.misses.add(1)
      return nil
    }
    counts.hits.add(1)
    counts.sentBytes.add(chain.reduce(0) { $0 + $1.byteCount })
    return chain
  }

  /// - Returns: the empty chain if there will be none, or if a comparison is quicker than waiting for it.
  private func wait(
    for key: RootPatchCache.Key, atMost length: Int, sign: (@Sendable () async throws -> Void)?
  ) async throws -> [RootPatch] {
    let began = ContinuousClock.now
    var lastSign = began
    while true {
      let chain = try await withDeadline(.now + Self.waitPeriod) { [state] in
        try await state.waitUnlessCancelled { state -> [RootPatch]? in
          state.cache.chain(key, atMost: length) ?? (state.mayExtendChain(key, atMost: length) ? nil : [])
        }
      }
      if let chain { return chain }
      let now = ContinuousClock.now
      let wait = state.withLock { $0.running?.keyspace.id == key.keyspace ? $0.running?.wait : nil }
      guard wait?.isWorthwhile(after: now - began, now: now - start) ?? (now - began < RootPatchWait.usual),
        now - lastSign < Self.longestSilence
      else { return [] }
      if let sign, now - lastSign >= PatchStream.signInterval {
        try await sign()
        lastSign = now
      }
    }
  }

  /// Counts a round in which this replica, as a mirror's target, was sent patches.
  /// - Parameter failure: why it could not use them.
  func received(failure: (any Error)?) {
    guard let failure else { return counts.mirrorRounds.decoded.add(1) }
    counts.mirrorRounds.declined.add(1)
    logger.warning("a mirror's round continues without its patch: \(failure)")
  }

  /// The disk space above the floor, in bytes.
  var freeBytes: Int { Int(clamping: replica.diskHeadroom().available) }

  /// Counts a push that came as a patch.
  func receivedPush(failure: (any Error)?) {
    guard let failure else { return counts.pushPatches.decoded.add(1) }
    counts.pushPatches.declined.add(1)
    logger.warning("a push continues without its patch: \(failure)")
  }

  // MARK: Jobs

  private func note(_ event: PushViews.Event) {
    switch event {
    case .began:
      state.withLock { state in
        // Only once, so that frequent pushes cannot make it start over for ever.
        guard var job = state.running, job.givesWay, !job.wasInterrupted, !state.isCancelled else { return }
        (job.wasInterrupted, job.wait) = (true, nil)
        state.isCancelled = true
        state.waiting.insert(job, at: 0)
      }
      bell.ring()
    case .sealed(let keyspace, let before, let after):
      add(
        Job(keyspace: keyspace, due: .now + Self.delay, givesWay: true, isPush: true) {
          (
            try ReplicaContent(before, keyspace: keyspace.name),
            try ReplicaContent(after, keyspace: keyspace.name)
          )
        })
    case .droppedKeyspace:
      let kept = Set(store.keyspaces.map(\.id))
      let former = state.update { state in
        state.cache.removeKeyspaces(except: kept)
        if let running = state.running, !kept.contains(running.keyspace.id) { state.isCancelled = true }
        return exchange(&state.waiting, with: state.waiting.filter { kept.contains($0.keyspace.id) })
      }
      extendLifetime(former)
    }
  }

  private func add(_ job: Job) {
    state.withLock { state in
      if let key = job.key, state.cache.knows(key) || state.jobs.contains(where: { $0.key == key }) { return }
      guard !state.isStopped else { return }
      if state.waiting.count < Self.maximumJobs, !replica.isBelowDiskFloor {
        state.waiting.append(job)
      } else {
        counts.skipped.add(1)
      }
      // Pushes in quick succession must not fill the queue.
      if state.waiting.count > Self.maximumJobs / 2 { state.waiting[0].hurry() }
    }
    bell.ring()
  }

  private func run() {
    streamdiff_yield_to_others()
    var nextExpiry = ContinuousClock.now + Self.idlePeriod
    while true {
      let (releases, isStopped) = state.withLock { (exchange(&$0.releases, with: []), $0.isStopped) }
      for release in releases { release() }
      guard !isStopped else { return }
      if .now >= nextExpiry {
        pushes.expire(afterPeriods: Self.longestPush)
        nextExpiry = .now + Self.idlePeriod
      }
      yieldDiskSpace()
      if runDueJob() { continue }
      let times =
        state.withLock { $0.waiting.map(\.due) }
        + (pushes.isEmpty && files.bytes == 0 ? [] : [.now + Self.diskPeriod])
      bell.wait(for: times.min().map { max(.zero, $0 - .now) })
    }
  }

  /// Below the floor, deletions must free their space at once. A view would keep the deleted values on the disk.
  private func yieldDiskSpace() {
    if files.bytes > 0 { files.trim() }
    let isBelowFloor = replica.isBelowDiskFloor
    let isRecovering = state.withLock { $0.lastShortage.map { .now - $0 < Self.recovery } ?? false }
    if isBelowFloor || isRecovering { pushes.removeAll() }
    if isBelowFloor { counts.skipped.add(state.update { exchange(&$0.waiting, with: []) }.count) }
  }

  /// - Returns: whether a job was due.
  private func runDueJob() -> Bool {
    let isPushRunning = !pushes.isEmpty
    let job = state.withLock { state in
      state.isCancelled = false
      for index in state.waiting.indices where isPushRunning && state.waiting[index].givesWay {
        state.waiting[index].due = .now + Self.delay
      }
      state.running = state.waiting.firstIndex { $0.due <= .now }.map { state.waiting.remove(at: $0) }
      return state.running
    }
    guard let job else { return false }
    do {
      try encode(job)
    } catch {
      let isRequeued = state.withLock {
        $0.waiting.contains { $0.wasInterrupted && $0.keyspace == job.keyspace }
      }
      if !isRequeued { counts.skipped.add(1) }
      if !(error is CancellationError) {
        logger.warning("no patch for keyspace \(job.keyspace.name): \(error)")
      }
    }
    state.update { $0.running = nil }
    extendLifetime(job)
    return true
  }

  private func encode(_ job: Job) throws {
    guard let (old, new) = try job.contents() else { return }
    let key = job.key ?? RootPatchCache.Key(keyspace: job.keyspace.id, from: old.tree.root, to: new.tree.root)
    state.update { $0.running?.key = key }
    try encode(key, of: job.keyspace, from: old, to: new)
    // A push's views are about to go. Older receivers would then have no patch.
    let needsSecond = state.withLock { state in
      guard job.isPush, let patch = state.cache.chain(key, atMost: 1)?.first else { return false }
      return state.hasOlderReceivers || patch.header.putBytes <= Self.secondEncodingBytes
    }
    if needsSecond {
      try encode(key.allowingDense(false), of: job.keyspace, from: old, to: new, isCounted: false)
    }
  }

  /// Adds a patch to the cache, or notes there that it does not pay.
  private func encode(
    _ key: RootPatchCache.Key, of keyspace: KeyspaceRecord, from old: ReplicaContent, to new: ReplicaContent,
    isCounted: Bool = true
  ) throws {
    struct Known: Error {}
    let check: @Sendable () throws -> Void = { [state, replica] in
      if replica.isBelowDiskFloor || state.withLock({ $0.isCancelled }) { throw CancellationError() }
      // A client may bring the patch meanwhile.
      if state.withLock({ $0.cache.knows(key) }) { throw Known() }
    }
    let spool = makeSpool()
    let policy = RootPatchPolicy(patchBytes: spool.capacity)
    var patch: RootPatch?
    do {
      try check()
      if policy.isWorthEncoding(from: old.tree.position, to: new.tree.position) {
        state.withLock { $0.running?.wait = RootPatchWait(targetBytes: new.tree.bytes) }
        let encoder = try RootPatchEncoder(
          from: InterruptibleContent(content: old, check: check),
          to: InterruptibleContent(content: new, check: check), kind: keyspace.kind,
          allowsDense: key.allowsDense)
        let putBytes = encoder.header.putBytes
        let report: (RootPatchProgress) -> Void = { [state, start] progress in
          state.withLock { $0.running?.wait?.record(progress, of: putBytes, now: .now - start) }
        }
        report(RootPatchProgress())
        patch = try encoder.patch(policy: policy, into: spool, report: report)
      }
    } catch is Known { return }
    if isCounted { (patch == nil ? counts.skipped : counts.encoded).add(1) }
    state.update { state in
      // A receiver may have asked with a view from before a drop.
      guard store.keyspace(named: keyspace.name) == keyspace, !state.cache.knows(key) else { return }
      state.cache.insert(patch, for: key)
    }
  }

  // MARK: Life

  /// Abandons all encodings, and calls `body` once their views no longer keep deleted values on disk.
  func releaseViews(then body: @escaping @Sendable () -> Void) {
    pushes.removeAll()
    let isStopped = state.update { state in
      (state.waiting, state.isCancelled) = ([], true)
      if !state.isStopped { state.releases.append(body) }
      return state.isStopped
    }
    if isStopped { body() } else { bell.ring() }
  }

  /// Lets the thread end.
  func close() {
    pushes.listen(nil)
    replica.whenDiskIsShort(nil)
    files.removeAll()
    state.update { ($0.waiting, $0.isCancelled, $0.isStopped) = ([], true, true) }
    bell.ring()
  }

  /// Blocks until the thread has ended and all views are released.
  func stop() {
    close()
    thread.withLock { $0.take() }?.join()
    pushes.removeAll()
  }

  func report(to report: inout StatusReport) {
    counts.report(to: &report)
    report.add(.gauge("patch_cache_bytes", "Memory of cached patches."), state.withLock { $0.cache.bytes })
    report.add(.gauge("patch_file_bytes", "Disk space of cached patches."), files.bytes)
  }
}
