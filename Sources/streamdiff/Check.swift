import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Check: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "check",
    abstract:
      "Read a data directory that is not being served and list all damage in it; or replay a trace.",
    discussion: """
      Examples:
        streamdiff check --data-dir /var/lib/streamdiff
        streamdiff check --data-dir ./data --json | jq .damages
        streamdiff check --trace push.ndjson

      Reads every byte of the log and of the state, and changes none: each sector, record and command of \
      the log; each block of the state; every value against its digest, and the Merkle trees. Each line \
      names a file and an offset, or a key. What a killed process leaves behind is a note, not damage.

      --trace runs the controller again on the inputs in a trace. Each decision must be exactly the one that was \
      written; otherwise the command names the first line that differs, and exits with 3. --json reports it as `line` \
      and `reason`.

      Exit codes: 0 sound, 1 cannot be read, 3 damaged, or a decision differs, 5 refused (in use, or of a newer format), 64 wrong usage.
      """)

  @Option(help: ArgumentHelp("The directory that `serve` was given.", valueName: "dir"))
  var dataDir: String?

  @Option(help: ArgumentHelp("What --trace of another command wrote.", valueName: "file"))
  var trace: String?

  @Flag(name: .long, help: "Print one JSON object.")
  var json = false

  func validate() throws {
    guard (dataDir == nil) != (trace == nil) else {
      throw ValidationError("give either --data-dir or --trace")
    }
    guard dataDir?.isEmpty != true else { throw ValidationError("--data-dir is empty") }
  }

  func run() async throws {
    do {
      if let trace { try await replay(trace) }
      if let dataDir { try await read(dataDir) }
    } catch {
      throw Exit.because(of: error)
    }
  }

  private func replay(_ trace: String) async throws {
    let check = try await TraceCheck.run(trace)
    let (sessions, decisions) = (check.replay.sessions, check.replay.decisions)
    if json {
      let fault: [(String, JSON)] =
        check.fault.map { [("line", .number($0.line)), ("reason", .string($0.reason))] } ?? []
      Output.print(
        JSON.object(
          [
            ("sound", .bool(check.fault == nil)), ("sessions", .number(sessions)),
            ("decisions", .number(decisions)),
          ] + fault
        ).text)
    }
    if let fault = check.fault {
      Output.complain("\(trace):\(fault.line): \(fault.reason)")
      throw Exit.verification
    }
    guard !json else { return }
    guard decisions > 0 else {
      return Output.print(
        "a receiver's trace, all readable; only the server's `serve --trace` has decisions to replay"
      )
    }
    Output.print(
      "\(decisions) decisions of \(sessions == 1 ? "1 session" : "\(sessions) sessions"), all equal to those written"
    )
  }

  private func read(_ dataDir: String) async throws {
    let meter = DirectoryCheck.Meter()
    let read = { @Sendable in ProgressReading(.checking, done: meter.done, of: meter.total) }
    let report = try await ProgressBar.show(read, isOn: !json) {
      try await DirectoryCheck.run(dataDir, meter: meter)
    }
    Output.print(json ? Self.json(report).text : Self.table(report))
    guard report.isSound else {
      Output.complain("\(dataDir) is damaged: \(Repo.count(report.damageCount, "finding")), listed above")
      throw Exit.verification
    }
  }

  // MARK: Output

  private static func table(_ report: CheckReport) -> String {
    var lines = report.damages.map { "damage   \(describe($0))" }
    if report.damageCount > report.damages.count {
      lines.append("damage   … and \(report.damageCount - report.damages.count) more")
    }
    lines += report.notes.map { "note     \(describe($0))" }
    let log = report.log
    if let group = report.members {
      let names = group.members.map { "\($0.node.rawValue)=\($0.address)" }.joined(separator: ",")
      lines.append("group    \(group.group), members \(names)")
    }
    let entries =
      log.indices.map { "entries \($0.lowerBound) to \($0.upperBound), the last of term \(log.lastTerm)" }
      ?? "no entries"
    let segments = Repo.count(log.segments, "segment")
    lines.append("log      \(segments), \(entries), term \(log.term), commit \(log.commit)")
    if let state = report.state {
      lines.append(
        "state    applied \(state.applied), \(Repo.count(state.files, "file")) of \(readable(bytes: state.fileBytes))"
      )
      for keyspace in state.listedKeyspaces {
        let content = keyspace.position.map {
          "\(EntryCount(keyspace.record.kind, entries: $0.entries, files: nil)), "
            + "\(readable(bytes: $0.bytes)), root \($0.root)"
        }
        lines.append(
          "keyspace \(keyspace.record.name)   \(keyspace.record.kind.name), "
            + "\(content ?? "cannot be read completely")")
      }
    } else {
      lines.append("state    cannot be opened")
    }
    if report.needsCopy {
      lines.append("state    waits for a copy of another member's, and answers nobody until then")
    }
    if report.isSound { lines.append("sound") }
    return lines.joined(separator: "\n")
  }

  private static func describe(_ finding: CheckReport.Finding) -> String {
    var text = finding.path ?? ""
    if let offset = finding.offset { text += " at offset \(offset)" }
    if let keyspace = finding.keyspace { text += " keyspace \(keyspace)" }
    if let key = finding.key { text += " key \"\(printable(key))\" (\(hexadecimal(key)))" }
    return "\(text): \(finding.detail)"
  }

  private static func json(_ report: CheckReport) -> JSON {
    let log = report.log
    return .object([
      ("sound", .bool(report.isSound)),
      ("damage_count", .number(report.damageCount)), ("damages", .array(report.damages.map(json))),
      ("note_count", .number(report.noteCount)), ("notes", .array(report.notes.map(json))),
      (
        "log",
        .object([
          ("segments", .number(log.segments)), ("entries", .number(log.entries)),
          ("first", .optional(log.indices?.lowerBound)),
          ("last", .optional(log.indices?.upperBound)), ("last_term", .number(log.lastTerm)),
          ("term", .number(log.term)), ("commit", .number(log.commit)),
        ])
      ),
      ("state", report.state.map(json) ?? .null), ("needs_copy", .bool(report.needsCopy)),
      ("group", .optional(report.members?.group.description)),
      (
        "members",
        .array(
          (report.members?.members ?? []).map { member in
            .object([
              ("node_id", .number(member.node.rawValue)), ("address", .string(member.address)),
              ("directory", .string(member.directory.description)),
            ])
          })
      ),
    ])
  }

  private static func json(_ finding: CheckReport.Finding) -> JSON {
    .object([
      ("path", .optional(finding.path)),
      ("offset", .optional(finding.offset)),
      ("keyspace", .optional(finding.keyspace)),
      ("key", finding.key.map { .string(printable($0)) } ?? .null),
      ("key_hex", finding.key.map { .string(hexadecimal($0)) } ?? .null), ("detail", .string(finding.detail)),
    ])
  }

  private static func json(_ state: CheckReport.State) -> JSON {
    .object([
      ("applied", .number(state.applied)), ("files", .number(state.files)),
      ("file_bytes", .number(state.fileBytes)),
      (
        "keyspaces",
        .array(
          state.listedKeyspaces.map { keyspace in
            .object([
              ("name", .string(keyspace.record.name.description)),
              ("kind", .string(keyspace.record.kind.name)),
              ("root", .optional(keyspace.position?.root.description)),
              ("entries", .optional(keyspace.position?.entries)),
              ("bytes", .optional(keyspace.position?.bytes)),
            ])
          })
      ),
    ])
  }
}
