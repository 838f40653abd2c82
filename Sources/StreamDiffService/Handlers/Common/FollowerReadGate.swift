import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Decides whether a follower serves a linearizable read itself. A read that it declines takes the usual path to the leader.
struct FollowerReadGate: Sendable {
  let replica: Replica
  let zones: ZoneMonitor
  let counters: ServiceCounters

  /// Calls `body` once, with `true` when the local state has every write that was acknowledged before the call. On the leader it
  /// passes `false` at once.
  /// - Parameter read: `nil` for a request for the status.
  func admit(_ read: ReadCall?, _ body: @escaping @Sendable (_ isAdmitted: Bool) -> Void) {
    guard replica.redirect != nil else { return body(false) }
    let pending = PendingRead { isAdmitted in
      (isAdmitted ? counters.followerReads : counters.declinedFollowerReads).add(1)
      body(isAdmitted)
    }
    guard zones.servesReads, !replica.isStalled, canServe(read),
      zones.network.controlLink(to: replica.raft.leader)?.hello.supportsRouting == true
    else { return pending.finish(false) }
    // The node's own timeout does not fire while it waits for a hung disk.
    let timeout = zones.network.group.any().scheduleTask(
      in: TimeAmount(replica.configuration.timers.election * 2)
    ) {
      pending.finish(false)
    }
    replica.confirmFollowerRead { refusal in
      timeout.cancel()
      pending.finish(refusal == nil && canServe(read))
    }
  }

  private func canServe(_ read: ReadCall?) -> Bool {
    guard replica.health.problem == nil else { return false }
    guard let read else { return true }
    return read.route(on: .follower, read.migration(in: replica.store.controls)) != .leader
  }
}

/// Passes on the first of a read's results: the node's or the timer's.
private final class PendingRead: Sendable {
  private let isFinished = Atomic(false)
  private let body: @Sendable (Bool) -> Void

  init(_ body: @escaping @Sendable (Bool) -> Void) { self.body = body }

  func finish(_ isAdmitted: Bool) {
    if !isFinished.exchange(true, ordering: .relaxed) { body(isAdmitted) }
  }
}
