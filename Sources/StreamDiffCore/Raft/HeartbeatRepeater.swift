/// Speaks for a replica that waits for its disk, so that a slow sync costs no leadership: it repeats a leader's heartbeats, and
/// answers those that a follower's leader sends. A sync that takes longer than `limit` may never end, and has to cost
/// leadership.
///
/// It belongs to whoever owns the connections for heartbeats. Take a new one from `RaftCore.repeater` before each sync, and
/// drop it when the replica goes on. It confirms no read: heartbeats with round 0 come before all reads.
public struct HeartbeatRepeater: Sendable {
  public static let limit = Duration.seconds(2)

  private let heartbeats: [Envelope]
  private let interval: Duration
  private var next: Duration
  /// The leader that this replica follows, and the answer for it.
  private let leader: NodeID
  private let answer: HeartbeatAnswer?
  private let end: Duration

  init(
    heartbeats: [Envelope], interval: Duration, next: Duration, leader: NodeID, answer: HeartbeatAnswer?,
    now: Duration
  ) {
    (self.heartbeats, self.interval, self.next) = (heartbeats, interval, next)
    (self.leader, self.answer, end) = (leader, answer, now + Self.limit)
  }

  /// When to call `takeHeartbeats`; `nil` when there is nothing to repeat.
  public var deadline: Duration? { heartbeats.isEmpty || next >= end ? nil : next }

  /// - Returns: the heartbeats that are due.
  public mutating func takeHeartbeats(now: Duration) -> [Envelope] {
    guard let deadline, now >= deadline, now < end else { return [] }
    next = now + interval
    return heartbeats
  }

  /// The replica handles the heartbeat too as soon as it can, and answers it again.
  public func answer(to heartbeat: Heartbeat, from sender: NodeID, now: Duration) -> Envelope? {
    guard let answer, sender == leader, heartbeat.term == answer.term, now < end else { return nil }
    return Envelope(to: sender, .heartbeatAnswer(answer))
  }
}

extension RaftCore {
  /// What may be said for this replica while it waits for its disk, from `now` on.
  public func repeater(now: Duration) -> HeartbeatRepeater {
    let speaks = isTermDurable && !hasFailed
    let heartbeats = leadership?.peers.map { peer -> Envelope in
      var heartbeat = Heartbeat(
        term: term, commit: min(commit, peer.match), round: 0, isLeftBehind: peer.state == .behindLog)
      heartbeat.isDamaged = isDamaged || needsCopy
      return Envelope(to: peer.id, .heartbeat(heartbeat))
    }
    let follows = leadership == nil && leader != .none
    return HeartbeatRepeater(
      heartbeats: speaks ? heartbeats ?? [] : [], interval: timers.heartbeat,
      next: leadership?.nextHeartbeat ?? now, leader: leader,
      answer: speaks && follows ? heartbeatAnswer(round: 0) : nil,
      now: now)
  }
}
