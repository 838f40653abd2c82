import CLinux
import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// Encodes the patches of one replica on a thread of low priority, once for all receivers, and keeps them in memory.
///
/// A push to an unversioned keyspace is encoded soon after its seal, so that its views can be released. Versions and the
/// rounds of mirrors are encoded when a receiver asks. A repair opens a new replica, and so starts with an empty cache.
final class RootPatchKeeper: Sendable {
  /// The time from a seal to its encoding, unless a receiver asks sooner. It lets the push finish first.
  private static let delay = Duration.seconds(1)
  /// How long a receiver waits for an encoding before it compares instead.
  private static let longestWait = Duration.seconds(5)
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
    /// Called when the running job has released its views.
    var releases: [@Sendable () -> Void] = []

    var jobs: [Job] { [running].compactMap(\.self) + waiting }

    /// Whether a job may yet yield a patch for a receiver at `key.from`.
    func mayExtendChain(_ key: RootPatchCache.Key, atMost length: Int) -> Bool {
      let own = jobs.filter { $0.keyspace.id == key.keyspace }
      guard !own.isEmpty else { return false }
      let reached = cache.paths(from: key.from, in: key.keyspace, atMost: length - 1)
      return own.contains { $0.key.map { reached[$0.from] != nil } ?? true }
    }
  }

  private let store: StateStore
  private let pushes: PushViews
  private let logger: Logger
  private let policy: RootPatchPolicy
  private let state: AsyncCondition<State>
  private let bell = Doorbell()
  private let thread = Mutex<WorkerThread?>(nil)
  private let hits = Count()
  private let misses = Count()
  private let sentBytes = Count()
  private let encoded = Count()
  private let skipped = Count()
  private let mirrorRounds = (decoded: Count(), declined: Count())

  /// - Parameter capacity: the memory for patches, in bytes; 0 turns them off.
  init(of replica: SteppedReplica, capacity: Int, logger: Logger) {
    let cache = RootPatchCache(capacity: capacity)
    (store, pushes, self.logger, policy) = (replica.store, replica.pushes, logger, cache.policy)
    state = AsyncCondition(State(cache: cache))
    guard capacity > 0, let started = WorkerThread("sd-patches", { self.run() }) else {
      state.withLock { $0.isStopped = true }
      return
    }
    thread.withLock { $0 = started }
    pushes.listen { self.note($0) }
  }

  // MARK: Receivers

  /// The patches that lead a receiver from `root` to `content`, all of them from the keyspace of `content`.
  /// - Returns: `nil` if the receiver has to compare.
  func chain(from root: Digest, to content: ReplicaContent) async -> [RootPatch]? {
    guard let key = Self.key(from: root, to: content) else { return nil }
    guard let keyspace = content.keyspace, let view = content.publishedView, view.isVersioned(keyspace.name)
    else {
      return await find(key, atMost: RootPatchPolicy.chainLength)
    }
    // One patch is smaller than a chain, and has nothing of the versions in between, which may be forgotten.
    add(
      Job(keyspace: keyspace, key: key, due: .now) {
        guard let version = try view.versions(of: keyspace.name)?.last(where: { $0.position.root == root }),
          let pinned = try view.pinned(to: version.number, of: keyspace.name)
        else { return nil }
        return (try ReplicaContent(pinned, keyspace: keyspace.name), content)
      })
    return await find(key, atMost: 1)
  }

  /// The patch between two contents of one keyspace, which is encoded unless the cache has it.
  func patch(from old: ReplicaContent, to new: ReplicaContent) async -> RootPatch? {
    guard let keyspace = new.keyspace, old.keyspace == keyspace,
      let key = Self.key(from: old.tree.root, to: new)
    else { return nil }
    add(Job(keyspace: keyspace, key: key, due: .now) { (old, new) })
    return await find(key, atMost: 1)?.first
  }

  /// - Returns: `nil` for a first copy and for equal roots, which count as neither hit nor miss.
  private static func key(from root: Digest, to content: ReplicaContent) -> RootPatchCache.Key? {
    guard let keyspace = content.keyspace, root != content.tree.root, root != KeyspacePosition.empty.root
    else {
      return nil
    }
    return RootPatchCache.Key(keyspace: keyspace.id, from: root, to: content.tree.root)
  }

  private func find(_ key: RootPatchCache.Key, atMost length: Int) async -> [RootPatch]? {
    state.withLock { state in
      for index in state.waiting.indices where state.waiting[index].keyspace.id == key.keyspace {
        state.waiting[index].hurry()
      }
      if state.running?.keyspace.id == key.keyspace { state.running?.givesWay = false }
    }
    bell.ring()
    // The empty chain ends the wait with a miss.
    let chain = try? await withDeadline(.now + Self.longestWait) { [state] in
      try await state.waitUnlessCancelled { state -> [RootPatch]? in
        state.cache.chain(key, atMost: length) ?? (state.mayExtendChain(key, atMost: length) ? nil : [])
      }
    }
    guard let chain, !chain.isEmpty else {
      misses.add(1)
      return nil
    }
    hits.add(1)
    sentBytes.add(chain.reduce(0) { $0 + $1.bytes.count })
    return chain
  }

  /// Counts a round in which this replica, as a mirror's target, was sent patches.
  /// - Parameter failure: why it could not use them.
  func received(failure: (any Error)?) {
    guard let failure else { return mirrorRounds.decoded.add(1) }
    mirrorRounds.declined.add(1)
    logger.warning("a mirror's round continues without its patch: \(failure)")
  }

  // MARK: Jobs

  private func note(_ event: PushViews.Event) {
    switch event {
    case .began:
      state.withLock { state in
        // Only once, so that frequent pushes cannot make it start over for ever.
        guard var job = state.running, job.givesWay, !job.wasInterrupted, !state.isCancelled else { return }
        job.wasInterrupted = true
        state.isCancelled = true
        state.waiting.insert(job, at: 0)
      }
      bell.ring()
    case .sealed(let keyspace, let before, let after):
      add(
        Job(keyspace: keyspace, due: .now + Self.delay, givesWay: true) {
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
      if state.waiting.count < Self.maximumJobs { state.waiting.append(job) } else { skipped.add(1) }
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
      if runDueJob() { continue }
      let times = state.withLock { $0.waiting.map(\.due) } + (pushes.isEmpty ? [] : [nextExpiry])
      bell.wait(for: times.min().map { max(.zero, $0 - .now) })
    }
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
      if !isRequeued { skipped.add(1) }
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
    let key = RootPatchCache.Key(keyspace: job.keyspace.id, from: old.tree.root, to: new.tree.root)
    let isKnown = state.update { state in
      state.running?.key = key
      return state.cache.knows(key)
    }
    guard !isKnown else { return }
    let check: @Sendable () throws -> Void = { [state] in
      if state.withLock({ $0.isCancelled }) { throw CancellationError() }
    }
    let patch = try RootPatchEncoder.patch(
      from: InterruptibleContent(content: old, check: check),
      to: InterruptibleContent(content: new, check: check),
      kind: job.keyspace.kind, policy: policy)
    (patch == nil ? skipped : encoded).add(1)
    state.update { state in
      // A receiver may have asked with a view from before a drop.
      if store.keyspace(named: job.keyspace.name) == job.keyspace { state.cache.insert(patch, for: key) }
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
    report.add(.counter("patch_hits", "Pulls and mirror rounds that were given patches."), hits.value)
    report.add(
      .counter("patch_misses", "Pulls and mirror rounds for which there was no patch."), misses.value)
    report.add(.counter("patch_sent_bytes", "Patches given to pulls and mirrors."), sentBytes.value)
    report.add(.counter("patches_encoded", "Patches that were encoded."), encoded.value)
    report.add(.counter("patches_skipped", "Encodings that did not pay, or were abandoned."), skipped.value)
    report.add(
      .counter("mirror_patches_decoded", "Mirror rounds that this target received as patches."),
      mirrorRounds.decoded.value)
    report.add(
      .counter("mirror_patches_declined", "Mirror rounds whose patches this target could not use."),
      mirrorRounds.declined.value)
    report.add(.gauge("patch_cache_bytes", "Memory of cached patches."), state.withLock { $0.cache.bytes })
  }
}

/// Content whose reads fail once `check` throws.
private struct InterruptibleContent: SyncSource {
  let content: ReplicaContent
  let check: @Sendable () throws -> Void

  var index: LogIndex { content.index }
  var tree: MerkleTree { content.tree }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try check()
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try check()
    try content.readValues(of: keys, visit)
  }
}
