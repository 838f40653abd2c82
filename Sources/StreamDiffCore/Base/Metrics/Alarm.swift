/// A problem that needs an operator, and what to do about it.
package struct Alarm: Hashable, Sendable {
  package let level: HealthLevel
  package let problem: String
  /// A sentence, with commands in backticks.
  package let remedy: String

  package init(_ level: HealthLevel, _ problem: String, remedy: String) {
    self.level = level
    self.problem = problem
    self.remedy = remedy
  }

  /// Reads a row of the table `StatusTable.alarms`.
  package init(_ row: StatusRow) {
    self.init(row.health, row.text("problem") ?? "", remedy: row.text("remedy") ?? "")
  }

  /// The remedy for a group that cannot elect a leader.
  package static let quorumRemedy = """
    If this outlasts an election, start or reconnect a majority of the voters. If a majority is permanently lost, \
    follow "Recovering from a lost quorum" in the manual, which uses `streamdiff serve --force-new-group`.
    """

  /// - Parameter hasQuorum: whether the group can commit the member's removal.
  package static func unreachable(_ node: NodeID, at address: String, hasQuorum: Bool) -> Alarm {
    let otherwise =
      hasQuorum
      ? "If it is permanently lost, run `streamdiff member remove \(node.rawValue)`."
      : "The group cannot remove a member until it has a quorum again."
    return Alarm(
      .warning, "member \(node.rawValue) at \(address) is unreachable",
      remedy: "Start it or check the network. \(otherwise)")
  }
}

/// Identifies an alarm while its text changes, and says which member announces it to the event hook.
package enum AlarmTopic: Hashable, Sendable {
  /// It concerns the member that has it, and that member announces it.
  case own(String)
  /// Every member has it. The leader announces it, and also announces its end if it no longer leads by then.
  case group(String)
  /// Only the leader has it.
  case leader(String)

  var isOwn: Bool { if case .own = self { true } else { false } }
}

/// An alarm as a part of the server has reported it.
package struct RaisedAlarm: Hashable, Sendable {
  package let alarm: Alarm
  package let topic: AlarmTopic
  package let keyspace: String?
}

extension StatusReport {
  package mutating func alarm(_ raised: Alarm, topic: AlarmTopic? = nil) {
    alarm(raised.level, raised.problem, remedy: raised.remedy, topic: topic)
  }
}
