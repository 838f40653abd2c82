/// Releases the machines' holds when a publisher chooses the version that a restored server already offers.
///
/// A machine follows a restored server once the channel's version was named after the restore. Equal content moves nothing, so
/// a `ChannelMark` records the choice.
extension ReleaseMachine {
  enum Renewal: Equatable {
    case unchecked
    /// The mark is set. The server has given this naming before.
    case marked(before: Lineage.Naming?)
    /// The server runs release 0.6.0, which ignores the mark. Only a move helps there.
    case needsVersion
  }

  mutating func checkNaming() -> Action {
    renewal = .unchecked
    return .readNaming(channel)
  }

  mutating func named(_ lineage: Lineage?) -> Action {
    let position = position(of: channel)
    guard let lineage, let version = position.version else { return wait() }
    let holding = census.holding
    guard case .marked(let before) = renewal else {
      // Only the machines can tell that a data directory was put back from a copy.
      guard lineage.naming == nil || !holding.isEmpty else { return wait() }
      renewal = .marked(before: lineage.naming)
      return .renew(ChannelMark(.renewed, version, on: channel))
    }
    if lineage.naming != before { return holding.isEmpty ? wait() : .retry(holding, on: channel) }
    guard goal.pushes, !position.isAtNewest else { return wait() }
    renewal = .needsVersion
    return push()
  }
}
