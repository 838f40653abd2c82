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
  func admit(_ keyspace: KeyspaceName?, _ body: @escaping @Sendable (_ isAdmitted: Bool) -> Void) {
    guard replica.redirect != nil else { return body(false) }
    let pending = PendingRead { isAdmitted in
      (isAdmitted ? counters.followerReads : counters.declinedFollowerReads).add(1)
      body(isAdmitted)
    }
    guard zones.servesReads, !replica.isStalled, canServe(keyspace),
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
      pending.finish(refusal == nil && canServe(keyspace))
    }
  }

  func admits(_ keyspace: KeyspaceName) async -> Bool {
    await withCheckedContinuation { continuation in admit(keyspace) { continuation.resume(returning: $0) } }
  }

  /// The state for a pull or a comparison; `nil` if the leader has to serve the session.
  func view(for hello: Hello) async -> StateView? {
    guard hello.role == .receiver || hello.isCompareOnly, hello.mark == .zero, !hello.awaitsTurn,
      await admits(hello.keyspace)
    else { return nil }
    let view: StateView? = await withCheckedContinuation { continuation in
      replica.refreshedView(of: hello.keyspace) { continuation.resume(returning: try? $0.get()) }
    }
    return canServe(hello.keyspace) ? view : nil
  }

  /// Runs an admitted read. Damage makes this member withdraw, so the client is told to retry, and another member serves it.
  func serve(_ read: () async throws -> Void) async throws {
    do {
      try await read()
    } catch let error as StorageError where error.code == .damaged {
      replica.noteDamage(error)
      throw ReplicaError(.unavailable, "this follower found damaged data and is repairing itself: try again")
    }
  }

  /// During a migration another store may own the keyspace, and only the leader reads from that.
  private func canServe(_ keyspace: KeyspaceName?) -> Bool {
    replica.failure == nil && replica.halt == nil && replica.withdrawal == nil
      && replica.store.controls[ControlKey(kind: .migration, keyspace: keyspace)] == nil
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
