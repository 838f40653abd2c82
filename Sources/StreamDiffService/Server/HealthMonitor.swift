import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import Synchronization

/// Keeps `grpc.health.v1.Health` up to date for the life of a server, and logs why it changes.
///
/// The empty service name is liveness: SERVING until the server fails or stops. Named services are readiness: they also need
/// a quorum, a usable state, a disk that responds, and a group that is not superseded.
///
/// A restart does not bring back a quorum, which is why liveness does not need one. Readiness ends after three election
/// timeouts without a leader, or when the log's disk has not responded for 2 s plus half an election timeout. The only
/// voter allows its disk 10 s.
final class HealthMonitor: Sendable {
  private struct State {
    /// `nil` while the group forms, and while a repair reopens the replica.
    var replica: Replica?
    /// `nil` for a single server.
    var fence: GroupFence?
    var services: Set<String>
    var quorum: QuorumWatch
    var groupLog: GroupLog
    var isStalled = false
    /// What the named services report.
    var isReady = false
    var isStopped = false
    var poller: Task<Void, Never>?
  }

  private static let pollInterval = Duration.milliseconds(200)
  /// Services that probes can ask for before a replica is open.
  private static let services = ["Group", "KeyValue", "StreamDiff", "Tuning"].map { "streamdiff.v1.\($0)" }

  private let health = HealthService(services: [])
  private let state: Mutex<State>
  private let timers: RaftTimers
  private let logger: Logger

  init(timers: RaftTimers, logger: Logger) {
    state = Mutex(
      State(
        services: Set(Self.services), quorum: QuorumWatch(timers: timers),
        groupLog: GroupLog(timers: timers, logger: logger)))
    self.timers = timers
    self.logger = logger
    for service in Self.services { health.set(service, isServing: false) }
  }

  var router: RPCRouter { health.router { self.refresh() } }

  /// What the named services report now.
  var isReady: Bool {
    refresh()
    return state.withLock { $0.isReady && !$0.isStopped }
  }

  /// Reports on this replica from now on.
  /// - Parameter services: the names of the services that run on it.
  func follow(_ replica: Replica?, fence: GroupFence? = nil, services: [String]) {
    state.withLock { state in
      guard !state.isStopped else { return }
      state.fence = fence
      state.replica = replica
      // A closed replica hears no heartbeats. That is not a loss of the quorum.
      if replica == nil, state.quorum.hasQuorum { state.quorum = QuorumWatch(timers: timers) }
      state.services.formUnion(services)
      for service in services { health.set(service, isServing: state.isReady) }
      guard state.poller == nil else { return }
      state.poller = Task { [weak self] in
        while (try? await Task.sleep(for: Self.pollInterval)) != nil, let self { self.refresh() }
      }
    }
    refresh()
  }

  /// Reports NOT_SERVING for all names from now on.
  func stop() {
    state.withLock { state in
      state.isStopped = true
      state.replica = nil
      state.poller?.cancel()
      health.set(isServing: false)
    }
  }

  private func refresh() {
    state.withLock { state in
      guard !state.isStopped else { return }
      let isReady = examine(&state)
      guard isReady != state.isReady else { return }
      state.isReady = isReady
      for service in state.services { health.set(service, isServing: isReady) }
    }
  }

  /// Logs what has changed.
  /// - Returns: whether the replica can serve clients.
  private func examine(_ state: inout State) -> Bool {
    guard let replica = state.replica else { return false }
    if replica.isStalled != state.isStalled {
      state.isStalled.toggle()
      if state.isStalled {
        logger.error("the disk of the log does not respond: this server cannot lead or accept entries")
      } else {
        logger.notice("the disk of the log responds again")
      }
    }
    guard !state.isStalled, !replica.health.hasFailed else { return false }
    // A single server is its own quorum, and still serves reads after its writes have ended.
    guard replica.members != nil else { return true }
    guard !replica.isFenced else { return false }
    state.groupLog.observe(replica)
    let raft = replica.raft
    let now = replica.now
    switch state.quorum.observe(contact: raft.role == .leader ? now : replica.lastHeartbeat, now: now) {
    case .lost:
      let missing = replica.disconnectedMembers.map { "member \($0.rawValue)" }.joined(separator: ", ")
      logger.warning(
        "lost the quorum: no leader is in contact\(missing.isEmpty ? "" : "; cannot reach \(missing)")")
    case .regained: logger.notice("regained the quorum in term \(raft.term.rawValue)")
    case nil: break
    }
    return state.quorum.hasQuorum && replica.health.problem == nil && state.fence?.isOpen != false
  }
}
