import StreamDiffCore
import StreamDiffReplica
import Synchronization

/// What one process says to the other members, with the instants at which it leaves.
final class VirtualLinks: PeerLinks {
  /// A time in which the process waited for its disk, and others spoke for it.
  private struct Wait {
    var repeater: HeartbeatRepeater
    var start: Duration
    var end: Duration
  }

  private struct Content {
    var sent: [(envelope: Envelope, instant: Duration)] = []
    var roots: [(root: RootReport, member: NodeID)] = []
    /// The members with whom to connect from now on.
    var group: GroupMembers?
    var wait: Wait?
    var isWaiting = false
    var isFenced = false
  }

  private let disk: VirtualDisk
  private let clock: VirtualClock
  /// The speed of the process's clock.
  private let speed: Int
  private let content = Mutex(Content())

  init(of disk: VirtualDisk, clock: VirtualClock, speed: Int) {
    (self.disk, self.clock, self.speed) = (disk, clock, speed)
  }

  func send(_ messages: [Envelope]) {
    // A process that died in a call of its disk says nothing after it.
    guard !disk.isDead else { return }
    let now = clock.now
    content.withLock { content in
      for message in messages { content.sent.append((message, now)) }
    }
  }

  func tell(_ report: RootReport, to member: NodeID) {
    if !disk.isDead { content.withLock { $0.roots.append((report, member)) } }
  }

  func follow(_ group: GroupMembers) { content.withLock { $0.group = group } }

  /// - Returns: the list that the process follows since the last call; `nil` if there is none.
  func takeGroup() -> GroupMembers? { content.withLock { $0.group.take() } }

  var missing: [NodeID] { [] }

  var isFenced: Bool {
    get { content.withLock { $0.isFenced } }
    set { content.withLock { $0.isFenced = newValue } }
  }

  func speak(for replica: HeartbeatRepeater?) {
    let now = clock.now
    content.withLock { content in
      if let replica {
        (content.wait, content.isWaiting) = (Wait(repeater: replica, start: now, end: now), true)
      } else if content.isWaiting {
        content.isWaiting = false
        content.wait?.end = now
        while let due = content.wait?.repeater.deadline {
          let instant = due * 1000 / speed
          guard instant < now, let repeated = content.wait?.repeater.takeHeartbeats(now: due) else { break }
          content.sent += repeated.map { ($0, max(instant, content.wait?.start ?? instant)) }
        }
      }
    }
  }

  func take() -> [(envelope: Envelope, instant: Duration)] {
    var taken: [(envelope: Envelope, instant: Duration)] = []
    content.withLock { if !$0.sent.isEmpty { swap(&taken, &$0.sent) } }
    return taken
  }

  func takeRoots() -> [(root: RootReport, member: NodeID)] {
    content.withLock { content in
      defer { content.roots = [] }
      return content.roots
    }
  }

  /// The answer to a heartbeat that arrives at `instant` if the process waits for its disk then.
  func answer(to heartbeat: Heartbeat, from sender: NodeID, at instant: Duration) -> Envelope? {
    content.withLock { content in
      guard let wait = content.wait, wait.start <= instant, instant < wait.end else { return nil }
      return wait.repeater.answer(to: heartbeat, from: sender, now: instant * speed / 1000)
    }
  }
}
