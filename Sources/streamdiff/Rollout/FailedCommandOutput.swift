import StreamDiffCore
import StreamDiffService

/// The text and the JSON for the output of failed commands. The server sends it only to those who may publish.
struct FailedCommandOutput {
  private static let listedFailures: Int = 10
  private static let listedMachines: Int = 3

  let failures: [(failure: MachineReport.Failure, machines: [String])]

  var lines: [String] {
    var lines: [String] = []
    for (failure, machines) in failures.prefix(Self.listedFailures) {
      let version = failure.content.map { " of \($0.name)" } ?? ""
      let names = machines.prefix(Self.listedMachines).joined(separator: ", ")
      let others = machines.count > Self.listedMachines ? " and others" : ""
      // The stage `exec` includes the first health checks.
      let step = [.migrate: "migration", .exec: "start", .health: "health check"][failure.stage] ?? "check"
      lines.append("Last output of the \(step)\(version) on \(names)\(others):")
      lines += failure.output.split(separator: "\n").map { "  | \($0)" }
    }
    if failures.count > Self.listedFailures { lines.append("and other failures; --json lists them") }
    return lines.map(RolloutStatus.cell)
  }

  var member: (String, JSON) {
    let objects: [JSON] = failures.map { failure, machines in
      .object([
        ("stage", .string(failure.stage.rawValue)), ("version", .number(failure.content?.version ?? 0)),
        ("machines", .array(machines.map(JSON.string))), ("output", .string(failure.output)),
      ])
    }
    return ("failed_commands", .array(objects))
  }
}
