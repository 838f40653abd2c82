import StreamDiffCore
import StreamDiffReplica

/// Connections that end, and what their members find when they connect again.
extension VirtualGroup {
  /// The kernel closes the sockets of a process that has ended.
  mutating func closeSockets(of position: Int) {
    for other in members.indices where other != position { report(.refused, of: position, to: other) }
  }

  /// Resets connections of a member that may be healthy. A firewall refuses some of the new ones.
  mutating func breakConnections(of position: Int) {
    for other in members.indices where other != position {
      report(random.oneIn(2) ? .refused : .accepted, of: position, to: other)
      report(random.oneIn(2) ? .refused : .restored, of: other, to: position)
    }
  }

  private mutating func report(_ result: Reconnection, of peer: Int, to observer: Int) {
    simulation.add(.reconnection(result, of: peer, at: observer), after: .microseconds(random.below(30_000)))
  }

  mutating func arrive(_ result: Reconnection, of peer: Int, at observer: Int) {
    guard let process = members[observer].process else { return }
    if process.replica.status.raft.leader == members[peer].id {
      count(result != .refused ? .reset : members[peer].process == nil ? .trueRefusal : .falseRefusal)
    }
    process.replica.reconnected(to: members[peer].id, result)
    simulation.schedule(process)
  }
}
