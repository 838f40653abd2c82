import StreamDiffCore
import StreamDiffService

// Names, destinations and messages come from other clients, so every cell is made printable.

extension RolloutStatus {
  func lines(of keyspace: KeyspaceName, channel: String?) -> [String] {
    let warnings: [String] = warnings.map { "warning: \(printable($0.utf8))" }
    guard counts.total > 0 else {
      return [
        "no machine has reported for \(keyspace)\(channelPhrase(channel)): `pull --follow` and `pull --atomic` report, "
          + "but readers of a repository do not"
      ] + warnings
    }
    var lines: [String] = ["\(keyspace): \(machineCount(counts.total)) (\(counts.text))"] + warnings
    lines += [""] + groupLines
    if !machines.isEmpty { lines += [""] + machineLines }
    let unlisted: Int = counts[.failed] + counts[.behind] + counts[.silent] - machines.count
    if unlisted > 0 { lines.append("and \(unlisted) more; --all lists them") }
    return lines
  }

  fileprivate var groupLines: [String] {
    let rows: [[String]] = groups.map { group in
      let position: Position = group.position
      return [
        position.channelText, position.targetText, position.runsText, "\(group.counts.total)",
        group.counts.text,
      ]
    }
    let omitted: Int = groups.reduce(counts.total) { $0 - $1.counts.total }
    return table([["CHANNEL", "TARGET", "RUNS", "MACHINES", "STATES"]] + rows, right: [3])
      + (omitted > 0 ? ["and \(machineCount(omitted)) on other channels or versions"] : [])
  }

  fileprivate var machineLines: [String] {
    let hasIdentities: Bool = machines.contains { $0.held.identity.key != nil }
    let headings: [String] =
      ["MACHINE"] + (hasIdentities ? ["IDENTITY"] : []) + ["STATE", "CHANNEL", "RUNS", "REPORTED", "DETAILS"]
    let rows: [[String]] = machines.map { machine in
      let report: MachineReport = machine.held.report
      let name: String = report.name + (report.destination.isEmpty ? "" : ":\(report.destination)")
      let identity: String = machine.held.identity.key == nil ? "-" : machine.held.identity.name
      let age: String = readable(seconds: machine.held.age.seconds.rounded())
      return [name] + (hasIdentities ? [identity] : []) + [
        machine.state.rawValue, machine.position.channelText, machine.position.runsText, "\(age) ago",
        machine.details,
      ]
    }
    return table([headings] + rows)
  }

  private func table(_ rows: [[String]], right: Set<Int> = []) -> [String] {
    TextTable.lines(rows.map { $0.map(Self.cell) }, right: right)
  }

  /// Unicode's direction controls would let a name reverse the rest of its row.
  private static func cell(_ text: String) -> String {
    printable(text.utf8).unicodeScalars.map { scalar in
      scalar.properties.isBidiControl ? "\\u{\(String(scalar.value, radix: 16))}" : String(scalar)
    }.joined()
  }
}

extension RolloutStatus.Counts {
  fileprivate var text: String {
    RolloutStatus.State.allCases.filter { self[$0] > 0 }.map { "\(self[$0]) \($0)" }.joined(separator: ", ")
  }
}

extension RolloutStatus.Position {
  fileprivate var channelText: String { channel.isEmpty ? "(newest)" : channel }
  fileprivate var targetText: String { target > 0 ? "v\(target)" : channel.isEmpty ? "-" : "no such tag" }
  fileprivate var runsText: String {
    version == 0 ? "-" : "v\(version)\(isOtherContent ? " (other content)" : "")"
  }
}

extension RolloutStatus.Machine {
  fileprivate var details: String {
    let report: MachineReport = held.report
    var parts: [String] = []
    if let failure = report.failure {
      let version: UInt64 = failure.content?.version ?? 0
      parts.append("\(failure.stage)\(version > 0 ? " of v\(version)" : ""): \(failure.message)")
    }
    if report.isPartial { parts.append("partial") }
    if report.isChanging, report.failure == nil { parts.append("deploying") }
    if !report.follows { parts.append(report.hasStopped ? "the follower has ended" : "does not follow") }
    return parts.isEmpty ? "-" : parts.joined(separator: "; ")
  }
}

extension KeyspaceRollout.Outcome {
  private var warnings: [String] {
    status.warnings + (outage.map { ["the counts are not up to date: \($0.detail)"] } ?? [])
  }

  func json(of keyspace: KeyspaceName, count: Int) -> JSON {
    .object([
      ("outcome", .string(verdict.rawValue)), ("keyspace", .string(keyspace.description)),
      ("version", .number(version.number)), ("root", .string(version.root.description)),
      ("channel", channel.map { .string($0) } ?? .null), ("count", .number(count)),
      ("running", .number(status.awaitedRunning)), ("failed", .number(status.awaitedFailed)),
      ("failures", .array(status.machines.map(\.json))),
      ("complete", .bool(status.isComplete && outage == nil)),
      ("warnings", .array(warnings.map { .string($0) })),
    ])
  }

  func print(count: Int) {
    let progress: String =
      "\(status.awaitedRunning) of \(count) machines\(channelPhrase(channel)) run \(version.name)"
    var details: [String] = []
    switch verdict {
    case .done:
      let verb: String = status.awaitedRunning == 1 ? "runs" : "run"
      Output.print("\(machineCount(status.awaitedRunning))\(channelPhrase(channel)) \(verb) \(version.name)")
      // Missing reports cannot lower the count.
      return
    case .failed:
      Output.complain("\(version.name) has failed on \(machineCount(status.awaitedFailed)); \(progress)")
      let unlisted: Int = status.awaitedFailed - status.machines.count
      details = status.machineLines + (unlisted > 0 ? ["and \(unlisted) more"] : [])
    case .timeout:
      Output.complain("timed out: \(progress); `streamdiff rollout status` lists the others")
      if status.counts.total > 0 { details = status.groupLines }
    }
    for line in details + warnings.map({ "warning: \(printable($0.utf8))" }) { Output.note(line + "\n") }
  }
}

private func machineCount(_ count: Int) -> String { "\(count) \(count == 1 ? "machine" : "machines")" }

private func channelPhrase(_ channel: String?) -> String {
  channel.map { $0.isEmpty ? " without a channel" : " on channel \($0)" } ?? ""
}
