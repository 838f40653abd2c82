import StreamDiffCore

/// What a machine remembers of its channel's rollout in batches. `TurnRules` draws the conclusions.
struct RolloutTurns: Sendable {
  private(set) var channel: ChannelView?
  /// Chosen at the start of a phase, so that a change of health does not move the machine into another batch.
  private(set) var place: UInt64 = 0
  /// Whether a round has begun to deploy the candidate.
  private(set) var hasJoined: Bool = false
  /// Whether the service was already down when the machine started it in this phase.
  private(set) var wasDownAtStart: Bool = false
  /// Whether the service has started on the phase's version since the phase began.
  private(set) var hasStartedGoal: Bool = false
  /// The tree of a dropped candidate that the machine has tried to leave. It tries once.
  var abandonedTree: String?
  /// Whether the health check has failed for the start timeout, and no server is there to give the machine a turn.
  var hasOutwaitedServer: Bool = false
  /// Whether this round has waited for a turn.
  var hasAwaitedTurn: Bool = false

  var rollout: BatchRollout? { channel?.rollout }
  /// Zero outside a rollout.
  var phase: LogIndex { rollout?.phaseStart ?? .zero }

  /// - Parameter newPlace: the machine's place if a phase begins.
  /// - Returns: whether a publisher has started a rollout since the last view.
  mutating func observe(_ view: ChannelView, newPlace: UInt64, _ outage: inout ServiceOutage) -> Bool {
    let former = exchange(&channel, with: view)
    guard let rollout = view.rollout, rollout.phaseStart != former?.rollout?.phaseStart else { return false }
    place = newPlace
    hasJoined = false
    wasDownAtStart = false
    hasStartedGoal = false
    if rollout.isOperatorsWayBack { outage.noteCommand(starting: rollout.phaseStart) }
    return former != nil && rollout.phaseStart == rollout.id
  }

  mutating func join(_ candidate: ReleasedContent?) { hasJoined = candidate == rollout?.candidate }

  /// - Returns: whether a rollout has ended whose candidate this process has deployed. It says so once.
  mutating func conclude() -> Bool { rollout == nil && exchange(&hasJoined, with: false) }

  mutating func noteServiceStart(after outage: ServiceOutage) {
    if outage.isAlreadyDown(in: phase) { wasDownAtStart = true }
  }

  mutating func noteExecution(on live: LiveTree) {
    if live.isRunning(channel?.goal) { hasStartedGoal = true }
  }

  /// A service that has recovered on another version than the goal has something to lose by its next switch.
  mutating func note(_ standing: TurnReport.Standing?) {
    if standing == .preparing || standing == .ready { wasDownAtStart = false }
  }
}
