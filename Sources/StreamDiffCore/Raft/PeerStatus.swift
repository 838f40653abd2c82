/// Another member as its leader sees it.
public struct PeerStatus: Hashable, Sendable {
  public var id: NodeID
  /// Whether it counts in majorities.
  public var isVoter: Bool
  /// The last entry that it has acknowledged to this leader.
  public var match: LogIndex
  /// When it last answered, on the clock of `RaftCore`'s `now`; `nil` if it never answered this leader.
  public var lastContact: Duration?
  /// Whether its disk has room for more entries.
  public var hasRoom: Bool
  /// Whether the member accepts deletions although `hasRoom` is false.
  public var takesDeletions: Bool
  /// Whether the leader's log no longer has the entries that it lacks.
  public var isLeftBehind: Bool
  /// Whether a copy has to take the place of its state. Unless it is left behind, it takes entries all the same.
  public var needsCopy: Bool
  /// Whether it cannot read all of its state. Unless it needs a copy, it serves the rest.
  package var isDamaged: Bool = false
  /// The bytes of entries that may be unacknowledged.
  package var appendWindow: Int = AppendFlight.byteLimits.lowerBound

  public init(
    id: NodeID, isVoter: Bool, match: LogIndex, lastContact: Duration?, hasRoom: Bool, isLeftBehind: Bool,
    needsCopy: Bool, takesDeletions: Bool = false
  ) {
    self.takesDeletions = takesDeletions
    (self.id, self.isVoter, self.match, self.lastContact) = (id, isVoter, match, lastContact)
    (self.hasRoom, self.isLeftBehind, self.needsCopy) = (hasRoom, isLeftBehind, needsCopy)
  }

  /// What a leader can expect of the member.
  public enum Condition: String, Sendable {
    case follower
    /// It has not answered for `patience`, or never.
    case silent
    /// Its disk takes no more data.
    case full
    case needsCopy = "needs a copy"
  }

  /// How long a member may be silent before nothing is expected of it.
  private static let patience = Duration.seconds(3)

  /// - Parameter now: on the clock of `lastContact`, as everywhere here.
  public func answers(now: Duration) -> Bool { lastContact.map { now - $0 < Self.patience } == true }

  /// Whether it answers, and can keep more data.
  public func takesData(now: Duration) -> Bool { answers(now: now) && !isLeftBehind && hasRoom }

  /// Whether it answers, and its state is its own.
  public func isWhole(now: Duration) -> Bool { answers(now: now) && !needsCopy }

  public func condition(now: Duration) -> Condition {
    guard answers(now: now) else { return .silent }
    return needsCopy ? .needsCopy : hasRoom ? .follower : .full
  }
}

extension [PeerStatus] {
  /// Who should lead next: the healthy voter with the longest log, and of several the one heard last.
  public func successor(now: Duration) -> NodeID? {
    filter { $0.isVoter && !$0.isDamaged && $0.condition(now: now) == .follower }
      .max { ($0.match, $0.lastContact ?? .zero) < ($1.match, $1.lastContact ?? .zero) }?.id
  }
}
