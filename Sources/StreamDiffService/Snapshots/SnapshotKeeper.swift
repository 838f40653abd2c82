import DequeModule
import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// Takes and deletes a server's snapshots on its own thread, in the order of their marks. It outlives repairs.
///
/// A member misses a snapshot if it is short of disk space, or passes that index through a repair. It can miss a
/// deletion too, which is what `snapshot delete --local` is for. A failed snapshot is removed, and earlier ones stay.
/// If its initial flush has failed, the replica becomes read-only.
final class SnapshotKeeper: Sendable {
  private static let period = Duration.milliseconds(250)
  /// Checkpoints that may wait for the thread. Each holds a view of the state.
  private static let maximumPending = 16
  /// Failures that are remembered for the calls that wait for them.
  private static let keptFailures = 64
  /// A little less than a client waits.
  private static let callTimeout = Duration.seconds(100)

  private enum Job: Sendable {
    case create(Checkpoint, SnapshotManifest.Kind)
    case delete(LogIndex)

    var index: LogIndex {
      switch self {
      case .create(let checkpoint, _): checkpoint.index
      case .delete(let index): index
      }
    }
  }

  private struct State: Sendable {
    /// A job stays here until it is done.
    var jobs: Deque<Job> = []
    var failures: [(index: LogIndex, status: GRPCStatus)] = []
    var breaker = SnapshotBreaker()
    var waiting = "the server is starting"
    var thread: WorkerThread?
    var isStopping = false
  }

  let catalog: SnapshotCatalog
  /// The snapshots that this replica has published, for the hook. A hook that falls behind misses the oldest.
  let saved = AsyncStream<SnapshotManifest>.makeStream(bufferingPolicy: .bufferingNewest(16))
  let replay = ReplayMonitor()
  private let state = AsyncCondition(State())
  private let bell = Doorbell()
  private let logger: Logger
  private let createdCount = Count()
  private let failedCount = Count()

  init(directory: String, logger: Logger) {
    catalog = SnapshotCatalog(in: directory)
    self.logger = logger
  }

  /// Lists the snapshots and removes unfinished ones. A damaged snapshot never prevents a start. Blocks.
  func load() {
    do { try catalog.directory.removePartial() } catch {
      logger.warning("an unfinished snapshot remains: \(error)")
    }
    for index in (try? catalog.directory.indexes()) ?? [] {
      do { catalog.add(SnapshotInfo(try catalog.directory.manifest(of: index))) } catch {
        logger.error("snapshot \(index.rawValue) cannot be read: \(error)")
        catalog.add(SnapshotInfo(SnapshotManifest(index: index, kind: .manual, created: 0, keyspaces: [])))
        catalog.setDamage("\(error)", of: index)
      }
    }
  }

  /// - Parameter context: returns `nil` while no replica is open.
  func start(context: @escaping @Sendable () -> AutomaticSnapshots.Context?) {
    guard let thread = WorkerThread("sd-snapshots", { self.run(context) }) else {
      preconditionFailure("the system has no thread for snapshots")
    }
    state.withLock { $0.thread = thread }
  }

  /// Finishes the queued jobs. Blocks.
  func stop() {
    let thread = state.withLock { state in
      state.isStopping = true
      return state.thread.take()
    }
    bell.ring()
    thread?.join()
    state.update { $0.jobs = [] }
    catalog.releaseLiveViews(all: true)
    saved.continuation.finish()
  }

  // MARK: Calls

  var status: SnapshotStatus {
    var status = SnapshotStatus()
    let snapshots = catalog.snapshots
    status.count = snapshots.count
    status.newest = snapshots.last?.manifest.index ?? .zero
    status.leases = catalog.leases.count
    status.breaker = state.withLock { $0.breaker.state(now: catalog.now).rawValue }
    status.waiting = refusal ?? state.withLock { $0.waiting }
    return status
  }

  func reportCounters(to report: inout StatusReport) {
    report.add(
      .counter("snapshots_created", "Snapshots that this server has published."), createdCount.value)
    report.add(.counter("snapshots_failed", "Snapshots that this server had to undo."), failedCount.value)
  }

  /// Why the breaker allows no snapshot now.
  var refusal: String? { state.withLock { $0.breaker.refusal(now: catalog.now) } }

  func resetBreaker() { state.withLock { $0.breaker = SnapshotBreaker() } }

  /// Runs on the apply thread, with the state at exactly the mark.
  func reached(_ mark: SnapshotMark, _ store: StateStore, obstacle: ReplicaError?, diskFloor: UInt64) {
    if case .delete(let index) = mark { return delete(index) }
    replay.reached(store.appliedIndex)
    let isBusy = state.withLock { $0.isStopping || $0.jobs.count >= Self.maximumPending }
    if let reason = obstacle?.detail ?? refusal
      ?? (isBusy ? "this server is busy with other snapshots, or stopping" : nil)
    {
      return fail(store.appliedIndex, .failedPrecondition, "was skipped: \(reason)")
    }
    do {
      enqueue(
        .create(try Checkpoint(of: store, diskFloor: diskFloor), mark == .manual ? .manual : .automatic))
    } catch {
      failCreation(store.appliedIndex, error)
    }
  }

  func delete(_ index: LogIndex) { enqueue(.delete(index)) }

  /// Waits until no job for a snapshot is left.
  func settle(_ index: LogIndex) async throws {
    let settled = try await withDeadline(.now + Self.callTimeout) { [state] in
      try await state.waitUnlessCancelled { state -> Bool? in
        state.jobs.contains { $0.index == index } ? nil : true
      }
    }
    guard settled != nil else {
      throw GRPCStatus(.internal, "snapshot \(index.rawValue) timed out after \(TimeSpan(Self.callTimeout))")
    }
  }

  /// Why the last job for a snapshot failed.
  func failure(of index: LogIndex) -> GRPCStatus? {
    state.withLock { $0.failures.last { $0.index == index }?.status }
  }

  /// Waits for a snapshot that the leader has just reported and this follower is about to take.
  func expect(_ index: LogIndex, on replica: Replica) async throws {
    guard catalog[index] == nil else { return }
    let deadline = ContinuousClock.now + .seconds(2)
    while replica.applied < index, replica.refusalToLead != nil, .now < deadline {
      try await Task.sleep(for: .milliseconds(10))
    }
    try await settle(index)
  }

  /// - Returns: `nil` if the call's metadata names no snapshot.
  func read(_ metadata: Metadata, by holder: String, on replica: Replica) async throws -> SnapshotRead? {
    guard let text = metadata[SnapshotMetadata.index] else { return nil }
    guard VersionRead(metadata) == nil else { throw VersionRead.snapshotRefusal }
    guard let index = UInt64(text).map({ LogIndex($0) }) else {
      throw GRPCStatus(.invalidArgument, "\(SnapshotMetadata.index) must be a snapshot's index, in decimal")
    }
    try await expect(index, on: replica)
    return try SnapshotRead(of: index, in: catalog, lease: metadata[SnapshotMetadata.lease], holder: holder)
  }

  // MARK: The thread

  private func enqueue(_ job: Job) {
    state.withLock { $0.jobs.append(job) }
    bell.ring()
  }

  private func run(_ context: () -> AutomaticSnapshots.Context?) {
    var automatic = AutomaticSnapshots(catalog)
    while true {
      while let job = state.withLock({ $0.jobs.first }) {
        switch job {
        case .create(let checkpoint, let kind): create(checkpoint, kind)
        case .delete(let index): remove(index, because: "on request", sparesLeased: false)
        }
        state.update { $0.jobs.removeFirst(1) }
      }
      if state.withLock({ $0.isStopping }) { return }
      catalog.closeIdle()
      catalog.releaseLiveViews()
      if let context = context() {
        for release in automatic.releases(context) {
          remove(release.index, because: release.reason.rawValue, sparesLeased: release.reason != .diskSpace)
        }
        let waiting = refusal ?? automatic.proposeIfDue(context)
        state.withLock { $0.waiting = waiting }
      }
      bell.wait(for: Self.period)
    }
  }

  private func create(_ checkpoint: Checkpoint, _ kind: SnapshotManifest.Kind) {
    do throws(StorageError) {
      let manifest = try catalog.directory.create(from: checkpoint, kind: kind)
      var snapshot = SnapshotInfo(manifest)
      snapshot.damage = checkpoint.sharedDamage()
      catalog.add(snapshot)
      createdCount.add(1)
      state.withLock { $0.breaker.succeeded(now: catalog.now) }
      logger.log(level: kind == .manual ? .info : .debug, "took snapshot \(manifest.index.rawValue)")
      saved.continuation.yield(manifest)
    } catch {
      failCreation(checkpoint.index, error)
    }
  }

  private func remove(_ index: LogIndex, because reason: String, sparesLeased: Bool) {
    guard let snapshot = catalog[index],
      let revoked = catalog.withdraw(index, because: reason, sparesLeased: sparesLeased)
    else { return }
    do throws(StorageError) {
      try catalog.directory.remove(index)
      let level: Logger.Level =
        revoked > 0 ? .warning : reason == SnapshotRetention.Reason.count.rawValue ? .debug : .info
      logger.log(
        level: level, "deleted snapshot \(index.rawValue): \(reason)",
        metadata: ["revoked leases": "\(revoked)"])
    } catch {
      if (try? catalog.directory.indexes())?.contains(index) != false { catalog.add(snapshot) }
      fail(index, .internal, "was not deleted: \(error)")
    }
  }

  private func failCreation(_ index: LogIndex, _ error: StorageError) {
    failedCount.add(1)
    if [.io, .noSpace, .unwritable].contains(error.code) {
      state.withLock { $0.breaker.failed("\(error)", now: catalog.now) }
    }
    // Clients retry UNAVAILABLE, which suits only a collision with a flush or a repair.
    let code: GRPCStatusCode =
      switch error.code {
      case .locked, .closed: .unavailable
      case .noSpace: .resourceExhausted
      case .damaged: .dataLoss
      default: .internal
      }
    fail(index, code, "failed and was undone: \(error)")
  }

  private func fail(_ index: LogIndex, _ code: GRPCStatusCode, _ outcome: String) {
    let status = GRPCStatus(code, "snapshot \(index.rawValue) \(outcome)")
    guard failure(of: index)?.message != status.message else { return }
    logger.warning("\(status.message)")
    state.withLock { state in
      state.failures.append((index, status))
      if state.failures.count > Self.keptFailures { state.failures.removeFirst() }
    }
  }
}
