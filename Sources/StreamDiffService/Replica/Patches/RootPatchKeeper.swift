import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// Makes the patches of one replica, once for all receivers, and keeps them in memory or in files. Below the disk floor it
/// keeps neither files nor views. One thread starts the jobs, and each running job has a thread of its own.
///
/// A push to an unversioned keyspace is encoded soon after its seal, so that its views can be released. Versions are encoded
/// when followers watch or a receiver asks, for `SavedSteps`, and as a `FirstCopy`. A repair opens a new replica, and so starts with an empty cache.
///
/// A keyspace without versions has a chain of up to 16 patches, one for each push, which a put, a restart or a repair
/// ends. Such a chain can hold content that a later push has deleted. The old content is gone once a push is encoded,
/// so patches are prepared only for the last four selections of files that were served. Any other partial pull
/// compares.
final class RootPatchKeeper: Sendable {
  /// The time from a seal to its encoding, unless a receiver asks sooner. It lets the push finish first.
  static let delay = Duration.seconds(1)
  /// How long machines get a rough patch. For a later one, the server encodes its own.
  private static let roughLifetime: Duration = .seconds(30)
  /// How often the disk is checked while there are views or files.
  private static let diskPeriod = Duration.seconds(1)
  /// How long pushes keep no views after the disk was short of space. A push that frees it may lift the disk above the
  /// floor halfway, and may end without a seal if the leader changes.
  private static let recovery = Duration.seconds(60)
  /// An interrupted push keeps its view for one to two of these periods.
  private static let idlePeriod = Duration.seconds(15)
  /// The periods after which a push that is still writing loses its view: an hour.
  private static let longestPush = 240

  let store: StateStore
  let state: AsyncCondition<PatchJobs>
  let counts = PatchCounters()
  /// Not set on a single server.
  let leader: SharedClosure<PatchFetch.Leader> = SharedClosure()
  /// Where pushes and mirrors keep decoded patches.
  let spool: SpoolSpace
  /// The last change of each watched tag, or keyspace, for which a job was added.
  let anticipated: Mutex<[WatchedName: LogIndex]> = Mutex([:])
  let audience: Mutex<PatchAudience> = Mutex(PatchAudience())
  /// The number of receivers that are waiting for a job.
  let waitingReceivers: Atomic<Int> = Atomic(0)
  let started: ContinuousClock.Instant = .now
  let replica: SteppedReplica
  let steps: SavedSteps
  let preparesFirstCopies: Bool
  private let pushes: PushViews
  private let logger: Logger
  private let files: PatchFiles
  /// The largest patch that memory can hold.
  private let memoryBytes: Int
  private let scrubPeriod: Duration
  private let noteDamage: @Sendable (_ symptom: String) -> Void
  private let bell = Doorbell()
  private let thread = Mutex<WorkerThread?>(nil)

  init(of replica: SteppedReplica, _ configuration: ReplicaConfiguration, logger: Logger) {
    let capacity = configuration.patchCacheBytes
    let cache = RootPatchCache(capacity: capacity)
    let freeBytes: @Sendable () -> Int = { Int(clamping: replica.diskHeadroom().available) }
    (store, pushes, self.logger, self.replica) = (replica.store, replica.pushes, logger, replica)
    memoryBytes = cache.policy.patchBytes
    preparesFirstCopies = configuration.preparesFirstCopies
    scrubPeriod = configuration.scrubPeriod
    noteDamage = { [counts] symptom in
      counts.damaged.add(1)
      logger.warning("dropped a damaged patch (\(symptom)); no data is lost, but check this host's hardware")
    }
    files = PatchFiles(
      in: configuration.directory, limit: capacity > 0 ? configuration.patchDiskBytes : 0,
      freeBytes: freeBytes, onDamage: noteDamage)
    steps = SavedSteps(of: replica, in: configuration.directory, files: files)
    spool = SpoolSpace(home: configuration.directory, freeBytes: freeBytes)
    state = AsyncCondition(PatchJobs(cache: cache))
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

  var isBelowDiskFloor: Bool { replica.isBelowDiskFloor }

  /// The disk space above the floor, in bytes.
  var freeBytes: Int { Int(clamping: replica.diskHeadroom().available) }

  /// A place for the bytes of a patch, within this replica's budgets. Blocks.
  func makeSpool(isFirstCopy: Bool = false) -> PatchSpool {
    if isFirstCopy { return PatchSpool(expendableIn: files) }
    // Without disk space, a patch may be as large as memory allows.
    guard files.budget > memoryBytes else { return PatchSpool(memoryBytes: memoryBytes, files: nil) }
    return PatchSpool(memoryBytes: min(memoryBytes, PatchSpool.memoryBytes), files: files)
  }

  /// Keeps a patch from `makeSpool` for later receivers, in place of an encoding. The caller must have decoded it against
  /// this keyspace, and found its root. Only `roughPatch` finds one that is rough or has quick frames. Blocks.
  func adopt(_ patch: RootPatch, in keyspace: KeyspaceRecord) {
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: patch.header.from, to: patch.header.to.root)
    let isProvisional: Bool = patch.isRough || (try? patch.hasQuickFrames()) == true
    state.update { state in
      guard !state.isStopped, store.keyspace(named: keyspace.name) == keyspace else { return }
      state.cache.insert(patch, for: isProvisional ? key.rough : key)
    }
    bell.ring()
    guard isProvisional else { return }
    Task { [weak state] in
      try? await Task.sleep(for: Self.roughLifetime)
      state?.update { $0.cache.insert(nil, for: key.rough) }
    }
  }

  /// Drops a patch in memory if it is damaged. The reads of a file check themselves.
  /// - Returns: whether the patch may be sent.
  func checkInMemory(_ patch: RootPatch) -> Bool {
    guard patch.file == nil, (try? patch.isIntact()) != true else { return true }
    if state.update({ $0.cache.discard(patch) }) { noteDamage("in memory: \(PatchScrub.wrongChecksum)") }
    return false
  }

  /// The paths that differ between two contents of one keyspace. Blocks.
  /// - Returns: `nil` for a plain keyspace, and if too many differ.
  func footprint(from old: ReplicaContent, to new: ReplicaContent) throws -> PatchFootprint? {
    guard let keyspace = new.keyspace, keyspace.kind == .directory else { return nil }
    let (from, to) = (old.tree.root, new.tree.root)
    if let known = state.withLock({ $0.footprints.step(from: from, to: to, in: keyspace.id) }) {
      return known.footprint
    }
    guard let footprint = try PatchFootprint(from: old, to: new) else { return nil }
    state.withLock { $0.footprints.insert(.init(from: from, to: to, footprint: footprint), in: keyspace.id) }
    return footprint
  }

  /// Counts a round in which this replica, as a mirror's target, was sent patches.
  /// - Parameter failure: why it could not use them.
  func received(failure: (any Error)?) {
    guard let failure else { return counts.mirrorRounds.decoded.add(1) }
    counts.mirrorRounds.declined.add(1)
    logger.warning("a mirror's round continues without its patch: \(failure)")
  }

  /// Reports what a first copy has cost that was begun unasked.
  /// - Parameter patch: `nil` if it does not pay.
  func notePrepared(_ patch: RootPatch?, of keyspace: KeyspaceRecord, cpu: Duration) {
    counts.preparationMicroseconds.add(Int(cpu.seconds * 1e6))
    guard let patch else { return }
    logger.info(
      "prepared the shared copy of keyspace \(keyspace.name) for new machines: \(readable(bytes: patch.header.putBytes)) as \(readable(bytes: patch.byteCount)), in \(fixed(cpu.seconds, digits: 2)) s of processor time"
    )
  }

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
        // Only once, so that frequent pushes cannot make a job start over for ever.
        for var job in state.running where !job.isAwaited && !job.wasInterrupted && !job.isCancelled {
          job.wasInterrupted = true
          state.waiting.insert(job, at: 0)
          state[running: job.id]?.isCancelled = true
        }
      }
      bell.ring()
    case .sealed(let keyspace, let before, let after):
      add(
        PatchJob(keyspace: keyspace, origin: .push, due: .now + Self.delay, isAwaited: false) {
          (
            try ReplicaContent(before, keyspace: keyspace.name),
            try ReplicaContent(after, keyspace: keyspace.name)
          )
        })
    case .changedVersions(let keyspace, let changes, let before, let after):
      noteVersions(of: keyspace, changes, before: before, after: after)
      bell.ring()
    case .droppedKeyspace(let index):
      let kept = Set(store.keyspaces.map(\.id))
      steps.remove { !kept.contains($0.keyspace) && !$0.isAhead(of: index) }
      bell.ring()
      let former = state.update { state in
        state.cache.removeKeyspaces(except: kept)
        state.footprints.removeKeyspaces(except: kept)
        state.cancel { !kept.contains($0.keyspace.id) }
        return exchange(&state.waiting, with: state.waiting.filter { kept.contains($0.keyspace.id) })
      }
      extendLifetime(former)
    }
  }

  /// - Returns: why the job is not going to run.
  @discardableResult
  func add(_ job: PatchJob) -> Fallback? {
    defer { bell.ring() }
    let refusal: Fallback? = state.withLock { state in
      guard !state.isStopped else { return .off }
      return replica.isBelowDiskFloor ? .noSpace : state.add(job) ? nil : .busy
    }
    if refusal != nil, refusal != .off { counts.skipped.add(1) }
    return refusal
  }

  /// See `PatchJobs.admit`. Another job may then start its comparison.
  func admit(_ job: PatchJob, putBytes: Int) -> Bool {
    defer { bell.ring() }
    return state.withLock { $0.admit(job.id, putBytes: putBytes) }
  }

  func removeReceiver(of key: RootPatchCache.Key) {
    let mayDropJob = state.withLock { state in
      let wasLast = state.removeReceiver(of: key)
      return wasLast && !state.waiting.isEmpty
    }
    if mayDropJob { bell.ring() }
  }

  /// Removes the saved steps and the first copies of a keyspace on this member.
  func clearSteps(of keyspace: KeyspaceRecord) {
    withdrawFirstCopies(of: keyspace, except: [])
    steps.remove { $0.keyspace == keyspace.id }
    bell.ring()
  }

  /// Hurries the jobs of a keyspace, apart from its steps, its first copies and the repeated ones.
  func hurry(keyspace: UInt32) {
    hurry { $0.keyspace.id == keyspace && !$0.isStep && $0.origin != .firstCopy && $0.replacedPatch == nil }
  }

  /// Lets jobs start now, and run at full speed.
  func hurry(where isHurried: (PatchJob) -> Bool) {
    state.withLock { $0.hurry(where: isHurried) }
    bell.ring()
  }

  private func run() {
    var nextExpiry = ContinuousClock.now + Self.idlePeriod
    var scrub = PatchScrubSchedule(period: scrubPeriod)
    var workers: [(thread: WorkerThread, hasEnded: AsyncCondition<Bool>)] = []
    while true {
      let (releases, isStopped) = state.withLock { state in
        let isReleased = state.isStopped || !state.running.contains(where: \.isCancelled)
        return (isReleased ? exchange(&state.releases, with: []) : [], state.isStopped)
      }
      // A job's views are gone only when its thread has ended.
      workers.removeAll { worker in
        guard isStopped || worker.hasEnded.withLock({ $0 }) else { return false }
        worker.thread.join()
        return true
      }
      for release in releases { release() }
      steps.flush()
      guard !isStopped else { return files.close() }
      if .now >= nextExpiry {
        pushes.expire(afterPeriods: Self.longestPush)
        nextExpiry = .now + Self.idlePeriod
      }
      yieldDiskSpace()
      reviewQueue()
      let now = ContinuousClock.now
      while let worker = startDueJob() { workers.append(worker) }
      scrub.step(self)
      // A job that is due and cannot start waits for the end of another.
      let times =
        state.withLock { $0.waiting.map(\.due).filter { $0 > now } }
        + (pushes.isEmpty && files.bytes == 0 ? [] : [.now + Self.diskPeriod])
      bell.wait(for: max(.zero, times.reduce(scrub.due, min) - .now))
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

  /// Looks up where the waiting jobs lead, and drops those that no receiver needs.
  private func reviewQueue() {
    // The versions are read after the jobs, so that they include the move for which a job was added.
    let jobs = state.withLock { state in state.waiting.filter { $0.key != nil && $0.purpose != .history } }
    guard !jobs.isEmpty else { return }
    var targets: [UInt64: QueuedEncoding.Target] = [:]
    for (name, own) in Dictionary(grouping: jobs, by: \.keyspace.name) where store.isVersioned(name) {
      do {
        let versions = try store.view().versions(of: name) ?? []
        for job in own {
          let root = job.key?.to
          let isOnChannel = versions.contains { $0.root == root && !$0.tags.isEmpty }
          targets[job.id] = QueuedEncoding.Target(
            isOnChannel: isOnChannel, isNewest: versions.last?.root == root)
        }
      } catch {
        logger.debug("cannot read the versions of keyspace \(name) to order its patches: \(error)")
      }
    }
    let dropped = state.withLock { $0.review(targets) }
    for key in Set(dropped.compactMap(\.key)) where !state.withLock({ $0.cache.knows(key) }) {
      counts.skipped.add(1)
    }
  }

  /// - Returns: `nil` if no job may start.
  private func startDueJob() -> (thread: WorkerThread, hasEnded: AsyncCondition<Bool>)? {
    let isPushRunning = !pushes.isEmpty
    let job = state.withLock { state in
      for index in state.waiting.indices where isPushRunning && !state.waiting[index].isAwaited {
        state.waiting[index].due = .now + Self.delay
      }
      return state.start()
    }
    guard let job else { return nil }
    let hasEnded = AsyncCondition(false)
    let end: @Sendable () -> Void = { [state, bell] in
      hasEnded.withLock { $0 = true }
      state.update { $0.end(job.id) }
      bell.ring()
    }
    guard
      let thread = WorkerThread(
        "sd-encoder",
        {
          self.run(job)
          end()
        })
    else {
      counts.skipped.add(1)
      end()
      return nil
    }
    return (thread, hasEnded)
  }

  private func run(_ job: PatchJob) {
    do {
      try PatchEncoding(job: job, keeper: self).run()
    } catch is PatchEncoding.Deferred {
      return
    } catch {
      if !state.withLock({ $0.waiting.contains { $0.id == job.id } }) { counts.skipped.add(1) }
      // The job may have read a snapshot, whose damage a repair of the state would not mend.
      if let failure = error as? StorageError, failure.path?.hasPrefix(store.path) == true {
        replica.status.noteDamage(failure)
      }
      if !(error is CancellationError) {
        logger.warning("no patch for keyspace \(job.keyspace.name): \(error)")
      }
    }
  }

  // MARK: Life

  /// Abandons all encodings, and calls `body` once their views no longer keep deleted values on disk.
  func releaseViews(then body: @escaping @Sendable () -> Void) {
    pushes.removeAll()
    let isStopped = state.update { state in
      state.waiting = []
      state.cancel { _ in true }
      if !state.isStopped { state.releases.append(body) }
      return state.isStopped
    }
    if isStopped { body() } else { bell.ring() }
  }

  /// Lets the threads end.
  func close() {
    pushes.listen(nil)
    replica.whenDiskIsShort(nil)
    leader.set(nil)
    state.update { state in
      (state.waiting, state.isStopped) = ([], true)
      state.cancel { _ in true }
    }
    bell.ring()
  }

  /// Blocks until the threads have ended and all views are released.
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
