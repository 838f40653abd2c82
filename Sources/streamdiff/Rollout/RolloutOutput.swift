import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

// Names, destinations and messages come from other clients, so every cell is made printable.

extension RolloutStatus {
  func lines(of keyspace: KeyspaceName, channel: String?) -> [String] {
    let warnings: [String] = warnings.map { "warning: \(printable($0.utf8))" }
    guard counts.total > 0 else {
      return [
        "no machine has reported for \(keyspace)\(channelPhrase(channel)): `deploy` and `pull --follow` report, "
          + "but readers of a repository do not"
      ] + warnings
    }
    var lines: [String] =
      ["\(keyspace): \(machineCount(counts.total)) (\(Tint.states(in: statesText)))"] + warnings
    lines += batchLines + unfinishedReturns.map { "\($0.rollout.channel): \($0.text)" }
    lines += [""] + groupLines(on: STDOUT_FILENO)
    if !machines.isEmpty { lines += [""] + self.lines(of: machines, on: STDOUT_FILENO) }
    if unlisted > 0 { lines.append("and \(unlisted) more; --all lists them") }
    return lines + FailedCommandOutput(failures: failedCommands).lines
  }

  var statesText: String { counts.text(ended: ended) }

  var batchLines: [String] { batches.map { Self.cell("\($0.rollout.channel): \($0.summary)") } }

  /// How many more machines need attention than `machines` has.
  var unlisted: Int { counts[.failed] + counts[.behind] + counts[.silent] - machines.count }

  /// Says that the newest version is on no channel, and how to put it on one.
  func channelHint(for keyspace: KeyspaceName, on connection: Connection) -> String? {
    guard let number = versionWithoutChannel else { return nil }
    let channels = Set(groups.compactMap { VersionTag($0.position.channel)?.description })
    let channel = channels.count > 1 ? "CHANNEL" : channels.first ?? "stable"
    let name = [connection.isForVerb ? "--in" : "--keyspace", "\(keyspace)"]
    let command = connection.hint(verb: ["version", "tag", "v\(number)", channel, "--move"] + name)
    return "the newest version, v\(number), is on no channel: `\(command)` rolls it out"
  }

  fileprivate func groupLines(on descriptor: Int32) -> [String] {
    let rows: [[String]] = groups.map { group in
      let position: Position = group.position
      return [
        position.channelText, position.targetText, position.runsText, "\(group.counts.total)",
        group.counts.text(ended: group.ended),
      ]
    }
    let omitted: Int = groups.reduce(counts.total) { $0 - $1.counts.total }
    return table([["CHANNEL", "TARGET", "RUNS", "MACHINES", "STATES"]] + rows, right: [3], on: descriptor)
      + (omitted > 0 ? ["and \(machineCount(omitted)) on other channels or versions"] : [])
  }

  func lines(of machines: [Machine], on descriptor: Int32) -> [String] {
    let hasIdentities: Bool = machines.contains { $0.held.identity.key != nil }
    let headings: [String] =
      ["MACHINE"] + (hasIdentities ? ["IDENTITY"] : []) + ["STATE", "CHANNEL", "RUNS", "REPORTED", "DETAILS"]
    let rows: [[String]] = machines.map { machine in
      let name: String = machine.held.report.label
      let identity: String = machine.held.identity.key == nil ? "-" : machine.held.identity.name
      let age: String = readable(seconds: machine.held.age.seconds.rounded())
      return [name] + (hasIdentities ? [identity] : []) + [
        stateText(of: machine), machine.position.channelText, machine.position.runsText, "\(age) ago",
        machine.details(isStalled: problem(of: machine) == .stalled),
      ]
    }
    return table([headings] + rows, minor: hasIdentities ? [1] : [], on: descriptor)
  }

  private func stateText(of machine: Machine) -> String {
    if machine.isHeld { return "held" }
    return machine.state == .silent && machine.held.report.hasEnded ? "stopped" : machine.state.rawValue
  }

  private func table(_ rows: [[String]], right: Set<Int> = [], minor: Set<Int> = [], on descriptor: Int32)
    -> [String]
  {
    TextTable.lines(rows.map { $0.map(Self.cell) }, right: right, minor: minor, on: descriptor)
  }

  static func cell(_ text: String) -> String { printableLine(text) }
}

extension RolloutStatus.Counts {
  /// A machine that has stopped cleanly is not called silent, because that is also the name of a problem.
  /// - Parameter ended: the number of such machines.
  fileprivate func text(ended: Int) -> String {
    var counts = self
    counts[.silent] -= ended
    counts[.failed] -= held
    let states = RolloutStatus.State.allCases.filter { counts[$0] > 0 }.map { "\(counts[$0]) \($0)" }
    return ((held > 0 ? ["\(held) held"] : []) + states + (ended > 0 ? ["\(ended) stopped"] : [])).joined(
      separator: ", ")
  }
}

extension RolloutStatus.Position {
  fileprivate var channelText: String { channel.isEmpty ? "(newest)" : channel }
  fileprivate var targetText: String { target > 0 ? "v\(target)" : channel.isEmpty ? "-" : "no such channel" }
  var runsText: String {
    version == 0 ? "-" : "v\(version)\(isOtherContent ? " (other content)" : "")"
  }
}

extension RolloutStatus.Machine {
  fileprivate func details(isStalled: Bool) -> String {
    let report: MachineReport = held.report
    var parts: [String] = []
    if isStalled { parts.append("no progress for \(readable(seconds: standstill.seconds.rounded()))") }
    if let failure = report.failure {
      let version: UInt64 = failure.content?.version ?? 0
      let subject: String = failure.stage == .held ? " back from v\(version)" : " of v\(version)"
      parts.append("\(failure.stage)\(version > 0 ? subject : ""): \(failure.message)")
    }
    if report.isRetrying { parts.append("asked to try again") }
    if let delay = held.remainingDelay {
      let end = Int64(time(nil)) + Int64(delay.seconds.rounded(.up))
      parts.append("waits until \(readable(unixTime: end)) (--spread)")
    }
    if report.isHealthy == false, report.failure?.stage != .health { parts.append("unhealthy") }
    if let check = held.failingCheck { parts.append(check.text) }
    switch report.standing {
    case .ready: parts.append("waits for its turn")
    case .baking: parts.append("baking")
    case .done: parts.append("has had its turn")
    case .preparing, .switching, .failed, nil: break
    }
    if report.isPartial { parts.append("partial") }
    if let download = report.download {
      let size = download.contentBytes > 0 ? " (\(readable(bytes: download.contentBytes)))" : ""
      parts.append(
        "downloading\(download.version > 0 ? " v\(download.version)" : "")\(size): \(readable(bytes: download.receivedBytes)) received"
      )
    } else if report.isChanging, report.failure == nil {
      parts.append("deploying")
    }
    if held.hidesFollower { parts.append("its running process has not reported since this pull") }
    if report.hasEnded { parts.append("ended cleanly") }
    if held.isNameShared { parts.append("several processes share this name") }
    let hasVanished = state == .silent && !report.hasEnded
    if let certificate = report.certificate, certificate.time < Certificate.noExpiry,
      certificate.isNear || hasVanished
    {
      parts.append("certificate valid until \(readable(unixTime: Int64(clamping: certificate.time)))")
    }
    if !report.follows { parts.append(report.hasStopped ? "its process has ended" : "does not follow") }
    return parts.isEmpty ? "-" : parts.joined(separator: "; ")
  }
}

extension KeyspaceRollout.Outcome {
  /// Machines in a table.
  private static let listed: Int = 20

  private var status: RolloutStatus { gate.status }

  var tagWarnings: [String] {
    guard let (tag, number) = movedTag, gate.rollout == nil else { return [] }
    if number == 0 { return ["there is no channel \(tag)"] }
    let hasMoved = version.tags.contains(tag) || number > version.number
    return [
      "channel \(tag) \(hasMoved ? "has moved to" : "names") v\(number), but this wait is for \(version.name)"
    ]
  }

  var warnings: [String] {
    tagWarnings + status.warnings + (outage.map { ["the counts are not up to date: \($0.detail)"] } ?? [])
  }

  /// Such as "3 of 3 machines run v2, but 1 is unhealthy".
  /// - Parameter countsUnstarted: whether to count the machines that have switched, and whose service is not up.
  func runningText(countsUnstarted: Bool) -> String {
    let switched = (gate.failures + gate.pending).filter { machine in
      machine.state != .silent && machine.held.report.running?.root == version.root
    }
    let unhealthy = switched.count { $0.held.report.hasStartedService && !$0.held.report.isServing }
    let unstarted = countsUnstarted ? switched.count { !$0.held.report.hasStartedService } : 0
    let verb = unstarted > 0 ? (gate.required == 1 ? "is on" : "are on") : gate.required == 1 ? "runs" : "run"
    let text =
      "\(gate.running + unhealthy + unstarted) of \(machineCount(gate.required)) \(verb) \(version.name)"
    let down = unhealthy + unstarted
    return down == 0 ? text : "\(text), but \(down) \(down == 1 ? "is" : "are") not healthy"
  }

  var progressLines: [String] {
    let silent = gate.pending.filter { $0.state == .silent }
    return ["waiting: \(gate.running) of \(gate.required) machines run \(version.name)"]
      + (silent.isEmpty ? [] : ["waiting for silent machines: \(Self.names(of: silent))"])
      + Self.lines(warning: gate.goal == .all ? warnings : tagWarnings)
  }

  func json(of keyspace: KeyspaceName) -> JSON {
    let lists: [(String, [RolloutStatus.Machine])] =
      switch gate.goal {
      case .count: []
      case .all: [("pending", gate.pending), ("ended", gate.ended)]
      case .connected, .canaries:
        [("pending", gate.pending), ("ended", gate.ended), ("silent", gate.silent), ("lost", gate.lost)]
      }
    let members: [(String, JSON)] = [
      ("outcome", .string(gate.verdict.rawValue)), ("keyspace", .string(keyspace.description)),
      ("version", .number(version.number)), ("root", .string(version.root.description)),
      ("channel", channel.map { .string($0) } ?? .null), ("count", .number(gate.required)),
      ("running", .number(gate.running)), ("failed", .number(gate.failed)),
      ("failures", .array(gate.failures.map(\.json))),
      ("complete", .bool(status.isComplete && outage == nil)),
      ("warnings", .array(warnings.map { .string($0) })), ("tag_moved", .bool(movedTag != nil)),
    ]
    return .object(members + lists.map { ($0, JSON.array($1.map(\.json))) })
  }

  func print(on connection: Connection) {
    let progress: String =
      "\(gate.running) of \(gate.required) machines\(channelPhrase(channel)) run \(version.name)"
    var details: [String] = []
    switch gate.verdict {
    case .done:
      Output.print(
        "\(machineCount(gate.running))\(channelPhrase(channel)) \(gate.running == 1 ? "runs" : "run") \(version.name)"
      )
    case .failed where gate.rollout?.isDropped == true:
      Output.complain(RolloutStatus.cell(gate.rollout?.haltReason ?? ""))
    case .failed:
      Output.complain("\(version.name) has failed on \(machineCount(gate.failed)); \(progress)")
      details = table(of: gate.failures, total: gate.failed)
    case .timeout where gate.isWithheld:
      Output.complain("timed out: \(progress), and the channel does not name that version")
    case .timeout where gate.goal != .all:
      Output.complain(
        connection.worded("timed out: \(progress); `streamdiff rollout status` lists the others"))
      if status.counts.total > 0 { details = status.groupLines(on: STDERR_FILENO) }
    case .timeout where gate.pending.isEmpty:
      Output.complain(
        gate.running > 0
          ? "timed out: \(progress), but --all needs a complete list"
          : "timed out: no machine\(channelPhrase(channel)) is running, and --all needs at least one")
    case .timeout:
      Output.complain(
        connection.worded(
          "timed out: \(progress); `streamdiff rollout forget --silent` removes retired machines"))
      details = table(of: gate.pending, total: gate.pending.count)
    }
    if !gate.ended.isEmpty { details.append("ended cleanly, and not counted: \(Self.names(of: gate.ended))") }
    // A member that has just started cannot lower a count, but one that does not answer may hold a failure.
    let shown =
      gate.verdict == .done && status.members.allSatisfy { $0.error == nil }
      ? tagWarnings + status.machineWarnings : warnings
    for line in details + Self.lines(warning: shown) { Output.note(line + "\n") }
  }

  /// Lays out the first of `total` machines for standard error.
  func table(of machines: [RolloutStatus.Machine], total: Int) -> [String] {
    let listed = Array(machines.prefix(Self.listed))
    return status.lines(of: listed, on: STDERR_FILENO)
      + (total > listed.count ? ["and \(total - listed.count) more"] : [])
  }

  static func names(of machines: [RolloutStatus.Machine]) -> String {
    machineList(machines.map(\.held.report.label), count: machines.count)
  }

  private static func lines(warning texts: [String]) -> [String] {
    texts.map { "warning: \(printable($0.utf8))" }
  }
}

extension ReportSelection.Outcome {
  func text(of keyspace: KeyspaceName) -> String {
    "forgot \(machineCount(machines)) of \(keyspace)"
      + (live > 0 ? "; \(live) may still run, and would return with the next report" : "")
  }

  func json(of keyspace: KeyspaceName) -> JSON {
    .object([
      ("keyspace", .string(keyspace.description)), ("forgotten", .number(machines)), ("live", .number(live)),
      ("unknown", .array(unknownNames.map { .string($0) })),
    ])
  }
}

extension RetrySelection.Outcome {
  func text(of keyspace: KeyspaceName, channel: String?) -> String {
    let place = "of \(keyspace)\(channelPhrase(channel))"
    guard asked.count > 0 else {
      return isComplete ? "no machine \(place) has failed" : "asked no machine \(place) to try again"
    }
    return "asked \(machineCount(asked.count)) \(place) to try again: \(asked.text)"
      + (offline > 0 ? "; \(offline) offline, which will try after reconnecting" : "")
  }

  /// Why machines were not asked.
  func complaints(about keyspace: KeyspaceName, channel: String?, listedBy command: String) -> [String] {
    var lines = unknownNames.map {
      "\(keyspace) has no failed machine '\(printable($0.utf8))'\(channelPhrase(channel)); `\(command)` lists them"
    }
    if singlePulls.count > 0 {
      lines.append("a single pull cannot retry, so run it again on \(singlePulls.text)")
    }
    return lines
  }

  func json(of keyspace: KeyspaceName) -> JSON {
    .object([
      ("keyspace", .string(keyspace.description)), ("asked", asked.json), ("offline", .number(offline)),
      ("single_pulls", singlePulls.json),
      ("unknown", .array(unknownNames.map { .string($0) })),
    ])
  }
}

extension RetrySelection.Machines {
  fileprivate var text: String { machineList(names, count: count) }
  fileprivate var json: JSON {
    .object([("count", .number(count)), ("names", .array(names.map { .string($0) }))])
  }
}

/// Names the first five of `count` machines.
private func machineList(_ labels: [String], count: Int) -> String {
  let named = labels.prefix(5)
  return named.map(RolloutStatus.cell).joined(separator: ", ")
    + (count > named.count ? " and \(count - named.count) more" : "")
}

func machineCount(_ count: Int) -> String { "\(count) \(count == 1 ? "machine" : "machines")" }

private func channelPhrase(_ channel: String?) -> String {
  channel.map { $0.isEmpty ? " without a channel" : " on channel \($0)" } ?? ""
}
