/// A leader's choice of the state to which another member is repaired.
///
/// The leader proposes a mark and offers the state on which a majority agrees there. If too few voters are healthy for
/// that, and none contradicts the leader, it offers what it has applied. The caller asks `next` whenever the leader's
/// situation may have changed.
package struct RepairTarget: Sendable {
  package enum Step: Hashable, Sendable {
    /// Propose a mark, and call `markApplied` with its index.
    case proposeMark
    case wait
    /// Offer the state at this mark. A majority has agreed on its root.
    case offerAgreed(LogIndex)
    /// Offer the latest applied state as unjudged: the repaired member is no independent witness.
    case offerApplied
    case refuse(Refusal)
  }

  package enum Refusal: String, Error, Hashable, Sendable {
    case notLeader = "this member no longer leads the group"
    case leaderNeedsRepair = "the leader needs a repair itself"
    case disputed = "the members' states differ, and no majority says which is right"
    case timedOut = "the group has not agreed on its state in time"
  }

  /// What the leader knows at one moment.
  package struct Situation: Sendable {
    package var isLeader: Bool
    package var needsRepair: Bool
    package var outlook: GroupOutlook
    package var agreement: RootAgreement

    package init(isLeader: Bool, needsRepair: Bool, outlook: GroupOutlook, agreement: RootAgreement) {
      self.isLeader = isLeader
      self.needsRepair = needsRepair
      self.outlook = outlook
      self.agreement = agreement
    }
  }

  private enum Phase {
    case start
    case proposing
    case comparing(mark: LogIndex)
  }

  /// Time allowed for an agreement. Members must refresh the trees of all keyspaces first.
  package static let timeout = Duration.seconds(100)

  private var phase = Phase.start
  private let deadline: Duration

  package init(now: Duration) { deadline = now + Self.timeout }

  package mutating func markApplied(at index: LogIndex) { phase = .comparing(mark: index) }

  /// - Parameter ownRoot: returns the leader's root at a mark, or `nil` if it keeps no view of that mark.
  package mutating func next(_ situation: Situation, now: Duration, ownRoot: (LogIndex) -> GroupRoot?) -> Step
  {
    guard situation.isLeader else { return .refuse(.notLeader) }
    guard !situation.needsRepair else { return .refuse(.leaderNeedsRepair) }
    guard situation.outlook.canCommit else { return .offerApplied }
    guard now < deadline else { return .refuse(.timedOut) }
    switch phase {
    case .start:
      phase = .proposing
      return .proposeMark
    case .proposing: return .wait
    case .comparing(let mark): return Self.compare(at: mark, situation, ownRoot)
    }
  }

  private static func compare(at mark: LogIndex, _ situation: Situation, _ ownRoot: (LogIndex) -> GroupRoot?)
    -> Step
  {
    let agreement = situation.agreement
    // A verdict on a later mark is as good.
    if let verdict = agreement.verdict, verdict.entry.index >= mark, let root = ownRoot(verdict.entry.index) {
      return root == verdict ? .offerAgreed(verdict.entry.index) : .refuse(.leaderNeedsRepair)
    }
    guard agreement.mark.index >= mark else { return .wait }
    let unable = situation.outlook.unable
    switch agreement.tally(unable: unable) {
    case .open where agreement.isComplete(unable: unable): return .offerApplied
    case .disputed: return .refuse(.disputed)
    case .open, .agreed: return .wait
    }
  }
}
