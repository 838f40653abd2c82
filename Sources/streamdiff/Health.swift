import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Health: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "health",
    abstract: "Check every member of a group, and exit with 0 only if all are healthy.",
    discussion: """
      Examples:
        streamdiff health --server 10.0.0.1:7400
        streamdiff health --json | jq -r '.members[].version'

      Finds the members through any of them, asks each one directly, and lists all alarms with their remedies. It needs \
      no quorum, and any role may run it.

      Exit codes: 0 healthy, 1 a member has an alarm or does not answer, 4 no server answers, 5 refused (certificates), \
      64 wrong usage.
      """)

  @OptionGroup var server: ServerOptions
  @Option(
    parsing: .unconditional, help: ArgumentHelp("How long to wait for each member's answer.", valueName: "5s")
  )
  var timeout = TimeSpan(.seconds(5))

  func validate() throws {
    guard timeout.duration > .zero else { throw ValidationError("--timeout must be more than 0") }
  }

  func run(on connection: Connection) async throws {
    let health: GroupHealth
    do {
      health = try await connection.client().closing { try await $0.groupHealth(timeout: timeout.duration) }
    } catch {
      throw Exit.because(of: error, on: connection)
    }
    Output.print(server.json ? health.json.text : health.lines.joined(separator: "\n"))
    guard health.level == .ok else { throw Exit.failed }
  }
}

extension GroupHealth {
  fileprivate var lines: [String] {
    let headings = ["node", "address", "role", "version", "term", "applied", "lag", "health"]
    let table = TextTable.lines([headings] + rows.map(\.cells), right: [0, 4, 5, 6])
    let alarms = findings.flatMap { finding in
      let nodes = finding.reporters.map { "\($0.rawValue)" }
      let source = "reported by node\(nodes.count == 1 ? "" : "s") \(nodes.joined(separator: ", "))"
      return finding.alarm.lines(remark: nodes.isEmpty ? nil : source)
    }
    return table + alarms + ["health   \(Tint.states(in: level.rawValue)): \(printable(summary.utf8))"]
  }

  fileprivate var json: JSON {
    .object([
      ("healthy", .bool(level == .ok)),
      ("health", .object([("level", .string(level.rawValue)), ("summary", .string(summary))])),
      ("leader", leader.map { .number($0.rawValue) } ?? .null),
      ("members", .array(rows.map(\.json))), ("alarms", .array(findings.map(\.json))),
    ])
  }
}

extension GroupHealth.Row {
  fileprivate var cells: [String] {
    let cells: [String?] = [
      "\(member.node.rawValue)", member.address, report?.role, report?.version, report?.term.description,
      report?.applied.description, member.lag?.description,
      failure.map { isNotServing ? "not serving" : "no answer: \($0)" } ?? level.rawValue,
    ]
    return cells.map { printable(($0 ?? "-").utf8) }
  }

  fileprivate var json: JSON {
    func text(_ value: String?) -> JSON { value.map { .string($0) } ?? .null }
    func number(_ value: UInt64?) -> JSON { value.map { .number($0) } ?? .null }
    return .object([
      ("node_id", number(member.node.rawValue)), ("address", text(member.address)),
      ("voter", .bool(member.votes)), ("role", text(report?.role)), ("version", text(report?.version)),
      ("term", number(report?.term)), ("applied", number(report?.applied)), ("lag", number(member.lag)),
      ("health", text(level.rawValue)), ("error", text(failure)),
    ])
  }
}

extension GroupHealth.Finding {
  fileprivate var json: JSON {
    .object([
      ("problem", .string(alarm.problem)), ("remedy", .string(alarm.remedy)),
      ("health", .string(alarm.level.rawValue)),
      ("reported_by", .array(reporters.map { .number($0.rawValue) })),
    ])
  }
}
