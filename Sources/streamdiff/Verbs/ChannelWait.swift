import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

/// The words for the result of a wait for the machines of one channel.
struct ChannelWait {
  private let step: ReleaseRecord.Step
  private let target: ChannelReference
  private let connection: Connection

  init(_ step: ReleaseRecord.Step, in keyspace: KeyspaceName, connection: Connection) {
    self.step = step
    self.connection = connection
    target = ChannelReference(step.stage.channel, of: keyspace)
  }

  private var result: Result<KeyspaceRollout.Outcome, ClientFailure>? { step.wait }
  private var outcome: KeyspaceRollout.Outcome? { step.outcome }

  /// `nil` if the wait has succeeded, or was not wanted.
  var exitCode: ExitCode? {
    guard !step.stage.isHalted else { return Exit.failed }
    return switch result {
    case nil: nil
    case .success(let outcome): outcome.gate.verdict == .done ? nil : Exit.failed
    case .failure(let failure): Exit.code(of: failure)
    }
  }

  /// Prints one line with `headline`, the count of machines and `closing`. What needs attention goes to standard error.
  func print(_ headline: String, closing: String? = nil, holdsKeys: Bool) {
    guard !step.stage.isHalted else { return printHalt() }
    if !connection.json {
      // No machine can deploy keys, so the lack of machines needs no advice.
      let count = holdsKeys && outcome?.gate.status.machines.isEmpty == true ? nil : count
      Output.say([headline, count, closing].compactMap(\.self).joined(separator: ". "))
    }
    if case .failure(let failure) = result, !Task.isCancelled {
      Output.complain(
        "\(target.channel) has the version, but the state of its machines is unknown: \(failure.detail)")
    }
    if let outcome { explain(outcome) }
  }

  private func printHalt() {
    let lines = HaltOutput(step.stage, status: outcome?.gate.status).lines(in: target.keyspace)
    for line in lines { if connection.json { Output.complain(line) } else { Output.say(line) } }
    guard let outcome else { return }
    let notable = outcome.gate.status.machines.filter { machine in
      machine.held.report.isOfFollower
        && (machine.state == .failed || machine.state == .silent || machine.held.failingCheck != nil)
    }
    guard !notable.isEmpty else { return }
    for line in outcome.table(of: notable, total: notable.count) { Output.note(line + "\n") }
  }

  var json: JSON {
    guard let outcome else { return result == nil ? .null : .object([("outcome", "unknown")]) }
    return outcome.json(of: target.keyspace)
  }

  private var count: String? {
    if connection.repository != nil { return "Machines poll for it, and send no reports" }
    guard let outcome else { return nil }
    let gate = outcome.gate
    guard gate.required > 0 else {
      guard gate.silent.isEmpty, gate.ended.isEmpty, gate.verdict != .timeout else {
        return "No machine is connected"
      }
      guard gate.status.machines.isEmpty else { return "Machines get it with their next `deploy --once`" }
      let next =
        connection.isEncrypted
        ? "`streamdiff invite \(target)` on the server"
        : "`\(connection.hint(verb: ["deploy", "\(target)", "DEST"]))`"
      return "No machine follows it yet: run \(next)"
    }
    let text = outcome.runningText(countsUnstarted: !step.stage.isForward)
    return (gate.verdict == .done ? Tint.good : .bad).applied(to: text, on: STDOUT_FILENO)
  }

  private func explain(_ outcome: KeyspaceRollout.Outcome) {
    let gate = outcome.gate
    let version = outcome.version.name
    func list(_ machines: [RolloutStatus.Machine], under heading: String) {
      guard !machines.isEmpty else { return }
      Output.complain("\(heading):")
      for line in outcome.table(of: machines, total: machines.count) { Output.note(line + "\n") }
    }
    let held = gate.failures.filter(\.isHeld)
    let failed = gate.failures.filter { !$0.isHeld }
    list(failed, under: "\(version) has failed on \(machineCount(failed.count))")
    list(held, under: "\(version) is held back on \(machineCount(held.count))")
    if gate.required < gate.rules.minimum {
      Output.complain(
        "expected \(machineCount(gate.rules.minimum)), but \(target.channel) has \(gate.required)")
    }
    list(gate.lost, under: "\(machineCount(gate.lost.count)) fell silent during the rollout")
    if gate.verdict == .timeout, outcome.movedTag == nil {
      list(gate.pending, under: "timed out; the rollout goes on for \(machineCount(gate.pending.count))")
      if gate.pending.isEmpty { Output.complain("timed out without a complete list of machines") }
    }
    if gate.verdict == .done { list(gate.pending, under: "\(machineCount(gate.pending.count)) timed out") }
    if !gate.silent.isEmpty {
      let names = KeyspaceRollout.Outcome.names(of: gate.silent)
      let advice = connection.advice(.forgetSilentMachines, in: target.keyspace)
      Output.complain("already silent on \(target.channel): \(names); \(advice)")
    }
    if !gate.ended.isEmpty {
      Output.complain("stopped, and not counted: \(KeyspaceRollout.Outcome.names(of: gate.ended))")
    }
    let warnings =
      gate.verdict == .timeout ? outcome.warnings : outcome.tagWarnings + gate.status.machineWarnings
    for warning in warnings { Output.complain("warning: \(printable(warning.utf8))") }
  }
}
