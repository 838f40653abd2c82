import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Health: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "health",
    abstract: "Exit with 0 only if a keyspace's machines, or a group's members, are healthy.",
    discussion: """
      Examples:
        streamdiff health site
        streamdiff health site:canary --json | jq .problems
        streamdiff health --server 10.0.0.1:7400
        streamdiff health --json | jq -r '.members[].version'

      With NAME, it lists what needs a person, with the remedies: failed, unhealthy, held, stalled or silent machines, a halted \
      rollout, machines on a dropped version, a removed channel stable, a mirror that is far behind, or an incomplete list of \
      machines. It finds its token as `publish` does. After a server's start, it waits up to 30s for the machines to report again.

      Without NAME, it finds the members through any of them, asks each one directly, and lists all alarms with their remedies. \
      That needs no quorum, and any role may run it. After a failover it checks the successor, unless --server names one fenced \
      member.

      Exit codes: 0 healthy, 1 a person is needed, or a member has an alarm or does not answer, 4 no server answers, 5 refused \
      (certificates), 64 wrong usage.
      """)

  @Argument(
    help: ArgumentHelp("A keyspace, or one of its channels.", valueName: "name[:channel]"),
    transform: ChannelSelection.parse)
  var target: ChannelSelection?
  @OptionGroup var server: ServerOptions
  @Option(
    parsing: .unconditional,
    help: ArgumentHelp(
      "How long to wait for each member's answer; with NAME, for the verdict. (default: 5s, or 45s with NAME)",
      valueName: "time"))
  var timeout: TimeSpan?
  @Option(
    parsing: .unconditional,
    help: ArgumentHelp(
      "With NAME, how far its mirror may be behind the source. (default: 5m)", valueName: "time"))
  var maxLag: TimeSpan?
  @Option(
    parsing: .unconditional,
    help: ArgumentHelp(
      "With NAME, how long a machine may be behind without progress. (default: 10m)", valueName: "time"))
  var maxStall: TimeSpan?

  func validate() throws {
    guard timeout?.duration != .zero else { throw ValidationError("--timeout must be more than 0") }
    guard maxLag?.duration != .zero else { throw ValidationError("--max-lag must be more than 0") }
    guard maxLag == nil || target != nil else { throw ValidationError("--max-lag needs NAME") }
    guard maxStall?.duration != .zero else { throw ValidationError("--max-stall must be more than 0") }
    guard maxStall == nil || target != nil else { throw ValidationError("--max-stall needs NAME") }
  }

  func run() async throws {
    if let target { return try await check(target, on: .forVerb(server)) }
    var connection = try Connection(server)
    connection.inspectsServer = true
    try await checkMembers(on: connection)
  }

  private func check(_ target: ChannelSelection, on connection: Connection) async throws {
    guard connection.repository == nil else {
      throw ValidationError(
        "machines that read a repository report to no server, so `health NAME` cannot check them")
    }
    let limit = timeout?.duration ?? .seconds(45)
    let lagLimit = maxLag?.duration ?? FleetVerdict.defaultLagLimit
    let stallLimit = maxStall?.duration ?? Standstill.defaultLimit
    let overview: ChannelOverview
    do {
      let client = try connection.client()
      let answer = try await withDeadline(.now + limit) { () -> ChannelOverview in
        try await client.opened().closing { client in
          var status = ChannelStatus(of: target, from: client, on: connection)
          status.stallLimit = stallLimit
          while true {
            let overview = try await status.overview(lagLimit: lagLimit)
            guard overview.verdict.isHealthy, overview.verdict.isProvisional else { return overview }
            try await Task.sleep(for: .seconds(1))
          }
        }
      }
      guard let answer else {
        throw ClientFailure(
          .unreachable,
          "no verdict within \(TimeSpan(limit)): a server does not answer, or has just started and waits for its machines; "
            + "`streamdiff health` checks the servers")
      }
      overview = answer
    } catch {
      throw connection.exit(after: error, in: target.keyspace)
    }
    let output = VerdictOutput(overview: overview, selection: target, connection: connection)
    Output.print(server.json ? output.json.text : output.lines.joined(separator: "\n"))
    guard overview.verdict.isHealthy else { throw Exit.failed }
  }

  private func checkMembers(on connection: Connection) async throws {
    let health: GroupHealth
    do {
      health = try await connection.client().closing {
        try await $0.groupHealth(timeout: timeout?.duration ?? .seconds(5))
      }
    } catch {
      throw Exit.because(of: error, on: connection)
    }
    Output.print(server.json ? health.json.text : health.lines.joined(separator: "\n"))
    guard health.level == .ok else { throw Exit.failed }
  }
}

extension GroupHealth {
  fileprivate var lines: [String] {
    let headings = ["member", "address", "role", "version", "term", "applied", "lag", "health"]
    let table = TextTable.lines([headings] + rows.map(\.cells), right: [0, 4, 5, 6])
    let alarms = findings.flatMap { finding in
      let nodes = finding.reporters.map { "\($0.rawValue)" }
      let source = "reported by member\(nodes.count == 1 ? "" : "s") \(nodes.joined(separator: ", "))"
      return finding.alarm.lines(remark: nodes.isEmpty ? nil : source)
    }
    return table + alarms + ["health   \(Tint.states(in: level.rawValue)): \(printable(summary.utf8))"]
  }

  fileprivate var json: JSON {
    .object([
      ("healthy", .bool(level == .ok)),
      ("health", .object([("level", .string(level.rawValue)), ("summary", .string(summary))])),
      ("leader", .optional(leader?.rawValue)),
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
    .object([
      ("node_id", .optional(member.node.rawValue)), ("address", .optional(member.address)),
      ("voter", .bool(member.votes)), ("role", .optional(report?.role)),
      ("version", .optional(report?.version)),
      ("term", .optional(report?.term)), ("applied", .optional(report?.applied)),
      ("lag", .optional(member.lag)),
      ("health", .optional(level.rawValue)), ("error", .optional(failure)),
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
