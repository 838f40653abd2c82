package import StreamDiffCore

/// The followers of one channel, by their presence.
package struct ChannelFleet: Sendable {
  private(set) var connected: [MachineReport] = []
  private(set) var reconnecting: [MachineReport] = []
  private(set) var silent: [MachineReport] = []

  /// - Parameter status: lists all machines of the channel.
  package init(of channel: VersionTag, in status: RolloutStatus) {
    for held in status.machines.map(\.held) where held.report.channel == channel.description {
      switch status.presence(of: held) {
      case .connected: connected.append(held.report)
      case .reconnecting: reconnecting.append(held.report)
      case .silent: silent.append(held.report)
      case .restarting, .ended, .stopped, .singlePull: break
      }
    }
  }

  /// The machines that are connected, or may be after a restart of their member.
  var followers: [MachineReport] { connected + reconnecting }
  var overdue: [MachineReport] { reconnecting + silent }
  /// If the channel moved now, all machines would switch together when they return.
  var isAllSilent: Bool { connected.isEmpty && !overdue.isEmpty }
}

/// Decides when a release has waited long enough for a fleet that was all silent.
package struct FleetWait: Sendable {
  private var firstReturn: Duration?

  package init() {}

  /// After the first machine, the others get time to reconnect too. The rollout could otherwise end before they have a turn.
  package mutating func isOver(with fleet: ChannelFleet, now: Duration) -> Bool {
    guard !fleet.isAllSilent else { return false }
    let since = firstReturn ?? now
    firstReturn = since
    return fleet.overdue.isEmpty || now - since >= RolloutLimits.silence
  }
}
