/// The members from which a replica fetches its repair.
package struct RepairSources: Hashable, Sendable {
  /// Names the target state, and sends what no other member can.
  package let leader: GroupMember
  /// Asked for entries first, to spare the leader.
  package let others: [GroupMember]

  /// Takes the newest member list that contains the leader. A replica that has fallen behind the log cannot learn of
  /// new members from the log, so the lists of its peers count as well.
  /// - Parameters:
  ///   - known: the replica's own committed list.
  ///   - announced: the committed lists in the hellos of connected peers.
  /// - Returns: `nil` if no other replica leads, or no list has its address.
  package init?(for node: NodeID, leader: NodeID, known: GroupMembers, announced: [GroupMembers]) {
    let lists = ([known] + announced).filter { $0.group == known.group && $0[leader] != nil }
    guard leader != node, let newest = lists.max(by: { $0.version < $1.version }), let member = newest[leader]
    else { return nil }
    self.leader = member
    others = newest.members.filter { $0.node != node && $0.node != leader }
  }
}
