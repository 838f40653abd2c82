/// Whether a machine is there to take a release. All decisions about a fleet use this definition.
package enum Presence: Sendable {
  /// The machine follows its channel, and has reported within three intervals.
  case connected
  /// The report is overdue, but the member that holds it has just started, so the machine may not have found it yet.
  case reconnecting
  case silent
  /// The follower has just ended at a signal, and may be about to start again.
  case restarting
  /// The follower has ended at a signal. That is never silence, however long ago it was.
  case ended
  /// The follower has ended with an error.
  case stopped
  case singlePull

  /// How long a follower that has ended at a signal may take to start again, before it counts as having left the fleet.
  static let restartTime: Duration = .seconds(5)

  /// Whether the machine should report, and does not.
  var isOverdue: Bool { self == .reconnecting || self == .silent }
}

extension RolloutStatus {
  package func presence(of held: HeldReport) -> Presence {
    if held.report.hasStopped { return .stopped }
    guard held.report.follows else { return .singlePull }
    if held.report.hasEnded {
      let mayRestart = held.age < Presence.restartTime && !held.isOverdue
      return mayRestart ? .restarting : .ended
    }
    guard held.isOverdue else { return .connected }
    let isMemberStarting = held.isReloaded && members.contains(where: \.isStarting)
    return isMemberStarting ? .reconnecting : .silent
  }
}
