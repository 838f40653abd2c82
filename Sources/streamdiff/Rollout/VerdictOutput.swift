import StreamDiffCore
import StreamDiffService

/// The text and the JSON of `health NAME`.
struct VerdictOutput {
  let overview: ChannelOverview
  let selection: ChannelSelection
  let connection: Connection

  private var verdict: FleetVerdict { overview.verdict }

  var lines: [String] {
    guard !verdict.isHealthy else {
      return ["\(selection.name) is healthy: \(machines)"] + verdict.mirrorLines
        + (overview.status.warnings + missingChannels).map { "warning: \(printableLine($0))" }
    }
    var lines = ["\(selection.name) needs attention"] + verdict.lines(\.text)
    lines += connection.lines(for: overview.remedies, in: selection.keyspace)
    if verdict.machines > 0 {
      lines.append(
        "To list the machines: \(connection.hint(verb: ["rollout", "status", "--in", selection.name]))")
    }
    return lines
  }

  private var machines: String {
    let status = overview.status
    guard status.counts.total > 0 else { return "no machine has reported" }
    return "\(machineCount(status.counts.total)) (\(status.statesText))"
  }

  /// A machine may be set up before the first release, or have a misspelled channel.
  private var missingChannels: [String] {
    let waiting = overview.status.groups.filter { $0.position.target == 0 && $0.counts[.behind] > 0 }
    return Set(waiting.map(\.position.channel)).subtracting([""]).sorted().prefix(FleetVerdict.listedProblems)
      .map { "machines follow the channel \($0), which has no version: publish to it, or correct their NAME" }
  }

  var json: JSON {
    let subject: [(String, JSON)] = [
      ("keyspace", .string("\(selection.keyspace)")),
      ("channel", selection.channel.map { .string("\($0)") } ?? .null),
    ]
    let warnings: JSON = .array((overview.status.warnings + missingChannels).map(JSON.string))
    return .object(
      subject + verdict.fields + [
        ("warnings", warnings), connection.json(for: overview.remedies, in: selection.keyspace),
      ])
  }
}

extension FleetVerdict {
  /// A line for each of the first problems.
  func lines(_ text: (FleetProblem) -> String) -> [String] {
    let listed = problems.prefix(Self.listedProblems).map { printableLine(text($0)) }
    return listed
      + (problems.count > listed.count ? ["and \(problems.count - listed.count) more problems"] : [])
  }

  var mirrorLines: [String] {
    mirrorLag.map { ["Mirror: \(readable(seconds: $0.seconds)) behind its source"] } ?? []
  }
}
