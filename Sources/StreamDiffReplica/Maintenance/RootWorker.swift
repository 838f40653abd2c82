import StreamDiffCore
import StreamDiffStorage

/// What happens to roots, told on any thread.
final class RootNews: Sendable {
  fileprivate struct Content: Sendable {
    var mark: (entry: EntryID, members: Members)?
    /// Roots by the members that found them, this replica included.
    var found: [NodeID: RootReport] = [:]
    var verdict: GroupRoot?
    /// Whether entries have changed since the last mark.
    var hasChanged = true
    var isClosed = false

    fileprivate var hasNews: Bool { isClosed || mark != nil || !found.isEmpty || verdict != nil }
  }

  private let mailbox: Mailbox<Content>

  init(call: @escaping @Sendable () -> Void) { mailbox = Mailbox(Content(), call: call) }

  /// The state covers a mark.
  func reached(_ mark: EntryID, members: Members) {
    mailbox.add { content in
      content.mark = (mark, members)
      content.hasChanged = false
    }
  }

  func found(_ report: RootReport, by member: NodeID) {
    mailbox.add { content in
      let earlier = content.found[member]?.root.entry.index ?? .zero
      if report.root.entry.index >= earlier { content.found[member] = report }
    }
  }

  /// The group has agreed.
  func decided(_ verdict: GroupRoot) { mailbox.add { $0.verdict = verdict } }

  /// The state has other entries than at the last mark.
  func changed() { mailbox.add(isWork: { _ in false }) { $0.hasChanged = true } }

  func close() { mailbox.add { $0.isClosed = true } }

  /// Whether entries have changed since the last mark.
  var hasChanged: Bool { mailbox.withLock(\.hasChanged) }

  fileprivate func take() -> Content? {
    mailbox.take { content in
      guard content.hasNews else { return nil }
      defer { content = Content(hasChanged: content.hasChanged) }
      return content
    }
  }
}

/// Takes this replica's part in agreeing on what the states of its group contain (`RootAgreement`): it tells its own root to the
/// leader; while it leads, it asks for marks and proposes verdicts.
final class RootWorker {
  /// What is said may be lost, so it is said again until the group has agreed.
  private static let repetition = Duration.seconds(1)
  /// Time between two looks whether a mark is due.
  private static let period = Duration.seconds(5)

  private var agreement: RootAgreement
  private let id: NodeID
  /// Time between two marks.
  private let interval: Duration
  private let clock: GroupClock
  private let status: ReplicaStatus
  /// `nil` in a group of one.
  private let links: (any PeerLinks)?
  private let node: NodeInbox
  private let propose: (Command) throws(ReplicaError) -> Void
  private let news: RootNews
  private let marked: MarkedViews

  /// How long a member that is silent is waited for, before nobody expects its report.
  private static let patience = Duration.seconds(10)

  private var nextMark: Duration
  /// When the first mark was reached on which the group has not agreed; `nil` if it has agreed since.
  private var openSince: Duration?
  /// When to ask the group again that has not agreed: a voter that has taken a copy since says nothing about earlier marks. Each wait is
  /// twice the one before, since large states take longer.
  private var nextAttempt = Duration.zero
  private var attemptPause = firstAttemptPause
  private static let firstAttemptPause = Duration.seconds(5)
  /// When to tell or propose again what the group has not agreed on.
  private var nextWord = Duration.zero

  /// - Parameter propose: puts a command into the log. Nobody waits for the result: what is lost is proposed again.
  init(
    of id: NodeID, members: Members, interval: Duration, clock: GroupClock, status: ReplicaStatus,
    links: (any PeerLinks)?, node: NodeInbox, now: Duration,
    news: RootNews, marked: MarkedViews, propose: @escaping (Command) throws(ReplicaError) -> Void
  ) {
    (self.id, self.interval, self.clock, self.status) = (id, interval, clock, status)
    (self.links, self.node, self.propose) = (links, node, propose)
    agreement = RootAgreement(of: id, members: members)
    nextMark = now + interval
    (self.news, self.marked) = (news, marked)
  }

  // MARK: Steps

  func step(now: Duration) -> Step {
    if let content = news.take() {
      if content.isClosed { return .ended }
      learn(content, now)
      return .again
    }
    if agreement.isOpen, now >= nextWord {
      speak(now)
      nextWord = now + Self.repetition
    }
    if links != nil, clock.isRunning, openSince != nil, now >= nextAttempt {
      attemptPause = min(attemptPause * 2, max(interval, Self.firstAttemptPause))
      nextAttempt = now + attemptPause
      try? propose(.mark)
    }
    if links != nil, now >= nextMark, clock.isRunning, news.hasChanged {
      nextMark = now + interval
      // Where it is refused, the next one will do.
      try? propose(.mark)
    }
    let expiry = marked.expire(now: now)
    let next = agreement.isOpen ? nextWord : links == nil ? nil : max(nextMark, now + Self.period)
    return .idle(until: [next, expiry].compactMap(\.self).min())
  }

  private func learn(_ news: RootNews.Content, _ now: Duration) {
    let before = agreement.standing
    if let (mark, members) = news.mark {
      agreement.reached(mark, members: members)
      nextMark = now + interval
      if openSince == nil {
        (openSince, attemptPause) = (now, Self.firstAttemptPause)
        nextAttempt = now + attemptPause
      }
    }
    // In the same order wherever this runs.
    for (member, report) in news.found.sorted(by: { $0.key < $1.key }) { agreement.found(report, by: member) }
    if let verdict = news.verdict {
      agreement.decided(verdict)
      openSince = nil
      status.alarm(nil)
    }
    nextWord = now
    if agreement.standing != before {
      switch agreement.standing {
      case .unknown: break
      case .whole: node.judgedWhole()
      case .differs(let root):
        // The verdict may have overtaken this follower's report, without which `verify --group` cannot name it.
        if !clock.isRunning { speak(now) }
        withdraw(root)
      }
    }
    status.setAgreement(agreement)
  }

  /// Says what the group needs to agree on the last mark.
  private func speak(_ now: Duration) {
    guard clock.isRunning else {
      let leader = status.raft.leader
      if let own = agreement.own, leader != .none, leader != id { links?.tell(own, to: leader) }
      return
    }
    let isLate = now - (openSince ?? now) >= Self.patience
    let unable = status.peers.filter { $0.needsCopy || isLate && $0.condition(now: now) == .silent }
    switch agreement.tally(unable: unable.map(\.id)) {
    case .open: return
    case .agreed(let root, _): try? propose(.verdict(GroupRoot(entry: agreement.mark, digest: root)))
    case .disputed:
      status.alarm(
        "the voters of this group have different states at entry \(agreement.mark.index.rawValue), and no majority is "
          + "equal: nobody is repaired from anybody. `streamdiff verify --group` shows them; remove the wrong ones"
      )
    }
  }

  private func withdraw(_ root: GroupRoot) {
    node.withdraw(
      .diverged,
      ReplicaError(
        .unavailable,
        "the state of this member differs from what its group agreed on at entry \(root.entry.index.rawValue): it "
          + "answers nobody until a copy of another member has taken its place"))
  }
}
