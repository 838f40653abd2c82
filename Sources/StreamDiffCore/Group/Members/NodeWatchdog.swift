/// Watches the thread that runs Raft from outside. While that thread waits for a hung disk it cannot step down or learn of a
/// new leader, so the status that it published last becomes false.
public struct NodeWatchdog: Sendable {
  private struct Contact {
    var leader: NodeID
    var term: Term
    var time: Duration
  }

  /// When the current step began; `nil` between steps.
  public var stepStart: Duration?
  private var contact: Contact?
  private let timers: RaftTimers
  /// How long a step may take while other voters could take over.
  private let stepLimit: Duration

  public init(timers: RaftTimers) {
    self.timers = timers
    stepLimit = HeartbeatRepeater.limit + timers.election / 2
  }

  /// When the last heartbeat of the newest leader arrived.
  public var lastHeartbeat: Duration? { contact?.time }

  /// Notes a heartbeat on arrival, before Raft handles it.
  public mutating func heard(_ leader: NodeID, term: Term, now: Duration) {
    if let contact, term < contact.term { return }
    contact = Contact(leader: leader, term: term, time: now)
  }

  /// Whether the current step has taken so long that other voters are about to give up on this replica.
  /// - Parameter isSoleVoter: no other replica could take over, so a slow disk gets more time.
  public func isStalled(isSoleVoter: Bool, now: Duration) -> Bool {
    guard let stepStart else { return false }
    return now - stepStart > (isSoleVoter ? timers.stall : stepLimit)
  }

  /// The status of a stalled member: it follows the leader whose heartbeats arrive, if there is one.
  public func stalledStatus(after published: RaftCore.Status, now: Duration) -> RaftCore.Status {
    var status = published
    status.role = .follower
    status.leader = .none
    if let contact, contact.term >= published.term, now - contact.time < timers.longestElection {
      status.leader = contact.leader
      status.term = contact.term
    }
    return status
  }
}
