/// What a member may do with its time of day, given the clocks of the other voters.
package struct ClockVerdict: Hashable, Sendable {
  package enum Standing: Hashable, Sendable {
    /// A majority of the voters, which includes this member, agrees with its clock.
    case agreed
    /// A majority is ahead of this clock, or a majority is behind it.
    /// - Parameter ahead: how far this clock is ahead of the majority; negative if it is behind.
    case outvoted(ahead: Duration)
    /// A majority has reported, but neither confirms nor refutes this clock.
    case disputed
    /// No quorum of voters has a current clock report.
    case unknown
  }

  package let standing: Standing
  /// A time that this member's clock and a majority's clocks have passed; `nil` if it must not delete keys.
  package let passed: KeyDeadline?
  /// The time from which a TTL counts; `nil` if this member must not set deadlines.
  package let origin: KeyDeadline?
  /// The other voters whose clocks are outvoted.
  package let outvoted: [NodeID]
}

/// The last time of day that each other member has reported.
///
/// A report is carried forward on the monotonic clock, so a jump of this member's own time of day shows at once. A report that
/// was delayed makes its sender look slow, and a TTL that counts from it would end early. A step back therefore counts only
/// when later reports confirm it.
///
/// A leader deletes keys by the earlier of its own clock and the majority's, and counts a TTL from the later. An
/// outvoted leader hands over. That never applies to the member with the median clock, so the handovers end there.
/// Nothing protects against a wrong clock on a single server, or on a majority.
package struct MemberClocks: Sendable {
  private struct Report {
    let time: KeyDeadline
    let received: Duration

    func estimate(at now: Duration) -> KeyDeadline { time + max(.zero, now - received) }
  }

  /// Members report twice a second.
  private static let lifetime = Duration.seconds(3)
  /// The variation of delays that needs no confirmation.
  private static let jitter: Duration = .milliseconds(500)
  /// Reports that have waited during a pause arrive together, so they cannot confirm each other.
  private static let confirmation: Duration = .seconds(1)

  private var reports: [NodeID: Report] = [:]
  private var unconfirmed: [NodeID: Report] = [:]
  private let tolerance: Duration

  package init(tolerance: Duration) { self.tolerance = tolerance }

  package mutating func heard(_ time: KeyDeadline, from member: NodeID, now: Duration) {
    let report = Report(time: time, received: now)
    if let last = reports[member], last.estimate(at: now) - time > Self.jitter {
      guard let first = unconfirmed[member], case let offset = first.estimate(at: now) - time,
        max(offset, .zero - offset) <= Self.jitter
      else { return unconfirmed[member] = report }
      guard now - first.received >= Self.confirmation else { return }
    }
    unconfirmed[member] = nil
    reports[member] = report
  }

  /// - Parameter own: the time of day of `node`, which is this member.
  package func verdict(on own: KeyDeadline, of node: NodeID, among members: Members, now: Duration)
    -> ClockVerdict
  {
    func estimate(_ member: NodeID) -> KeyDeadline? {
      member == node ? own : reports[member]?.estimate(at: now)
    }
    func current(_ member: NodeID) -> KeyDeadline? {
      member == node || reports[member].map { now - $0.received < Self.lifetime } == true
        ? estimate(member) : nil
    }
    func isConfirmed(_ time: KeyDeadline, by clock: (NodeID) -> KeyDeadline?) -> Bool {
      members.isMajority { clock($0).map { max($0 - time, time - $0) <= tolerance } ?? false }
    }
    func isOutvoted(_ time: KeyDeadline) -> Bool {
      members.isMajority { current($0).map { $0 - time > tolerance } ?? false }
        || members.isMajority { current($0).map { time - $0 > tolerance } ?? false }
    }

    guard members.isMajority({ current($0) != nil }),
      let reached = members.majorityValue({ current($0) ?? KeyDeadline(clamping: 0) })
    else { return ClockVerdict(standing: .unknown, passed: nil, origin: nil, outvoted: []) }
    let others: [NodeID] = members.allVoters.filter { $0 != node && current($0).map(isOutvoted) == true }
    if isOutvoted(own) {
      return ClockVerdict(
        standing: .outvoted(ahead: own - reached), passed: nil, origin: nil, outvoted: others)
    }
    let passed: KeyDeadline = min(own, reached)
    if isConfirmed(own, by: current) {
      return ClockVerdict(standing: .agreed, passed: passed, origin: max(own, reached), outvoted: others)
    }
    // The last reports of silent members may still tell which clock is right. Otherwise a late deadline is the safe one.
    let clocks: [KeyDeadline] = members.allVoters.compactMap(current)
    let origin: KeyDeadline? = clocks.filter { isConfirmed($0, by: estimate) }.max() ?? clocks.max()
    return ClockVerdict(standing: .disputed, passed: passed, origin: origin, outvoted: others)
  }
}

extension ClockVerdict.Standing {
  /// - Returns: `nil` if the clock needs no operator.
  package func alarm(ofLeader node: NodeID) -> Alarm? {
    switch self {
    case .agreed, .unknown: nil
    case .outvoted(let ahead):
      Alarm(
        .critical,
        "the clock of member \(node.rawValue), the leader, is \(abs(ahead.components.seconds)) s "
          + "\(ahead > .zero ? "ahead of" : "behind") the majority's, so it neither sets deadlines nor expires keys",
        remedy: "Synchronize its clock. It hands its leadership over as soon as a healthy voter can take it.")
    case .disputed:
      Alarm(
        .critical,
        "no majority of clocks agrees with that of member \(node.rawValue), the leader, so keys may expire late",
        remedy: "Synchronize the clocks, and start the voters that are down.")
    }
  }
}
