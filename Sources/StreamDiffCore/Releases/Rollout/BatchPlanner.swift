/// Decides on the leader when a rollout takes its next step. It performs no I/O.
///
/// Only the `BatchRollout` is replicated. A new leader makes a new planner, which finds the batch in the reports, and starts
/// its bake and its timeout again.
///
/// The next batch opens when no connected machine is switching or baking, every machine of the batch has a result, and
/// the bake has passed on the leader's clock too. After an election, a machine that has timed out may count twice. A
/// candidate advances only on a complete list of machines, and is dropped if the list stays incomplete for the timeout.
/// The way back needs no complete list.
package struct BatchPlanner: Sendable {
  private typealias Participant = BatchParticipant

  private struct Failure {
    let halt: BatchRollout.Halt
    let order: Int
    /// Whether the machine's report does not show it, so that the cursor has to count it for the next leader.
    let isLoss: Bool
  }

  /// What the planner knows of one phase. Its keys are those of `TurnReport`.
  private struct Memory {
    let phaseStart: LogIndex
    /// `Cursor.lost` when this planner took over.
    let inheritedLosses: Int
    var batch: Int
    /// The machines for which the batch waits, and since when.
    var awaited: [UInt64: Duration] = [:]
    /// A failure stays, because the report of a clone may replace it.
    var failures: [UInt64: Failure] = [:]
    /// The machines for which no batch waits any more.
    var abandoned: Set<UInt64> = []
    /// The machines that were already down. A restart of their process does not change that, but a recovery does.
    var down: Set<UInt64> = []
    /// The machines that have been away from the phase's version, or down on it. A later arrival proves that version,
    /// also on a machine without `--exec`, which never sets `TurnReport.hasStarted`.
    var departed: Set<UInt64> = []
    /// The machines whose service has come up on a fix.
    var arrived: Set<UInt64> = []
    /// Since when a return waits only for such machines.
    var returnedSince: Duration?
    /// When the first batch of a return was due.
    var returnDue: Duration?
    var incompleteSince: Duration?
    var bakeEnd: Duration?
  }

  /// How long the first batch waits for the other machines to learn of the candidate, and to check it. The end of a rollback
  /// waits for them as long as for a check.
  private static let noticeTime: Duration = .seconds(1)
  private static let checkTime: Duration = .seconds(10)
  /// How long the end of a return waits for machines that were already down, so that the job can tell whether they are back.
  private static let recoveryTime: Duration = .seconds(30)
  /// How long the first batch of an automatic return waits for machines that have left the candidate by themselves.
  private static let restartTime: Duration = .seconds(10)
  /// How long a machine needs to find and report that its service has died. The bake of a fix includes it.
  private static let detectionTime: Duration =
    RolloutLimits.checkInterval * RolloutLimits.checkFailures + .seconds(1)

  private let start: Duration
  private var memory: Memory

  package init(for rollout: BatchRollout, now: Duration) {
    start = now
    memory = Self.memory(for: rollout)
  }

  /// When to ask again even if no report changes.
  package var bakeEnd: Duration? { memory.bakeEnd }

  /// - Parameter status: lists all machines of the channel.
  /// - Returns: `nil` while the rollout has to wait.
  package mutating func step(_ rollout: BatchRollout, by status: RolloutStatus, now: Duration) -> BatchStep? {
    guard rollout.isRunning, !status.hasStaleVersions else { return nil }
    follow(rollout)
    let channel = rollout.channel.description
    let machines = status.machines.filter { $0.position.channel == channel }
    let fleet = machines.compactMap { Participant($0, status.presence(of: $0.held), in: rollout) }
    for machine in fleet { noteReport(of: machine, in: rollout, now: now) }
    if rollout.hasHaltedReturn { return resumption(of: rollout, fleet, status) }
    if let halt = haltingStep(of: rollout, fleet) { return halt }

    let expectsReports = expectsReports(of: machines, fleet, for: rollout, status, now: now)
    if rollout.phase == .advancing, expectsReports || !status.hasAllSavedReports {
      return waitForList(of: rollout, fleet, now: now)
    }
    // Going back does not wait for a missing member, but must not take a reconnecting fleet for a silent one.
    if expectsReports, now - start < RolloutLimits.silence { return nil }
    memory.incompleteSince = nil

    if rollout.isRelease {
      for machine in fleet where machine.isSilentOnCandidate { fail(machine, .silent, isLoss: false) }
    }
    let unfinished = fleet.filter { isUnfinished($0, in: rollout, now: now) }
    if let halt = haltingStep(of: rollout, fleet) { return halt }
    guard unfinished.allSatisfy({ $0.standing == .baking }) else { return nil }
    let bakeEnd = memory.bakeEnd ?? now + (memory.batch > 0 ? rollout.bake : .zero)
    memory.bakeEnd = bakeEnd
    guard unfinished.isEmpty, now >= bakeEnd else { return nil }
    if waitsForChecks(of: fleet, in: rollout, now: now) { return nil }
    if waitsForRestarts(of: fleet, in: rollout, now: now) { return nil }
    if let cursor = nextBatch(of: rollout, fleet) { return .open(cursor) }
    if rollout.phase == .advancing { return endOfRelease(rollout, fleet, now: now) }
    if waitsForNotice(of: fleet, in: rollout, now: now) { return nil }
    // A machine that recovers on the withdrawn version serves again, and then needs a turn like the others.
    let awaited = rollout.isDropped || rollout.bake > .zero ? fleet : fleet.filter { !$0.runsChannel }
    return waitsForRecovery(of: awaited, now: now) ? nil : .finish
  }

  /// A halted return goes on once the channel's version has proved that it can start. A service that has run since before the
  /// candidate proves nothing, because the candidate may have migrated the database.
  private func resumption(of rollout: BatchRollout, _ fleet: [Participant], _ status: RolloutStatus)
    -> BatchStep?
  {
    guard status.hasAllSavedReports, let halt = rollout.halt else { return nil }
    let onChannel = fleet.filter { $0.presence == .connected && $0.runsChannel }
    guard onChannel.allSatisfy(\.held.report.isServing) else { return nil }
    let isProven = onChannel.contains { machine in
      machine.knowsPhase && (machine.turn.hasStarted || memory.departed.contains(machine.turn.key))
    }
    // A halt starts the phase `returning` again.
    return isProven ? .halt(halt) : nil
  }

  /// However many failures the policy allows, some machine must have proved the candidate.
  private func endOfRelease(_ rollout: BatchRollout, _ fleet: [Participant], now: Duration) -> BatchStep? {
    if fleet.contains(where: { $0.standing == .done && !$0.isSilentOnCandidate }) { return .finish }
    if let halt = halt(of: rollout, fleet, tolerating: 0) { return .halt(halt) }
    guard rollout.cursor.batch == 0 else { return .halt(.init(.unproven)) }
    // Silent machines would all switch together when they return.
    guard fleet.contains(where: \.presence.isOverdue) else { return .finish }
    return now - start < rollout.policy.timeout ? nil : .halt(.init(.unproven))
  }

  /// A machine that has not heard of a rollback may be about to start the withdrawn version, and then needs a turn too.
  private func waitsForNotice(of fleet: [Participant], in rollout: BatchRollout, now: Duration) -> Bool {
    rollout.isRollback && now - start < Self.checkTime && fleet.contains { $0.isPresent && !$0.knowsPhase }
  }

  private mutating func waitsForRecovery(of fleet: [Participant], now: Duration) -> Bool {
    let since = memory.returnedSince ?? now
    memory.returnedSince = since
    let isRecovering = fleet.contains { machine in
      guard machine.isPresent, isDown(machine) else { return false }
      if let check = machine.held.failingCheck, check.duration >= Self.recoveryTime { return false }
      return machine.held.report.isChanging || machine.isWaiting
    }
    return isRecovering && now - since < Self.recoveryTime
  }

  /// A machine on which the candidate has failed is usually back within seconds. Until then, a small fleet has none to spare.
  private mutating func waitsForRestarts(of fleet: [Participant], in rollout: BatchRollout, now: Duration)
    -> Bool
  {
    guard rollout.isDropped, !rollout.isOperatorsWayBack, rollout.cursor.batch == 0 else { return false }
    let since = memory.returnDue ?? now
    memory.returnDue = since
    return now - since < Self.restartTime
      && fleet.contains { $0.isPresent && $0.hasLeftCandidate && $0.held.report.isChanging }
  }

  /// A quick `--check` that fails on any machine then restarts no service.
  private func waitsForChecks(of fleet: [Participant], in rollout: BatchRollout, now: Duration) -> Bool {
    guard rollout.phase == .advancing, rollout.cursor.batch == 0 else { return false }
    return fleet.contains { machine in
      let limit = machine.knowsPhase ? Self.checkTime : Self.noticeTime
      return machine.isPresent && machine.standing == .preparing && now - start < limit
    }
  }

  private static func memory(for rollout: BatchRollout) -> Memory {
    Memory(phaseStart: rollout.phaseStart, inheritedLosses: rollout.cursor.lost, batch: rollout.cursor.batch)
  }

  private mutating func follow(_ rollout: BatchRollout) {
    if rollout.phaseStart != memory.phaseStart { memory = Self.memory(for: rollout) }
    guard rollout.cursor.batch != memory.batch else { return }
    memory.batch = rollout.cursor.batch
    memory.awaited = [:]
    memory.bakeEnd = nil
    memory.returnedSince = nil
  }

  // MARK: The list

  /// Whether some machines have not had the time to report since a restart or an election.
  private func expectsReports(
    of machines: [RolloutStatus.Machine], _ fleet: [Participant], for rollout: BatchRollout,
    _ status: RolloutStatus,
    now: Duration
  ) -> Bool {
    if machines.contains(where: { $0.held.hidesFollower && $0.held.age < RolloutLimits.silence }) {
      return true
    }
    let overdue = fleet.filter(\.presence.isOverdue)
    let lacksTime = overdue.contains {
      $0.knowsPhase && now - start < min(RolloutLimits.silence, $0.held.report.silence)
    }
    if lacksTime { return true }
    guard status.members.contains(where: { $0.isStarting && !$0.isCovered }) else { return false }
    return fleet.count < max(1, rollout.cursor.machines) || overdue.contains(where: \.held.isReloaded)
  }

  private mutating func waitForList(of rollout: BatchRollout, _ fleet: [Participant], now: Duration)
    -> BatchStep?
  {
    let since = memory.incompleteSince ?? now
    memory.incompleteSince = since
    guard now - since >= rollout.policy.timeout else { return nil }
    var halt = BatchRollout.Halt(.incompleteList)
    halt.switched = switched(in: fleet)
    return .halt(halt)
  }

  // MARK: The present batch

  /// Whether the batch has to wait for a machine. One that is silent or too slow fails instead.
  private mutating func isUnfinished(_ machine: Participant, in rollout: BatchRollout, now: Duration) -> Bool
  {
    let key = machine.turn.key
    let hasTurn = rollout.admits(machine.turn.place)
    // A machine that waits for its turn needs it, even if it is down.
    if isDown(machine), machine.standing != .ready { return false }
    let hasBegun = machine.isSwitching || machine.standing == .baking
    guard hasBegun || hasTurn && machine.isWaiting, !memory.abandoned.contains(key) else { return false }
    guard machine.isPresent else {
      if hasTurn { noteAbsence(of: machine, in: rollout) }
      return false
    }
    let since = memory.awaited[key] ?? now
    memory.awaited[key] = since
    let limit = rollout.policy.timeout + (machine.standing == .baking ? rollout.bake : .zero)
    if now - since < limit { return true }
    memory.abandoned.insert(key)
    // A slow download stops no service.
    if !rollout.isDropped || machine.isSwitching { fail(machine, .timeout, isLoss: true) }
    return false
  }

  // MARK: Failures

  private func isDown(_ machine: Participant) -> Bool {
    let key = machine.turn.key
    return (machine.isAlreadyDown || memory.down.contains(key)) && !memory.arrived.contains(key)
  }

  private mutating func noteReport(of machine: Participant, in rollout: BatchRollout, now: Duration) {
    if machine.knowsPhase, machine.standing != .done { memory.departed.insert(machine.turn.key) }
    if rollout.isFix, machine.standing == .done, machine.isPresent {
      watchFix(on: machine, in: rollout, now: now)
    }
    if machine.isAlreadyDown, !machine.isWaiting { memory.down.insert(machine.turn.key) }
    // On the way back, only a machine that serves waits for a turn.
    if machine.knowsPhase, machine.isWaiting, !machine.isAlreadyDown { memory.down.remove(machine.turn.key) }
    guard machine.standing == .failed else { return }
    // A machine that keeps serving, on the candidate or on its good tree, is no reason to leave the others on the candidate.
    if rollout.isDropped, !machine.held.report.hasFailedStart { return }
    let isBeforeSwitch = [.pull, .held, .check, .migrate].contains(machine.held.report.failure?.stage)
    fail(machine, isBeforeSwitch ? .notReady : .failed, isLoss: false)
  }

  /// The channel names a fix already, so its machines neither bake it nor fail it. The leader does both for them.
  private mutating func watchFix(on machine: Participant, in rollout: BatchRollout, now: Duration) {
    if memory.arrived.insert(machine.turn.key).inserted, rollout.bake > .zero {
      memory.bakeEnd = now + rollout.bake + Self.detectionTime
    }
    let report = machine.held.report
    guard report.isHealthy == false else { return }
    let reason = report.failure.flatMap { $0.stage == .health ? $0.message : nil }
    fail(machine, .failed, detail: reason ?? "it is unhealthy", isLoss: false)
  }

  /// Judges a machine that has its turn, has not finished it, and does not report.
  private mutating func noteAbsence(of machine: Participant, in rollout: BatchRollout) {
    let key = machine.turn.key
    // A batch begins and ends with a machine that was present, and may span others that were silent before.
    let bounds = [rollout.cursor.places?.lowerBound, rollout.cursor.places?.upperBound]
    let hasBegun = machine.knowsPhase && !machine.isWaiting
    guard memory.awaited[key] != nil || bounds.contains(machine.turn.place) || hasBegun else { return }
    let hasEnded = machine.presence == .ended
    if hasEnded, !machine.isSwitching { return }
    memory.abandoned.insert(key)
    // The way back has not taken down a machine that has never heard of it.
    guard machine.knowsPhase || rollout.phase == .advancing else { return }
    guard hasEnded else { return fail(machine, .silent, isLoss: true) }
    fail(machine, .failed, detail: "it was stopped before its service had started", isLoss: true)
  }

  private mutating func fail(
    _ machine: Participant, _ cause: BatchRollout.Halt.Cause, detail: String? = nil, isLoss: Bool
  ) {
    guard memory.failures[machine.turn.key] == nil, !isDown(machine) else { return }
    let halt = BatchRollout.Halt(
      cause, name: machine.held.report.label, detail: detail ?? machine.turn.reason)
    memory.failures[machine.turn.key] = Failure(halt: halt, order: memory.failures.count, isLoss: isLoss)
  }

  private func haltingStep(of rollout: BatchRollout, _ fleet: [Participant]) -> BatchStep? {
    guard let halt = halt(of: rollout, fleet) else { return nil }
    guard rollout.isDropped else { return .halt(halt) }
    let isAnyAtRisk = fleet.contains { machine in
      guard machine.isPresent || machine.presence.isOverdue, memory.failures[machine.turn.key] == nil else {
        return false
      }
      return machine.knowsPhase && machine.isWaiting
        || rollout.content.hasSameRoot(as: machine.held.report.running)
    }
    return isAnyAtRisk ? .open(rollout.cursor.halted) : nil
  }

  private func halt(of rollout: BatchRollout, _ fleet: [Participant], tolerating limit: Int? = nil)
    -> BatchRollout.Halt?
  {
    let failures = memory.inheritedLosses + memory.failures.count
    guard failures > limit ?? rollout.policy.maximumFailures else { return nil }
    var halt = memory.failures.values.min { $0.order < $1.order }?.halt ?? .init(.silent, name: "a machine")
    halt.failures = failures
    halt.switched = switched(in: fleet)
    return halt
  }

  private func switched(in fleet: [Participant]) -> Int {
    fleet.count { !$0.isWaiting && memory.failures[$0.turn.key] == nil }
  }

  // MARK: The next batch

  /// The cursor passes over the places at most twice, so a rollout ends although machines keep joining.
  private func nextBatch(of rollout: BatchRollout, _ fleet: [Participant]) -> BatchRollout.Cursor? {
    let present = fleet.filter(\.isPresent)
    let waiting = present.filter { $0.isWaiting && !memory.abandoned.contains($0.turn.key) }
    let places = Set(waiting.map(\.turn.place)).sorted()
    var cursor = rollout.cursor
    var ahead = places
    if cursor.batch > 0, let last = cursor.places?.upperBound { ahead.removeAll { $0 <= last } }
    if ahead.isEmpty, !cursor.isSecondPass {
      cursor.isSecondPass = true
      ahead = places
    }
    cursor.machines = Set(present.map(\.turn.key)).count
    let size = rollout.policy.size.count(of: cursor.machines)
    guard let first = ahead.first else { return nil }
    // A machine that does not know the phase may need a turn whatever it has last reported, and may change its place.
    let unsure = cursor.machines > size ? present.filter { !$0.knowsPhase } : []
    let possible = unsure.flatMap { [$0.turn.place, $0.turn.otherPlace] }
    let end = Set(ahead + possible).filter { $0 >= first }.sorted().prefix(size).last ?? first
    cursor.places = first...(ahead.last { $0 <= end } ?? first)
    cursor.batches = cursor.batch + (ahead.count + size - 1) / size
    cursor.batch += 1
    cursor.lost = memory.inheritedLosses + memory.failures.values.count(where: \.isLoss)
    return cursor
  }
}
