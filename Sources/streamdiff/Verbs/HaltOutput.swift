import StreamDiffCore
import StreamDiffService

/// The words for a rollout in batches that has halted: where its machines are now, and why.
struct HaltOutput {
  private let stage: ReleaseMachine.Stage
  /// The machines that follow the channel, including the silent ones.
  private let machines: [RolloutStatus.Machine]
  private let unfinishedReturn: UnfinishedReturn?

  init(_ stage: ReleaseMachine.Stage, status: RolloutStatus?) {
    self.stage = stage
    machines = status?.machines.filter { $0.held.report.follows && !$0.held.report.hasEnded } ?? []
    unfinishedReturn = status?.unfinishedReturns.first
  }

  func lines(in keyspace: KeyspaceName) -> [String] {
    [state, "\(keyspace) \(stage.haltReason)", failedReturn].compactMap(\.self).map(RolloutStatus.cell)
  }

  /// The machines on which the channel's version has started. One that was healthy may have become unhealthy since.
  private var arrived: [RolloutStatus.Machine] {
    machines.filter { $0.state != .silent && $0.runsChannel && $0.held.report.hasStartedService }
  }

  /// The version to which the machines return from a dropped candidate.
  private var returnVersion: UInt64? {
    guard case .dropped(let number) = stage.change else {
      return stage.rollout?.isDropped == true ? stage.version.number : nil
    }
    return number == stage.previous ? number : nil
  }

  private var state: String {
    if let number = returnVersion, stage.rollout?.hasHaltedReturn == true {
      return "The rollback to v\(number) has halted\(unfinishedReturn.map { ", and \($0.text)" } ?? "")"
    }
    guard case .dropped(let number) = stage.change else {
      let subject = stage.rollout?.isFix == true ? "move" : "rollback"
      return
        "The \(subject) has halted with \(arrived.count) of \(machineCount(machines.count)) on \(stage.version.name)"
    }
    guard let number else { return "Another command has removed \(stage.channel)" }
    guard number == stage.previous else { return "Another command has moved \(stage.channel) to v\(number)" }
    let stays = "Channel \(stage.channel) stays on v\(number)"
    if let unfinishedReturn { return "\(stays), and \(unfinishedReturn.text)" }
    guard let halt = stage.rollout?.halt, halt.failures == 1, halt.cause == .failed,
      arrived.count == machines.count, arrived.contains(where: { $0.held.report.label == halt.name })
    else {
      return machines.isEmpty
        ? stays : "\(stays), which is live on \(arrived.count) of \(machineCount(machines.count))"
    }
    let returned = halt.switched == 0 ? "\(halt.name) is" : "\(halt.name) and \(halt.switched) more are"
    let start = "\(stays): \(returned) back on v\(number)"
    switch machines.count - 1 - halt.switched {
    case ...0: return start
    case 1: return "\(start), and the other machine never left it"
    case let others: return "\(start), and the other \(others) machines never left it"
    }
  }

  /// Names the machines that have switched back, and whose service has not come up.
  private var failedReturn: String? {
    guard let number = returnVersion else { return nil }
    let down = machines.filter { $0.state != .silent && $0.runsChannel && !$0.held.report.hasStartedService }
    let isHalted = stage.rollout?.hasHaltedReturn == true
    guard !down.isEmpty else {
      return isHalted ? "A machine has failed or fallen silent during the rollback" : nil
    }
    let names = KeyspaceRollout.Outcome.names(of: down)
    return
      "v\(number) has not started on \(names)\(isHalted ? "; the rollback resumes once it is healthy there" : "")"
  }
}
