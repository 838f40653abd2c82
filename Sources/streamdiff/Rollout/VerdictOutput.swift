import StreamDiffCore
import StreamDiffService

/// The text and the JSON of `health NAME`.
struct VerdictOutput {
  let overview: ChannelOverview
  let selection: ChannelSelection
  let connection: Connection

  private var verdict: FleetVerdict { overview.verdict }

  var lines: [String] {
    let status = overview.status
    guard !verdict.isHealthy else {
      let machines =
        status.counts.total == 0
        ? "no machine has reported" : "\(machineCount(status.counts.total)) (\(status.counts.text))"
      return ["\(selection.name) is healthy: \(machines)"] + verdict.mirrorLines
        + status.warnings.map { "warning: \(printableLine($0))" }
    }
    var lines = ["\(selection.name) needs attention"] + verdict.lines(\.text)
    lines += connection.lines(for: overview.remedies, in: selection.keyspace)
    if verdict.machines > 0 {
      lines.append(
        "To list the machines: \(connection.hint(verb: ["rollout", "status", "--in", selection.name]))")
    }
    return lines
  }

  var json: JSON {
    let subject: [(String, JSON)] = [
      ("keyspace", .string("\(selection.keyspace)")),
      ("channel", selection.channel.map { .string("\($0)") } ?? .null),
    ]
    return .object(
      subject + verdict.fields + [connection.json(for: overview.remedies, in: selection.keyspace)])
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
