import DequeModule
import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Decides whether a follower serves a linearizable read itself. A read that it declines takes the usual path to the leader.
///
/// It declines if clients should skip this member, if it cannot catch up within an election timeout, if it is being
/// repaired or its disk has failed, and while the keyspace is being migrated.
struct FollowerReadGate: Sendable {
  let replica: Replica
  let zones: ZoneMonitor
  let counters: ServiceCounters
  private let timeouts = ReadTimeouts()

  init(replica: Replica, zones: ZoneMonitor, counters: ServiceCounters) {
    (self.replica, self.zones, self.counters) = (replica, zones, counters)
  }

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
      zones.network.controlLink(to: replica.raft.leader) != nil
    else { return pending.finish(false) }
    // The node's own timeout does not fire while it waits for a hung disk.
    timeouts.add(
      pending, after: TimeAmount(replica.configuration.timers.election * 2), on: zones.network.group)
    replica.confirmFollowerRead { refusal in pending.finish(refusal == nil && canServe(read)) }
  }

  private func canServe(_ read: ReadCall?) -> Bool {
    guard replica.health.problem == nil else { return false }
    guard let read else { return true }
    return read.route(on: .follower, read.migration(in: replica.store.controls)) != .leader
  }
}

/// Passes on the first of a read's results: the node's or the timer's.
private final class PendingRead: Sendable {
  typealias Body = @Sendable (Bool) -> Void

  private let body: Mutex<Body?>

  init(_ body: @escaping Body) { self.body = Mutex(body) }

  var isFinished: Bool { body.withLock { $0 == nil } }

  func finish(_ isAdmitted: Bool) { body.withLock { $0.take() }?(isAdmitted) }
}

/// One timer for all reads. To cancel a timer of its own, each read would search those of all connections, on Raft's thread.
private final class ReadTimeouts: Sendable {
  private struct State {
    var reads = Deque<(deadline: NIODeadline, read: PendingRead)>()
    var hasTimer = false
  }

  private let state = Mutex(State())

  func add(_ read: PendingRead, after timeout: TimeAmount, on loops: any EventLoopGroup) {
    let deadline = NIODeadline.now() + timeout
    let hasTimer = state.withLock { state in
      while state.reads.first?.read.isFinished == true { state.reads.removeFirst() }
      state.reads.append((deadline, read))
      return exchange(&state.hasTimer, with: true)
    }
    if !hasTimer { expire(at: deadline, on: loops.any()) }
  }

  private func expire(at deadline: NIODeadline, on loop: any EventLoop) {
    loop.scheduleTask(deadline: deadline) { [self] in
      let now = NIODeadline.now()
      let (late, next) = state.withLock { state in
        let late = state.reads.prefix { $0.deadline <= now }.map(\.read)
        state.reads.removeFirst(late.count)
        state.hasTimer = !state.reads.isEmpty
        return (late, state.reads.first?.deadline)
      }
      for read in late { read.finish(false) }
      if let next { expire(at: next, on: loop) }
    }
  }
}
