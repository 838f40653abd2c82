import Logging
import StreamDiffCore

/// Tells the expiry worker which of the due keys it may delete now.
struct ExpiryGate {
  typealias DueKeys = ArraySlice<(key: [UInt8], deadline: KeyDeadline)>

  private let rules: ExpiryRules
  private let logger: Logger
  private var window: RefreshWindow
  private var phase = RefreshWindow.Phase.interrupted
  /// When the next second of `HeldExpiry` begins.
  private var nextCount = Duration.zero
  private var isAlarmLogged = false

  init(rules: ExpiryRules, timers: RaftTimers, logger: Logger) {
    (self.rules, self.logger) = (rules, logger)
    window = RefreshWindow(length: rules.refreshTime, timers: timers)
  }

  /// Whether this member may delete any key.
  var isOpen: Bool { phase != .interrupted }

  /// Call it in each step while keys have deadlines.
  mutating func update(_ verdict: ClockVerdict, on replica: SteppedReplica, now: Duration) {
    guard let since = replica.leadingSince else { return suspend() }
    let alarm: Alarm? = verdict.standing.alarm(ofLeader: replica.status.raft.id)
    if let alarm, !isAlarmLogged { logger.warning("\(alarm.problem)") }
    isAlarmLogged = alarm != nil
    replica.yieldIfOutvoted(verdict, now: now)
    let conditions = RefreshWindow.Conditions(
      leadingSince: since, quorumSilence: replica.status.outlook(now: now).quorumSilence,
      refusesRefreshes: verdict.origin == nil || replica.refusalOfRefreshes(now: now) != nil)
    phase = window.phase(under: conditions, now: now)
  }

  mutating func suspend() {
    window.suspend()
    (phase, isAlarmLogged) = (.interrupted, false)
  }

  /// - Parameter due: in the order of their deadlines, which `time` has reached.
  /// - Returns: those that are not held back for their clients.
  mutating func admit(
    _ due: DueKeys, at time: KeyDeadline, controls: ControlTable, on replica: SteppedReplica, now: Duration
  ) throws(ReplicaError) -> DueKeys {
    guard phase == .refreshing else { return due }
    var held = HeldExpiry(in: controls)
    let released: DueKeys = due.prefix { Optional($0.deadline).isDue(at: held.released) }
    guard released.count < due.count, now >= nextCount else { return released }
    nextCount = now + .seconds(1)
    held.countSecond(at: time, ofPeriod: rules.heldSeconds)
    let update = ControlUpdate(key: HeldExpiry.key, expected: controls[HeldExpiry.key], value: held.encode())
    try replica.submit(.control(update), now: now) { _ in }
    return released
  }
}
