import StreamDiffCore
import StreamDiffStorage

/// Looks periodically for sessions that are no longer used, and proposes that they expire.
final class SessionExpirer {
  private struct Content: Sendable {
    /// Result of the command that was proposed last.
    var result: Result<Applied, ReplicaError>?
    var isClosed = false
  }

  private let store: StateStore
  private let policy: SessionExpiryPolicy
  private let clock: GroupClock
  private let status: ReplicaStatus
  private let propose: (Command, @escaping ProposalCompletion) throws(ReplicaError) -> Void
  private let mailbox: Mailbox<Content>
  private var nextLook: Duration?
  /// Whether a command was proposed and has no result yet.
  private var isWaiting = false

  /// - Parameter propose: puts a command into the log.
  init(
    store: StateStore, policy: SessionExpiryPolicy, clock: GroupClock, status: ReplicaStatus,
    propose: @escaping (Command, @escaping ProposalCompletion) throws(ReplicaError) -> Void,
    call: @escaping @Sendable () -> Void
  ) {
    (self.store, self.policy, self.clock, self.status, self.propose) = (store, policy, clock, status, propose)
    mailbox = Mailbox(Content(), call: call)
  }

  func close() { mailbox.add { $0.isClosed = true } }

  func step(now: Duration) -> Step {
    let content: Content? = mailbox.take { content in
      guard content.isClosed || content.result != nil else { return nil }
      defer { content.result = nil }
      return content
    }
    if let content {
      if content.isClosed { return .ended }
      isWaiting = false
      // More may be due at once.
      if case .success(let applied) = content.result,
        case .expired(SessionExpiry.forgottenAtOnce) = applied.outcome
      {
        nextLook = now
      }
    }
    if isWaiting { return .idle(until: nil) }
    if let nextLook, now < nextLook { return .idle(until: nextLook) }
    let isFirst = nextLook == nil
    nextLook = now + policy.period
    if !isFirst { look(now) }
    return content == nil ? .idle(until: isWaiting ? nil : nextLook) : .again
  }

  /// Sessions that cannot be read do not expire. Only a leader lets any expire: it counts the time.
  private func look(_ now: Duration) {
    guard let time = clock.time(at: now), store.sessions.records > 0 else { return }
    do throws(StorageError) {
      let (oldest, alive) = try store.oldestSessions()
      let due = policy.command(now: time, next: store.appliedIndex + 1, oldest: oldest, oldestAlive: alive)
      guard let due else { return }
      do throws(ReplicaError) {
        try propose(due) { [mailbox] result in mailbox.add { $0.result = result } }
        isWaiting = true
      } catch {
        // Busy, or going down: the next look finds it again.
      }
    } catch {
      status.noteDamage(error)
    }
  }
}
