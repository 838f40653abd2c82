/// A machine that can take turns, as the leader sees it in one phase of a rollout.
struct BatchParticipant {
  let held: HeldReport
  let turn: TurnReport
  let presence: Presence
  let knowsPhase: Bool
  let standing: TurnReport.Standing
  /// On the way back, whether its service was down before its switch. It then neither holds nor halts the others.
  let isAlreadyDown: Bool
  /// Whether the dropped candidate has failed on it, so that it has gone back without a turn.
  let hasLeftCandidate: Bool
  let runsChannel: Bool

  init?(_ machine: RolloutStatus.Machine, _ presence: Presence, in rollout: BatchRollout) {
    let report = machine.held.report
    guard let turn = report.turn, report.isOfFollower else { return nil }
    held = machine.held
    self.turn = turn
    self.presence = presence
    runsChannel = machine.runsChannel
    knowsPhase = turn.phaseStart == rollout.phaseStart
    let hadLastTurn = rollout.cursor.batch == 0 && rollout.cursor.places?.contains(turn.place) == true
    if knowsPhase {
      standing = turn.standing
    } else if rollout.phase == .advancing {
      standing = .preparing
    } else if hadLastTurn || report.isChanging {
      standing = .switching
    } else {
      standing = machine.state == .current ? .done : .preparing
    }
    hasLeftCandidate =
      rollout.isDropped && report.failure?.stage == .exec && report.failure?.content == rollout.content
    isAlreadyDown = rollout.phase != .advancing && knowsPhase && turn.isAlreadyDown
  }

  var isPresent: Bool { presence == .connected || presence == .restarting }
  var isWaiting: Bool { standing == .preparing || standing == .ready }
  /// Includes the way back after the machine's own failure, unless that cannot bring back a service which was down before.
  var isSwitching: Bool {
    guard standing == .failed else { return standing == .switching }
    return held.report.isChanging && !turn.isAlreadyDown
  }

  /// During a release, whether the machine has started the new version and then vanished without a clean stop.
  var isSilentOnCandidate: Bool {
    let hasVanished = presence.isOverdue || presence == .stopped
    return hasVanished && (standing == .baking || standing == .done)
  }
}
