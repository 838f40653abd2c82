import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import Synchronization

/// Holds new calls while the group elects a leader; see `CallHold`.
extension Replica {
  /// Whether this member of a group knows no leader that serves. Cheap enough for every request.
  var awaitsElection: Bool { parts.hasPeers && parts.status.leaderlessSince.withLock { $0 != nil } }

  /// Returns when a leader is known, or when the call has to be answered without one.
  func holdDuringElection(deadline: NIODeadline? = nil) async {
    let status = parts.status
    guard parts.hasPeers, status.failure == nil, let since = status.leaderlessSince.withLock({ $0 }),
      let time = CallHold.duration(
        leaderless: now - since, reachesQuorum: status.reachesQuorum,
        timeLeft: deadline.map { Duration($0 - .now()) }, timers: configuration.timers)
    else { return }
    defer { heldCalls.subtract(1, ordering: .relaxed) }
    guard heldCalls.add(1, ordering: .relaxed).newValue <= CallHold.maximumCalls else { return }
    _ = try? await withDeadline(.now + time) {
      try await status.leaderlessSince.waitUnlessCancelled { $0 == nil ? () : nil }
    }
  }
}
