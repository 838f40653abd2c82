import StreamDiffCore

/// Releases the machines' holds when a publisher chooses the version that a restored server already offers.
///
/// A machine follows a restored server once the channel's version was named after the restore. Equal content moves nothing, so
/// a `ChannelMark` records the choice.
extension ReleaseMachine {
  func named(_ lineage: Lineage?) -> Action {
    guard let lineage, let version = position(of: channel).version else { return wait() }
    // Only the machines can tell that a data directory was put back from a copy.
    guard lineage.naming == nil || !census.holding.isEmpty else { return wait() }
    // The mark would let those machines switch at once.
    let waiting = census.holdingOtherContent
    if batches != nil, waiting.count > 1 { return .finish(.refused(.holding(waiting, on: channel))) }
    return .renew(ChannelMark(.renewed, version, on: channel))
  }

  func renewed() -> Action {
    let holding = census.holding
    return holding.isEmpty ? wait() : .retry(holding, on: channel)
  }
}
