import NIOCore
import StreamDiffCore
import StreamDiffTransport
import Synchronization

// While a replica waits for its disk, its connections speak for it.

extension PeerNetwork {
  struct Speech: Sendable {
    /// `nil` while the replica speaks for itself.
    var replica: HeartbeatRepeater?
    /// A timer that fires early finds nothing to do and is set again: cheaper than moving it before each sync.
    var hasTimer = false
  }

  func setSpeech(_ replica: HeartbeatRepeater?) {
    let deadline: Duration? = speech.withLock { speech in
      speech.replica = replica
      guard !speech.hasTimer, let deadline = replica?.deadline else { return nil }
      speech.hasTimer = true
      return deadline
    }
    if let deadline { repeatHeartbeats(at: deadline) }
  }

  private func repeatHeartbeats(at deadline: Duration) {
    ControlLane.loop.scheduleTask(in: TimeAmount(max(.zero, deadline - now))) { self.repeatHeartbeats() }
  }

  private func repeatHeartbeats() {
    let now = now
    let (heartbeats, next) = speech.withLock { speech in
      let heartbeats = speech.replica?.takeHeartbeats(now: now) ?? []
      let next = speech.replica?.deadline
      speech.hasTimer = next != nil
      return (heartbeats, next)
    }
    send(heartbeats)
    if let next { repeatHeartbeats(at: next) }
  }

  /// Answers a heartbeat in place of a replica that waits for its disk.
  func answer(_ heartbeat: Heartbeat, from sender: NodeID) {
    let now = now
    let answer = speech.withLock { $0.replica?.answer(to: heartbeat, from: sender, now: now) }
    if let answer { send([answer]) }
  }
}
