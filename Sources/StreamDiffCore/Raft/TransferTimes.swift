/// How long the phases of a leadership transfer took, as the former leader measured them.
public struct TransferTimes: Hashable, Sendable, CustomStringConvertible {
  public struct Phase: Hashable, Sendable {
    public let name: String
    public let time: Duration
    public let budget: Duration
  }

  /// Until the target had caught up and the leader froze writes.
  public var freeze = Duration.zero
  /// From then until the target had the whole log.
  public var align = Duration.zero
  /// From then until the leader stepped down for the target's election.
  public var switchover = Duration.zero

  public init() {}

  public var phases: [Phase] {
    [
      Phase(name: "freeze", time: freeze, budget: LeadershipTransfer.catchUpLimit),
      Phase(name: "align", time: align, budget: LeadershipTransfer.freezeLimit),
      Phase(name: "switch", time: switchover, budget: LeadershipTransfer.electionLimit),
    ]
  }

  public var description: String {
    phases.map { phase in
      let remark = phase.time > phase.budget ? " (over budget)" : ""
      // On a local network, most phases take less than a millisecond.
      let tenths = (phase.time * 10).wholeMilliseconds
      let time = tenths < 100 ? "\(tenths / 10).\(tenths % 10)" : "\(phase.time.wholeMilliseconds)"
      return "\(phase.name) \(time) of \(phase.budget.wholeMilliseconds) ms\(remark)"
    }.joined(separator: ", ")
  }
}
