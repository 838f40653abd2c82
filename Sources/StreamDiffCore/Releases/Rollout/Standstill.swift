/// For how long a machine's reports have shown no progress.
///
/// The member that receives a report measures this, because a process that hangs or keeps dying cannot. The result travels
/// with the report, so it outlasts an election and a change of members.
///
/// A running `--check` or `--exec` shows no progress.
package struct Standstill: Hashable, Sendable {
  /// A machine that has been behind for this long without progress needs a person.
  package static let defaultLimit: Duration = .seconds(600)
  /// In bytes a second. Heartbeats and the answers to reports count as received too, and stay below this.
  private static let slowestDownload: Double = 512
  /// A machine updates its download no more often.
  private static let downloadInterval: Duration = .seconds(3)
  /// After this many restarts, the work of a new process is probably what its predecessors have done too.
  private static let restartLimit: Int = 3

  /// Up to the arrival of the report.
  package var duration: Duration = .zero
  /// The processes in a row that have died before their first result.
  package var restarts: Int = 0

  package init() {}

  /// - Parameter earlier: the machine's previous report, with its age at the arrival of `report`.
  init(of report: MachineReport, after earlier: HeldReport) {
    let before = earlier.report
    let isSameProcess = report.process == before.process
    if report.isStarting {
      let hasDied = !isSameProcess && before.isStarting && !before.hasEnded
      restarts = earlier.standstill.restarts + (hasDied ? 1 : 0)
    }
    // A machine that was away has had no time to catch up. The pauses of a supervisor between two deaths are no absence.
    let keepsDying = restarts >= Self.restartLimit
    let wasAway = !keepsDying && earlier.age >= (isSameProcess ? before.silence : RolloutLimits.silence)
    let hasSwitched = report.running != nil && before.running != nil && report.running != before.running
    let hasWaited = report.isWaiting || before.isWaiting
    if wasAway || hasSwitched || hasWaited || report.channel != before.channel { return }
    let isCredible = !keepsDying || earlier.span >= Self.defaultLimit
    if isSameProcess, isCredible, Self.shows(progressIn: report, after: earlier) { return }
    duration = earlier.standstill.duration + earlier.age
  }

  /// Compares two reports of one process.
  private static func shows(progressIn report: MachineReport, after earlier: HeldReport) -> Bool {
    let before = earlier.report
    let hasTakenStep =
      report.running != before.running || report.isChanging != before.isChanging
      || report.retry != before.retry || report.turn?.phaseStart != before.turn?.phaseStart
    let hasRecovered = report.failure == nil && before.failure != nil
    if hasTakenStep || hasRecovered || report.workSteps > before.workSteps { return true }
    let total = report.download?.receivedBytes ?? 0
    let known = before.download?.receivedBytes ?? 0
    // Each attempt counts from zero.
    let received = total < known ? total : total - known
    return Double(received) >= slowestDownload * max(earlier.age, downloadInterval).seconds
  }
}

extension MachineReport {
  /// Whether a batch or `--spread` makes the machine wait.
  fileprivate var isWaiting: Bool { remainingDelay != nil || [.ready, .baking, .done].contains(standing) }
}

extension RolloutStatus {
  /// Sets `Machine.standstill` for the listed machines.
  /// - Parameters:
  ///   - versions: the retained ones, the newest first.
  ///   - now: seconds since 1970, by a server's clock.
  ///   - readMoves: returns those of a channel, the newest first. It is called only for channels with machines that are behind.
  package mutating func measureStandstills(
    versions: [VersionLog.Version], now: UInt64, readMoves: (VersionTag) throws -> [VersionLog.Move]
  ) rethrows {
    var histories: [String: [ChannelStep]] = [:]
    for (index, machine) in machines.enumerated() where hasToAdvance(machine) {
      let channel = machine.position.channel
      if histories[channel] == nil {
        let moves = try VersionTag(channel).map(readMoves) ?? []
        histories[channel] = ChannelStep.history(of: machine.position, moves: moves, versions: versions)
      }
      guard let start = machine.firstMissedStep(in: histories[channel] ?? []) else { continue }
      let held = machine.held
      let unchanged = held.standstill.duration + held.age - (held.report.remainingDelay ?? .zero)
      let behind = Duration.seconds(now - min(start.time, now))
      machines[index].standstill = max(.zero, min(unchanged, behind))
    }
  }

  /// A single pull and a machine whose channel has no version cannot catch up by themselves.
  private func hasToAdvance(_ machine: Machine) -> Bool {
    let report = machine.held.report
    guard machine.state == .behind, report.follows, machine.position.target > 0 else { return false }
    let rollout = batches.first { $0.rollout.channel.description == report.channel }?.rollout
    guard let rollout, rollout.holdsMachines, report.turn != nil else { return true }
    return rollout.isInProgress && [.preparing, .switching].contains(report.standing)
  }
}

/// The moment at which a channel got a version.
private struct ChannelStep {
  let content: ReleasedContent
  /// Seconds since 1970.
  let time: UInt64

  /// The newest first.
  static func history(
    of position: RolloutStatus.Position, moves: [VersionLog.Move], versions: [VersionLog.Version]
  ) -> [ChannelStep] {
    guard moves.first?.to == position.target else {
      let named = versions.filter { position.channel.isEmpty || $0.number == position.target }
      return named.map { ChannelStep(content: ReleasedContent($0), time: $0.created) }
    }
    return moves.map { move in
      let root = versions.first { $0.number == move.to }?.root
      return ChannelStep(content: ReleasedContent(version: move.to, root: root), time: move.time)
    }
  }
}

extension RolloutStatus.Machine {
  /// Going by the latest step alone would let frequent releases hide a machine that takes none of them.
  fileprivate func firstMissedStep(in history: [ChannelStep]) -> ChannelStep? {
    guard !position.isOtherContent else { return history.first }
    let missed = history.prefix { step in
      step.content.version > position.version && !step.content.hasSameRoot(as: held.report.running)
    }
    return missed.last ?? history.first
  }
}
