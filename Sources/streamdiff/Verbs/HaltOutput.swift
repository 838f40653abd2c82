import StreamDiffCore
import StreamDiffService

/// The words for a rollout in batches that has halted: why, and where its machines are now.
struct HaltOutput {
  private let stage: ReleaseMachine.Stage
  /// The machines that follow the channel, including the silent ones.
  private let machines: [RolloutStatus.Machine]

  init(_ stage: ReleaseMachine.Stage, status: RolloutStatus?) {
    self.stage = stage
    machines = status?.machines.filter { $0.held.report.follows && !$0.held.report.hasEnded } ?? []
  }

  /// Such as "v8 failed on web-2: …. web-2 is back on v7, and the other 11 machines never left it".
  var text: String {
    RolloutStatus.cell("\(stage.haltReason). \(outcome)")
  }

  private var outcome: String {
    guard case .dropped(let number) = stage.change else {
      let arrived = machines.count { $0.state == .current }
      let isFix = stage.rollout?.isFix == true
      return
        "The \(isFix ? "move" : "rollback") has halted with \(arrived) of \(machineCount(machines.count)) on \(stage.version.name)"
    }
    guard let number else { return "Another command has removed \(stage.channel)" }
    guard number == stage.previous else { return "Another command has moved \(stage.channel) to v\(number)" }
    if stage.rollout?.hasHaltedReturn == true {
      let down = machines.filter { $0.position.version == number && $0.state != .current }
      let names = down.isEmpty ? "a machine" : KeyspaceRollout.Outcome.names(of: down)
      return "The return to v\(number) has halted, because v\(number) did not start on \(names)"
    }
    // A machine whose service has not started on the version is not back.
    let back = machines.filter { $0.position.version == number && $0.state == .current }
    guard let halt = stage.rollout?.halt, halt.failures == 1, halt.cause == .failed,
      back.count == machines.count,
      back.contains(where: { $0.held.report.label == halt.name })
    else {
      let count =
        machines.isEmpty ? "" : ", which is live on \(back.count) of \(machineCount(machines.count))"
      return "Channel \(stage.channel) stays on v\(number)\(count)"
    }
    let returned = halt.switched == 0 ? "\(halt.name) is" : "\(halt.name) and \(halt.switched) more are"
    let start = "\(returned) back on v\(number)"
    switch machines.count - 1 - halt.switched {
    case ...0: return start
    case 1: return "\(start), and the other machine never left it"
    case let others: return "\(start), and the other \(others) machines never left it"
    }
  }
}
