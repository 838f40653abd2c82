public import StreamDiffCore
public import StreamDiffStorage

/// The result of a proposal: it was applied at its index.
public struct Applied: Sendable {
  public let index: LogIndex
  public package(set) var outcome: StateMachine.Outcome
  /// The state exactly at `index`, with the Merkle tree of the keyspace that the command seals; `nil` after other commands.
  public let view: StateView?
  /// The keyspace at each of the batch's `patchEnds`.
  package var positions: [Ordinal: SyncPosition] = [:]
}

/// Called once, on a thread of the replica: it must not block.
public typealias ProposalCompletion = @Sendable (Result<Applied, ReplicaError>) -> Void

/// A command that waits to be logged and committed. A class, since it passes several queues and a command is slow to copy.
final class Proposal: Sendable {
  let command: Command
  /// The encoded command, as the log stores it.
  let payload: EncodedCommand
  let completion: ProposalCompletion
  /// Ends at the commit; `nil` unless the proposal is part of a sampled trace.
  let span: TraceSpan?
  let changesMembers: Bool

  init(
    command: Command, payload: EncodedCommand, completion: @escaping ProposalCompletion,
    span: TraceSpan? = nil
  ) {
    changesMembers = if case .members = command { true } else { false }
    self.command = command
    self.payload = payload
    self.completion = completion
    self.span = span
  }
}

/// What other threads hand to the node. Proposals are bounded in number and bytes; the node takes all there are, so that
/// one `fdatasync` serves every proposer that waits.
final class NodeInbox: Sendable {
  private struct Content: Sendable {
    var events = Node.Events()
    var proposalBytes = 0
    var messageBytes = 0
    var closed: ReplicaError?
    /// Whether the node has to know at once that entries were applied.
    var awaitsProgress = false
  }

  private let limits: ReplicaLimits
  private let mailbox: Mailbox<Content>

  init(limits: ReplicaLimits, call: @escaping @Sendable () -> Void) {
    self.limits = limits
    mailbox = Mailbox(Content(), call: call)
  }

  /// - Throws: `.overloaded` when too many wait, or why the inbox was closed.
  func append(_ proposal: Proposal, wakesNode: Bool = true) throws(ReplicaError) {
    let refusal: ReplicaError? = mailbox.add(isWork: { wakesNode || !hasRoom($0) }) { content in
      if let closed = content.closed { return closed }
      guard hasRoom(content) else {
        return ReplicaError(
          .overloaded,
          "\(content.events.proposals.count) proposals of \(content.proposalBytes) bytes wait for the log: try again later"
        )
      }
      content.events.proposals.append(proposal)
      content.proposalBytes += proposal.payload.count
      return nil
    }
    if let refusal { throw refusal }
  }

  /// Whether `append` would refuse a proposal for want of room.
  var isFull: Bool { mailbox.withLock { $0.closed == nil && !hasRoom($0) } }

  /// Takes a message from another replica, or drops it if too many wait: whoever sent it repeats it.
  func append(_ message: Message, from sender: NodeID) {
    mailbox.add { content in
      guard content.closed == nil, content.events.messages.count < limits.queuedMessages,
        content.messageBytes < limits.queuedMessageBytes
      else { return }
      content.events.messages.append((message, sender))
      content.messageBytes += message.payloadBytes
      if case .heartbeat = message {
        content.events.reconnections.removeAll { $0.member == sender && $0.result != .restored }
      }
    }
  }

  /// Takes what was found at a member whose connection has ended. A later heartbeat of that member withdraws it.
  func reconnected(to member: NodeID, _ result: Reconnection) {
    mailbox.add { content in
      guard !content.events.reconnections.contains(where: { $0 == (member, result) }) else { return }
      content.events.reconnections.append((member, result))
    }
  }

  /// Takes entries that were read for a member.
  func append(_ result: LagReader.Result) { mailbox.add { $0.events.entries.append(result) } }

  /// Takes what a member would receive instead of log entries.
  func append(_ estimation: LagReader.Estimation) { mailbox.add { $0.events.estimations.append(estimation) } }

  /// A connection to a member took bytes of entries.
  func delivered(to member: NodeID) {
    mailbox.add(isWork: { _ in false }) { content in
      if !content.events.delivered.contains(member) { content.events.delivered.append(member) }
    }
  }

  /// Makes the node take a step although nothing has come.
  func wake() { mailbox.add { _ in } }

  /// Whether `append` would drop a message with entries.
  var hasMessageRoom: Bool {
    mailbox.withLock { $0.closed != nil || $0.messageBytes < limits.queuedMessageBytes / 2 }
  }

  func append(_ read: @escaping ReadCompletion) {
    let closed = mailbox.add { content in
      if content.closed == nil { content.events.reads.append(read) }
      return content.closed
    }
    if let closed { read(closed) }
  }

  func append(followerRead read: @escaping ReadCompletion) {
    let closed = mailbox.add { content in
      if content.closed == nil { content.events.followerReads.append(read) }
      return content.closed
    }
    if let closed { read(closed) }
  }

  /// This replica answers no client any more, and needs a copy of another one.
  func withdraw(_ cause: WithdrawalCause, _ reason: ReplicaError) {
    mailbox.add { content in
      guard content.events.withdrawal?.cause ?? .unreadable == .unreadable else { return }
      content.events.withdrawal = Node.Withdrawal(cause: cause, reason: reason)
    }
  }

  /// The group has agreed that this replica's state is right.
  func judgedWhole() { mailbox.add { $0.events.isJudgedWhole = true } }

  func append(_ request: Node.TransferRequest) {
    let refusal: ReplicaError? = mailbox.add { content in
      if let closed = content.closed { return closed }
      guard content.events.transfer == nil else {
        return ReplicaError(.unavailable, "another transfer of leadership has begun")
      }
      content.events.transfer = request
      return nil
    }
    if let refusal { request.completion(refusal) }
  }

  /// Tells how far the state has come.
  func applied(_ progress: Node.Progress) {
    mailbox.add(isWork: \.awaitsProgress) { content in
      let earlier = content.events.progress?.bytes ?? 0
      content.events.progress = progress
      content.events.progress?.bytes += earlier
    }
  }

  /// Tells that a flush of the state covers the log up to this entry.
  func flushed(through index: LogIndex) {
    mailbox.add { $0.events.flushed = max(index, $0.events.flushed ?? .zero) }
  }

  /// Has the log end its packs, so that it can drop them after the next flush.
  func endPacks() { mailbox.add { $0.events.endsPacks = true } }

  /// Refuses further proposals with `reason`; those that wait are still taken.
  func close(_ reason: ReplicaError) { mailbox.add { if $0.closed == nil { $0.closed = reason } } }

  /// - Parameters:
  ///   - proposals: whether the node takes proposals now. Otherwise they wait here.
  ///   - awaitsProgress: whether progress of the state alone is a reason for a step.
  /// - Returns: `nil` when the node has nothing to do.
  func take(proposals: Bool, awaitsProgress: Bool) -> Node.Events? {
    mailbox.take { content in
      content.awaitsProgress = awaitsProgress
      let takes = proposals && !content.events.proposals.isEmpty
      let hasCalls =
        !content.events.messages.isEmpty || !content.events.reads.isEmpty || !content.events.entries.isEmpty
        || !content.events.estimations.isEmpty || !content.events.followerReads.isEmpty
        || !content.events.reconnections.isEmpty
        || content.events.transfer != nil || content.events.withdrawal != nil || content.events.isJudgedWhole
      let isLast = content.closed != nil && (takes || content.events.proposals.isEmpty)
      guard
        takes || isLast || hasCalls || content.events.flushed != nil || content.events.endsPacks
          || awaitsProgress && content.events.progress != nil
      else { return nil }
      var events = Node.Events()
      swap(&events, &content.events)
      content.messageBytes = 0
      if takes { content.proposalBytes = 0 } else { swap(&events.proposals, &content.events.proposals) }
      events.isLast = isLast
      return events
    }
  }

  /// The last report of the state, which alone was no reason for a step.
  func takeProgress() -> Node.Progress? { mailbox.add(isWork: { _ in false }) { $0.events.progress.take() } }

  /// An empty inbox accepts a proposal of any size.
  private func hasRoom(_ content: Content) -> Bool {
    content.events.proposals.count < limits.queuedProposals
      && content.proposalBytes < limits.queuedProposalBytes
  }
}

extension Message {
  fileprivate var payloadBytes: Int {
    guard case .append(let append) = self else { return 0 }
    return append.entries.reduce(0) { $0 + $1.encoded.count }
  }
}
