/// How a leadership transfer ended.
public enum TransferResult: Hashable, Sendable {
  /// This replica no longer leads. `RaftCore.status` names the new leader as soon as that has been heard.
  case leadershipLost
  /// The target did not catch up in time. This replica still leads.
  case targetBehind
  /// The target was asked to take over and did not do so in time. This replica still leads.
  case targetSilent
}

/// Hands leadership to a chosen voter (Ongaro §3.10): the target shows that it keeps up, writes are frozen, the target
/// receives the rest, and only then begins its election. Each step has a time limit, after which writes go on.
struct LeadershipTransfer: Sendable {
  private enum Step: Hashable, Sendable {
    /// Writes go on until the target has what the log held when the transfer began.
    case catchingUp(goal: LogIndex)
    case frozen
    case handingOver
  }

  static let catchUpLimit = Duration.milliseconds(200)
  static let freezeLimit = Duration.milliseconds(800)
  static let electionLimit = Duration.milliseconds(100)

  let target: NodeID
  private var step: Step
  private var stepStart: Duration
  private var times = TransferTimes()
  private(set) var deadline: Duration

  /// Added to each limit. Every step takes a round trip, and distant members have a longer election timeout.
  private let allowance: Duration

  init(to target: NodeID, last: LogIndex, timers: RaftTimers, roundTrip: Duration, now: Duration) {
    self.target = target
    allowance = max(min(roundTrip * 2, timers.longestElection), timers.election - RaftTimers().election)
    stepStart = now
    step = .catchingUp(goal: last)
    deadline = now + Self.catchUpLimit + allowance
  }

  var freezesWrites: Bool { step == .frozen || step == .handingOver }

  /// - Parameter match: the last entry that the target has acknowledged.
  /// - Returns: whether the target must begin its election now.
  mutating func advance(match: LogIndex, last: LogIndex, now: Duration) -> Bool {
    if case .catchingUp(let goal) = step, match >= goal {
      (step, deadline) = (.frozen, now + Self.freezeLimit + allowance)
      times.freeze = now - stepStart
      stepStart = now
    }
    guard step == .frozen, match == last else { return false }
    (step, deadline) = (.handingOver, now + Self.electionLimit + allowance)
    times.align = now - stepStart
    stepStart = now
    return true
  }

  /// - Returns: `nil` if the target was not asked to take over yet.
  func times(endingAt now: Duration) -> TransferTimes? {
    guard step == .handingOver else { return nil }
    var times = times
    times.switchover = now - stepStart
    return times
  }

  /// - Returns: why the transfer has to end; `nil` while it has time.
  func expired(now: Duration) -> TransferResult? {
    guard now >= deadline else { return nil }
    return step == .handingOver ? .targetSilent : .targetBehind
  }
}
