package import StreamDiffCore
import StreamDiffStorage

/// Which commands the members' releases and disks allow a leader to propose.
extension SteppedReplica {
  func admit(_ command: Command, _ now: Duration) throws(ReplicaError) {
    if let reason = status.failure ?? status.withdrawal ?? status.halt { throw reason }
    let level = if case .featureLevel(let level) = command { level } else { command.requiredLevel }
    let raisesLevel = level > .base && level > store.featureLevel
    if raisesLevel, let refusal = format.refusal ?? refusalByMembers(of: level) { throw refusal }
    guard let refusal = refusalOfData(now: now) else { return }
    // The node logs the level first, and the disks have to take that entry too.
    let levelDemand: SpaceDemand = raisesLevel ? Command.featureLevel(level).spaceDemand : .upkeep
    switch max(command.spaceDemand, levelDemand) {
    case .upkeep: return
    case .deletion where takesDeletions(now): return
    case .deletion, .replication, .newData: throw refusal
    }
  }

  /// Whether the group has a level, or can take it now: all members support it, and the disks have room.
  package func mayUse(_ level: FeatureLevel, now: Duration) -> Bool {
    guard level > store.featureLevel else { return true }
    return format.isComplete && refusalByMembers(of: level) == nil && refusalOfData(now: now) == nil
  }

  private func takesDeletions(_ now: Duration) -> Bool {
    disk.accepted >= .deletion && status.outlook(now: now).takesDeletions
  }

  /// Why the group cannot even change a key's deadline; `nil` if it can.
  func refusalOfRefreshes(now: Duration) -> ReplicaError? {
    refusalOfData(now: now).flatMap { takesDeletions(now) ? nil : $0 }
  }

  /// Names the members that are not known to support a level above the baseline; `nil` if there are none.
  private func refusalByMembers(of level: FeatureLevel) -> ReplicaError? {
    guard level > baselineLevel, let links, let members = status.members?.members else { return nil }
    let lacking = members.filter {
      $0.node != status.raft.id && !level.isSupported(newestKind: links.newestKind(of: $0.node))
    }
    guard !lacking.isEmpty else { return nil }
    let missing = links.missing
    let names = lacking.map {
      "member \($0.node.rawValue) (\(missing.contains($0.node) ? "unreachable" : $0.address))"
    }
    let remedy = "upgrade and start, or remove, " + names.joined(separator: ", ")
    return ReplicaError(.unavailable, "this needs feature level \(level.rawValue) on all members: \(remedy)")
  }
}
