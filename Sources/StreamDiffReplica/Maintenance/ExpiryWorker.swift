import DequeModule
import Logging
package import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Proposes the deletion of keys that are due, one batch at a time and for each keyspace in turn.
///
/// Every member follows the heads of the queues, so that it can report them and continue at once as the leader.
///
/// With one small batch in flight, another write waits for at most one. A large backlog still slows other writes. Keys
/// also expire below the disk floor, which is why a server accepts refreshes there, but no first deadline.
final class ExpiryWorker {
  private struct Content: Sendable {
    /// The earliest deadline that each keyspace has got since the last step.
    var scheduled: [KeyspaceName: KeyDeadline] = [:]
    /// Whether the batch in flight deleted a key; `nil` until it ends.
    var hasDeleted: Bool?
    var isClosed = false
    /// When the worker takes its next step anyway. Later deadlines need not wake it.
    var wakesAt = KeyDeadline.latest

    var isUrgent: Bool { isClosed || hasDeleted != nil || scheduled.values.contains { $0 < wakesAt } }
  }

  private struct Queue {
    var cursor = ExpiryCursor()
    var sweep = ExpirySweep()
    /// On the clock of the steps.
    var pausedUntil = Duration.zero
  }

  /// The longest sleep while there are queues, since the wall clock may jump meanwhile.
  private static let longestSleep = Duration.milliseconds(500)
  /// The pause of a queue whose keys are due, while it is for another member or another store to delete them.
  private static let standby = Duration.milliseconds(250)
  private static let retryDelay = Duration.seconds(1)
  /// The smallest jump of the wall clock that is logged.
  private static let notableJump = Duration.seconds(5)

  let overdue = OverdueKeys()
  private let store: StateStore
  private let status: ReplicaStatus
  private let logger: Logger
  private let mailbox: Mailbox<Content>
  private var gate: ExpiryGate
  private var queues: [KeyspaceName: Queue] = [:]
  /// The names of `queues`, the one that has waited longest first.
  private var turns: Deque<KeyspaceName> = []
  private var inFlight: KeyspaceName?
  private var lastProposal: Duration?
  private var lastReading: (time: KeyDeadline, at: Duration)?

  init(
    store: StateStore, gate: ExpiryGate, status: ReplicaStatus, logger: Logger,
    call: @escaping @Sendable () -> Void
  ) {
    (self.store, self.gate, self.status, self.logger) = (store, gate, status, logger)
    mailbox = Mailbox(Content(), call: call)
    for name in store.keyspaces.compactMap(\.name.deadlinesOwner) { addQueue(name) }
  }

  /// Called on the apply thread after a commit that set deadlines, with the earliest one of each keyspace.
  func scheduled(_ deadlines: [KeyspaceName: KeyDeadline]) {
    mailbox.add(isWork: \.isUrgent) { $0.scheduled.merge(deadlines, uniquingKeysWith: min) }
  }

  func close() { mailbox.add { $0.isClosed = true } }

  func step(now: Duration, on replica: SteppedReplica) -> Step {
    guard receive(now: now) else { return .ended }
    guard !queues.isEmpty, let (own, verdict) = replica.clocks.read(now: now) else {
      lastReading = nil
      gate.suspend()
      return idle(until: nil, wakingAt: .latest)
    }
    noteJump(to: own, now: now)
    gate.update(verdict, on: replica, now: now)
    // Without a confirmed time the gate is closed, and the searches serve only the reports.
    let time = verdict.passed ?? own
    var wake = now + Self.longestSleep
    if inFlight == nil {
      let paced = max(now, lastProposal.map { $0 + ExpiryPace.shortestRound } ?? now)
      for (position, name) in turns.enumerated() {
        guard let queue = queues[name] else { continue }
        let ready = max(paced, queue.pausedUntil, now + (queue.cursor.earliest - time))
        wake = min(wake, ready)
        guard ready <= now else { continue }
        turns.append(turns.remove(at: position))
        serve(name, at: time, now: now, on: replica)
        return .again
      }
    }
    return idle(until: wake, wakingAt: time + (wake - now))
  }

  /// - Returns: false once the worker is closed.
  private func receive(now: Duration) -> Bool {
    let content = mailbox.add(isWork: { _ in false }) { content in
      defer { (content.scheduled, content.hasDeleted) = ([:], nil) }
      return content
    }
    for (name, deadline) in content.scheduled.sorted(by: { $0.key < $1.key }) {
      if queues[name] == nil { addQueue(name) }
      queues[name]?.cursor.lower(to: deadline)
    }
    if let hasDeleted = content.hasDeleted, let name = inFlight.take(), !hasDeleted {
      queues[name]?.pausedUntil = now + Self.standby
    }
    return !content.isClosed
  }

  private func idle(until wake: Duration?, wakingAt time: KeyDeadline) -> Step {
    let isUrgent: Bool? = mailbox.take { content in
      content.wakesAt = time
      return content.isUrgent ? true : nil
    }
    return isUrgent == nil ? .idle(until: wake) : .again
  }

  private func addQueue(_ name: KeyspaceName) {
    queues[name] = Queue()
    turns.append(name)
  }

  private func serve(_ name: KeyspaceName, at time: KeyDeadline, now: Duration, on replica: SteppedReplica) {
    guard var queue = queues[name] else { return }
    do {
      let view = try store.view()
      guard let index = view.deadlineIndex(of: name) else {
        queues[name] = nil
        turns.removeAll { $0 == name }
        return overdue.set(nil, of: name)
      }
      let deletes = gate.isOpen && view.controls.letsKeysExpire(in: name)
      let limit = deletes ? ExpiryPace.keys(after: lastProposal.map { now - $0 } ?? .seconds(1)) : 1
      let horizon = queue.cursor.horizon(at: time)
      let head = try view.expiries(in: index, from: queue.cursor.floor, before: horizon, limit: limit)
      if let (key, deadline) = head.first {
        queue.cursor.found(first: DeadlineIndex.expiry(of: key, at: deadline).key, at: deadline)
      } else {
        queue.cursor.foundNothing(before: horizon)
      }
      var due = head.prefix { $0.deadline <= time }
      overdue.set(due.first?.deadline, of: name)
      if deletes, !due.isEmpty, let migration = view.controls.migration(of: name), migration.owner == .store,
        !migration.isFinished
      {
        due = try queue.sweep.next(
          in: index, of: view, from: queue.cursor.floor, at: time, limit: limit, under: migration)
      }
      if deletes { due = try gate.admit(due, at: time, controls: view.controls, on: replica, now: now) }
      if due.isEmpty {
        queue.pausedUntil = now + ExpiryPace.tick
      } else if deletes {
        let count = try propose(due, in: name, now: now, on: replica)
        let hasBacklog = count < due.count || count == limit
        queue.pausedUntil = hasBacklog ? now : now + ExpiryPace.tick
      } else {
        queue.pausedUntil = now + Self.standby
      }
    } catch {
      status.noteDamage(error)
      let isBusy = (error as? ReplicaError)?.code == .overloaded
      queue.pausedUntil = now + (isBusy ? ExpiryPace.tick : Self.retryDelay)
    }
    queues[name] = queue
  }

  /// - Returns: how many of the keys fit into the batch.
  private func propose(
    _ due: ArraySlice<(key: [UInt8], deadline: KeyDeadline)>, in name: KeyspaceName, now: Duration,
    on replica: SteppedReplica
  ) throws -> Int {
    var bytes: [UInt8] = []
    for (key, deadline) in due where bytes.count < ExpiryPace.batchBytes {
      try OperationEncoding.append(deleting: key.span, expecting: .any, deadline: deadline, to: &bytes)
    }
    let batch = OperationBatch(keyspace: name, kind: .plain, operations: try EncodedOperations(bytes))
    try replica.submit(.operations(batch), now: now) { [mailbox] result in
      mailbox.add { content in
        content.hasDeleted = false
        guard case .applied(let operations, let conflicts)? = try? result.get().outcome else { return }
        content.hasDeleted = conflicts.count < operations
      }
    }
    (inFlight, lastProposal) = (name, now)
    return batch.operations.count
  }

  private func noteJump(to time: KeyDeadline, now: Duration) {
    defer { lastReading = (time, now) }
    guard let last = lastReading else { return }
    let jump = (time - last.time) - (now - last.at)
    guard max(jump, .zero - jump) >= Self.notableJump else { return }
    let (direction, effect) = jump > .zero ? ("forward", "sooner") : ("back", "later")
    let consequence = status.voting.allVoters.count > 1 ? "" : ": keys expire that much \(effect)"
    logger.warning(
      "the system clock jumped \(direction) by \(abs(jump.components.seconds)) s to \(time)\(consequence)")
  }
}

/// The oldest deadline that has passed in each keyspace, as of the worker's last search.
package final class OverdueKeys: Sendable {
  private let deadlines = Mutex<[KeyspaceName: KeyDeadline]>([:])

  package func oldest(in name: KeyspaceName) -> KeyDeadline? { deadlines.withLock { $0[name] } }

  fileprivate func set(_ deadline: KeyDeadline?, of name: KeyspaceName) {
    deadlines.withLock { $0[name] = deadline }
  }
}
