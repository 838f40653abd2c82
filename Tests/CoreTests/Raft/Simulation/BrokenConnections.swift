import StreamDiffCore

/// Connections that end, and what their members find when they connect again.
extension SimulatedGroup {
  /// Ends a process on a machine that stays up. The others find its port closed within `spread`.
  mutating func kill(_ victim: Int, spread: Int = 30) throws {
    try crash(victim)
    promises.count("true refusal")
    for other in replicas.indices where other != victim {
      // The victim's last messages arrive first.
      report(
        .refused, of: victim, to: other, after: .milliseconds(6 + Int.random(in: 0...spread, using: &random)))
    }
  }

  /// Resets all connections of a healthy member.
  mutating func resetConnections(of member: Int) {
    promises.count("reset")
    for other in replicas.indices where other != member {
      report(happens(2) ? .accepted : .unanswered, of: member, to: other)
      report(.restored, of: other, to: member)
    }
  }

  /// A firewall refuses the connections of `caller` to a healthy member. It may refuse the opposite ones too, and may drop messages.
  mutating func reject(_ caller: Int, at member: Int) {
    let isMutual = happens(2)
    promises.count(isMutual ? "false refusal in both directions" : "false refusal in one direction")
    report(.refused, of: member, to: caller)
    if isMutual { report(.refused, of: caller, to: member) }
    if happens(2) { cutLink(from: member, to: caller) }
    if happens(2) { cutLink(from: caller, to: member) }
  }
}
