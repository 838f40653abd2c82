package import StreamDiffCore
import StreamDiffStorage

/// Which commands the members' releases and disks allow a leader to propose.
extension SteppedReplica {
  func admit(_ command: Command, _ now: Duration) throws(ReplicaError) {
    if let reason = status.failure ?? status.withdrawal ?? status.halt { throw reason }
    if case .members(let next) = command, next.version > 0, !Self.allRead(Command.kindOfChangedMembers, links)
    {
      throw ReplicaError(.unavailable, "a member runs a release that does not know that members change")
    }
    if case .featureLevel(let level) = command, let reason = obstacle(to: level) {
      throw ReplicaError(.unavailable, reason)
    }
    if command.requiredLevel > .base, command.requiredLevel > store.featureLevel {
      throw ReplicaError(
        .unavailable, "the group has not committed feature level \(command.requiredLevel.rawValue)")
    }
    guard let refusal = refusalOfData(now: now) else { return }
    switch command.spaceDemand {
    case .upkeep: return
    case .deletion where command.isRefresh ? takesRefreshes(now) : takesDeletions(now): return
    case .deletion, .replication, .newData: throw refusal
    }
  }

  private func takesDeletions(_ now: Duration) -> Bool {
    disk.accepted >= .deletion && status.outlook(now: now).takesDeletions
  }

  /// A full member of an earlier release would refuse a refresh, and with it the deletions behind it.
  private func takesRefreshes(_ now: Duration) -> Bool {
    takesDeletions(now) && Self.allRead(Command.kindOfRefreshes, links)
  }

  /// Why the group cannot even change a key's deadline; `nil` if it can.
  func refusalOfRefreshes(now: Duration) -> ReplicaError? {
    refusalOfData(now: now).flatMap { takesRefreshes(now) ? nil : $0 }
  }

  /// Why the group cannot commit a feature level, naming the members to upgrade; `nil` if it can.
  package func obstacle(to level: FeatureLevel) -> String? {
    guard let links, let members = status.members?.members else { return nil }
    let older = members.filter {
      $0.node != status.raft.id && !level.isSupported(newestKind: links.newestKind(of: $0.node))
    }
    guard !older.isEmpty else { return nil }
    let missing = links.missing
    let names = older.map {
      "node \($0.node.rawValue) (\(missing.contains($0.node) ? "unreachable" : $0.address))"
    }
    return "this needs feature level \(level.rawValue) on all members: upgrade and start, or remove, "
      + names.joined(separator: ", ")
  }
}
