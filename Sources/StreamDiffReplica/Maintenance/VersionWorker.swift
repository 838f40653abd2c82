import DequeModule
import Logging
package import StreamDiffCore
import StreamDiffStorage

/// What callers that wait for the jobs of versioned keyspaces need to know.
package struct VersionProgress: Sendable {
  /// Rises whenever a job may have ended or stalled.
  package fileprivate(set) var count: UInt64 = 0
  /// Why the leader cannot continue the work of a keyspace. It keeps trying.
  package fileprivate(set) var failures: [KeyspaceName: ReplicaError] = [:]
  /// The goal of the job whose step has failed, which another job may have replaced meanwhile.
  fileprivate var failedGoals: [KeyspaceName: VersionJob.Goal] = [:]

  /// Why the leader cannot continue this job.
  package func failure(of job: VersionJob?, in name: KeyspaceName) -> ReplicaError? {
    failedGoals[name].map { $0 == job?.goal } ?? true ? failures[name] : nil
  }
}

/// Proposes the pending work of versioned keyspaces, one entry at a time and for each keyspace in turn.
///
/// All progress is in the replicated state. Every member therefore knows which keyspaces have work, and continues it
/// when it becomes the leader.
///
/// Discarding, reverting and forgetting can touch every key, so they go in steps of about 1,024 records or 8 MiB. A
/// revert that fills the disk fails, but continues when there is space, unless `version discard` cancels it. One that
/// ends with another root than its target's is discarded. A version counts as forgotten as soon as its record is
/// removed, and older ones read through its undo records until the leader has moved them.
final class VersionWorker {
  private typealias Propose = (Command, @escaping ProposalCompletion) throws(ReplicaError) -> Void

  private enum Event: Sendable {
    case changed(KeyspaceName)
    /// The root that a job needed has been computed.
    case measured(KeyspaceName, job: VersionJob, StateView)
    case ended(KeyspaceName, failure: ReplicaError?)
    case closed
  }

  /// The delay after a failure, and between checks whether this member has become the leader.
  private static let retryDelay = Duration.milliseconds(100)

  let progress = AsyncCondition(VersionProgress())
  private let store: StateStore
  private let trees: TreeWorker
  private let clock: GroupClock
  private let status: ReplicaStatus
  private let stepSize: VersionCommand.StepSize
  private let logger: Logger
  private let mailbox: Mailbox<[Event]>
  /// Keyspaces that may have work.
  private var queue: Deque<KeyspaceName>
  /// Keyspaces whose work has to wait until `retry`.
  private var delayed: Set<KeyspaceName> = []
  private var retry: Duration?
  /// Whether a proposal or a root is outstanding.
  private var isWaiting = false
  /// The goal of the job that the latest work belongs to.
  private var goal: VersionJob.Goal?
  private var isClosed = false

  init(
    store: StateStore, trees: TreeWorker, clock: GroupClock, status: ReplicaStatus,
    stepSize: VersionCommand.StepSize, logger: Logger,
    call: @escaping @Sendable () -> Void
  ) {
    self.store = store
    self.trees = trees
    self.clock = clock
    self.status = status
    self.stepSize = stepSize
    self.logger = logger
    mailbox = Mailbox([], call: call)
    queue = Deque(store.versionedNames)
  }

  /// Called on the apply thread after each version command.
  /// - Parameter isOwn: whether this member proposed the command.
  func applied(_ command: VersionCommand, _ outcome: StateMachine.Outcome, isOwn: Bool) {
    let name = command.keyspace
    if isOwn, case .published(let version, isNew: true) = outcome {
      let origin = version.reverted.map { ", a revert to \($0)," } ?? ""
      logger.notice(
        "published \(version.number) of keyspace \(name)\(origin) with root \(version.root), by \(version.note.writer)"
      )
    }
    report(nil, for: name)
    mailbox.add { $0.append(.changed(name)) }
  }

  func close() { mailbox.add { $0.append(.closed) } }

  func step(now: Duration, on replica: SteppedReplica) -> Step {
    guard !isClosed else { return .ended }
    let propose: Propose = { (command, completion) throws(ReplicaError) in
      try replica.submit(command, now: now, completion: completion)
    }
    let events: [Event]? = mailbox.take { events in
      defer { events = [] }
      return events.isEmpty ? nil : events
    }
    for event in events ?? [] {
      switch event {
      case .changed(let name): enqueue(name)
      case .measured(let name, let job, let view):
        attempt(name, now: now) { try finish(job, of: name, in: view, propose) }
      case .ended(let name, let failure):
        isWaiting = false
        if let failure { delay(name, after: failure, now: now) } else { enqueue(name) }
      case .closed:
        let reason = ReplicaError(.unavailable, "the server is going down")
        for name in store.versionedNames + queue + delayed { report(reason, for: name) }
        isClosed = true
        return .ended
      }
    }
    if let due = retry, now >= due {
      retry = nil
      for name in delayed.sorted() { enqueue(name) }
    }
    guard !isWaiting, let name = queue.popFirst() else { return events == nil ? .idle(until: retry) : .again }
    attempt(name, now: now) { try work(on: name, now: now, propose) }
    return .again
  }

  private func work(on name: KeyspaceName, now: Duration, _ propose: Propose) throws {
    goal = nil
    guard let versions = try store.storedVersions(of: name),
      versions.state.job != nil || versions.state.pendingWork != nil
    else { return report(nil, for: name) }
    let state = versions.state
    goal = state.job?.goal
    guard clock.isRunning else { return delay(name, after: nil, now: now) }
    if let job = state.job, job.cursor == nil {
      // The entries cannot change while the job waits for their root, so any later view has the right one.
      isWaiting = true
      trees.refresh(name) { [mailbox] result in
        switch result {
        case .success(let view): mailbox.add { $0.append(.measured(name, job: job, view)) }
        case .failure(let error): mailbox.add { $0.append(.ended(name, failure: error)) }
        }
      }
    } else if let work = state.pendingWork {
      if status.repair.isLastCopy, let keyspace = store.keyspace(named: name) {
        try versions.check(work, size: stepSize, in: keyspace)
      }
      do {
        try submit(.step(work, stepSize), for: name, propose)
      } catch  where work == .revert && !state.forgotten.isEmpty {
        // A full disk refuses the steps of a revert. Forgetting frees space, so it must not wait for them.
        try submit(.step(.forget, stepSize), for: name, propose)
      }
    }
  }

  private func finish(_ job: VersionJob, of name: KeyspaceName, in view: StateView, _ propose: Propose) throws
  {
    let position = try view.stored.keyspace(named: name).map { try view.stored.position(of: $0) } ?? .empty
    if case .revert(let number, _) = job.goal, let versions = try store.storedVersions(of: name),
      versions.state.job == job, let target = try versions.records().version(.number(number)),
      target.position != position
    {
      logger.error(
        """
        the revert of keyspace \(name) to \(number) gave root \(position.root) instead of \(target.root), so it is \
        discarded: run `streamdiff check` on this member
        """)
    }
    try submit(.finish(job: job.id, position), for: name, propose)
  }

  private func submit(_ action: VersionCommand.Action, for name: KeyspaceName, _ propose: Propose) throws {
    try propose(.version(VersionCommand(name, action))) { [mailbox] result in
      let failure: ReplicaError? = if case .failure(let error) = result { error } else { nil }
      mailbox.add { $0.append(.ended(name, failure: failure)) }
    }
    isWaiting = true
  }

  private func attempt(_ name: KeyspaceName, now: Duration, _ body: () throws -> Void) {
    do {
      try body()
    } catch {
      isWaiting = false
      status.noteDamage(error)
      let failure = (error as? StorageError).map { ReplicaError(reading: $0) } ?? error as? ReplicaError
      delay(name, after: failure, now: now)
    }
  }

  private func enqueue(_ name: KeyspaceName) {
    delayed.remove(name)
    if !queue.contains(name) { queue.append(name) }
  }

  private func delay(_ name: KeyspaceName, after failure: ReplicaError?, now: Duration) {
    delayed.insert(name)
    retry = retry ?? now + Self.retryDelay
    report(failure?.code == .overloaded ? nil : failure, of: goal, for: name)
  }

  private func report(_ failure: ReplicaError?, of goal: VersionJob.Goal? = nil, for name: KeyspaceName) {
    progress.update { progress in
      progress.count += 1
      progress.failures[name] = failure
      progress.failedGoals[name] = failure == nil ? nil : goal
    }
  }
}

extension Step {
  /// The step of a part that two workers share. They are closed together, so the part goes on until both have ended.
  func joined(with other: Step) -> Step {
    switch (self, other) {
    case (.again, _), (_, .again): .again
    case (.ended, let step), (let step, .ended): step
    case (.idle(let first), .idle(let second)): .idle(until: [first, second].compactMap { $0 }.min())
    }
  }
}
