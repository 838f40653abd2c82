import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import Synchronization

/// The options with which `publish` and `rollback` wait for the machines.
struct WaitOptions: ParsableArguments {
  @Flag(help: "Do not wait for the machines.") var noWait = false
  @Option(help: ArgumentHelp("How long to wait for a channel's machines. (default: 10m)", valueName: "time"))
  var timeout: TimeSpan?

  func validate() throws {
    if noWait, timeout != nil { throw ValidationError("--timeout has no effect with --no-wait") }
  }
}

/// A wait for the machines of a channel that has just moved, and the words for its result.
struct ChannelWait {
  private static let defaultTimeout = Duration.seconds(600)

  private let target: ChannelReference
  private let connection: Connection
  /// `nil` with `--no-wait`. A failure is kept, because the command must still report that the channel has moved.
  private var result: Result<KeyspaceRollout.Outcome, ClientFailure>?

  /// Waits, with a progress bar.
  init(
    for version: UInt64, on target: ChannelReference, _ goal: RolloutGate.Goal, _ options: WaitOptions,
    client: StreamDiffClient, connection: Connection
  ) async {
    self.target = target
    self.connection = connection
    guard !options.noWait else { return }
    let reading = Mutex(ProgressReading(.waitingForMachines))
    do {
      let outcome = try await ProgressBar.show({ reading.withLock { $0 } }, isOn: !connection.json) {
        try await client.rollout(of: target.keyspace).wait(
          for: .number(VersionNumber(version)), goal, channel: target.channel.description,
          timeout: options.timeout?.duration ?? Self.defaultTimeout
        ) { state in
          let next = ProgressReading(
            .waitingForMachines, done: UInt64(state.gate.running), of: UInt64(state.gate.required))
          reading.withLock { $0 = next }
        }
      }
      result = .success(outcome)
    } catch {
      result = .failure(ClientFailure(error))
    }
  }

  private var outcome: KeyspaceRollout.Outcome? { try? result?.get() }

  /// Whether another client has moved the channel during the wait.
  var isSuperseded: Bool { outcome?.movedTag != nil }

  /// `nil` if the wait has succeeded, or was not wanted.
  var exitCode: ExitCode? {
    switch result {
    case nil: nil
    case .success(let outcome): outcome.gate.verdict == .done ? nil : Exit.failed
    case .failure(let failure): Exit.code(of: failure)
    }
  }

  /// Prints one line with `headline`, the count of machines and `closing`. What needs attention goes to standard error.
  func print(_ headline: String, closing: String? = nil) {
    if !connection.json {
      Output.print([headline, count, closing].compactMap(\.self).joined(separator: ". "))
    }
    if case .failure(let failure) = result, !Task.isCancelled {
      Output.complain("the channel has moved, but the state of its machines is unknown: \(failure.detail)")
    }
    if let outcome { explain(outcome) }
  }

  var json: JSON {
    guard let outcome else { return result == nil ? .null : .object([("outcome", "unknown")]) }
    return outcome.json(of: target.keyspace)
  }

  private var count: String? {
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
    let text =
      "\(gate.running) of \(machineCount(gate.required)) \(gate.required == 1 ? "runs" : "run") \(outcome.version.name)"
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
    list(gate.failures, under: "\(version) has failed on \(machineCount(gate.failed))")
    if gate.failures.contains(where: { $0.held.report.failure?.stage == .held }) {
      Output.complain(
        "to release a hold, run `deploy --once --accept-loss` on that machine, with its service's user and flags"
          + "; the deletion guard also needs --delete-anyway"
      )
    } else if gate.failed > 0 {
      Output.complain(
        "to try \(version) again, run `\(connection.hint(["rollout", "retry"], in: target.keyspace))`")
    }
    list(gate.lost, under: "\(machineCount(gate.lost.count)) fell silent during the rollout")
    if gate.verdict == .timeout, outcome.movedTag == nil {
      list(gate.pending, under: "timed out; the rollout goes on for \(machineCount(gate.pending.count))")
      if gate.pending.isEmpty { Output.complain("timed out without a complete list of machines") }
    }
    if !gate.silent.isEmpty { Output.complain(Self.text(silent: gate.silent, of: target, connection)) }
    if !gate.ended.isEmpty {
      Output.complain("stopped, and not counted: \(KeyspaceRollout.Outcome.names(of: gate.ended))")
    }
    let warnings =
      gate.verdict == .timeout ? outcome.warnings : outcome.tagWarnings + gate.status.machineWarnings
    for warning in warnings { Output.complain("warning: \(printable(warning.utf8))") }
  }

  static func text(silent: [RolloutStatus.Machine], of target: ChannelReference, _ connection: Connection)
    -> String
  {
    "already silent on \(target.channel): \(KeyspaceRollout.Outcome.names(of: silent)); "
      + "`\(connection.hint(["rollout", "forget", "--silent"], in: target.keyspace))` removes retired machines"
  }
}

extension ChannelReference {
  static var help: ArgumentHelp {
    ArgumentHelp("The keyspace, and a channel if not `stable`.", valueName: "name[:channel]")
  }

  static func parse(_ text: String) throws -> ChannelReference {
    do { return try ChannelReference(text) } catch { throw ValidationError(error.description) }
  }
}
