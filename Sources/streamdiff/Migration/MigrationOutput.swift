import StreamDiffCore
import StreamDiffService

extension MigrationStatus {
  var headline: String {
    guard !id.isEmpty else { return "keyspace \(keyspace) has no running migration" }
    let traits =
      (plan.prefix.isEmpty ? [] : ["prefix \(printable(plan.prefix))"])
      + (plan.movesDeadlines ? ["with TTLs"] : [])
    let scope = traits.isEmpty ? "" : " (\(traits.joined(separator: ", ")))"
    return
      "keyspace \(keyspace) \(plan.origin == .store ? "from" : "to") \(plan.store)\(scope): phase \(phase), the \(owner) owns the data"
  }

  /// What a cutover is waiting for.
  var obstacle: String? {
    let closed = gates.filter { !$0.isOpen }.map { "\($0.name) \($0.value) (\($0.limit))" }
    return problem ?? (closed.isEmpty ? lastAbort : closed.joined(separator: ", "))
  }

  var lines: [String] {
    guard !gates.isEmpty else { return [headline] + remarks }
    let counts = Outcome.allCases.compactMap { outcome in records[outcome].map { "\($0) \(outcome)" } }
    var facts = [
      ["id", "\(id), epoch \(epoch.rawValue)"],
      ["progress", (["\(Int(progress * 100))%"] + counts).joined(separator: ", ")],
      ["group", groupRoot.map { "\(groupEntries) keys, root \($0)" } ?? "not compared yet"],
      ["store", storeRoot.map { "\(storeEntries) keys, root \($0)" } ?? "\(storeEntries) keys so far"],
    ]
    for (option, values) in [("skip", plan.skipped), ("exclude", plan.excluded)] where !values.isEmpty {
      facts.append([option, values.map { printable($0) }.joined(separator: ", ")])
    }
    let header = [owner == plan.origin ? "CUTOVER GATE" : "ROLLBACK GATE", "STATE", "VALUE", "REQUIRED"]
    let rows = gates.map { [$0.name, $0.isOpen ? "open" : "closed", $0.value, $0.limit] }
    let sections = [
      [headline] + TextTable.lines(facts, hasHeadings: false), TextTable.lines([header] + rows),
      timingLines + remarks,
    ]
    return Array(sections.filter { !$0.isEmpty }.joined(separator: [""]))
  }

  var timingLines: [String] {
    guard let timing = lastCutover else { return [] }
    let text = CutoverEvidence.text
    let overrun =
      timing.switch > CutoverLimits.switchTime ? ", over its limit of \(text(CutoverLimits.switchTime))" : ""
    return [
      "last switch: writes waited \(text(timing.pause)) (freeze \(text(timing.freeze)), align \(text(timing.align)), switch \(text(timing.switch))\(overrun))"
    ]
  }

  var remarks: [String] {
    var lines: [String] = []
    if let problem { lines.append("problem: \(problem)") }
    if let lastAbort { lines.append("last abort: \(lastAbort)") }
    lines += skipped.map { "skipped: \(printable($0.key)) \($0.reason)" }
    lines += strays.map { "stray: \(printable($0.key)) (\($0.reason))" }
    if max(skipped.count, strays.count) == Self.listLimit {
      lines.append("note: Lists show the first \(Self.listLimit) keys.")
    }
    return lines + countLines + notes.map { "note: \($0)" }
  }

  private var countLines: [String] {
    guard !keyCounts.isEmpty else { return [] }
    let rows = keyCounts.map { ["\($0.keys)", $0.kind, $0.fate.rawValue, printable($0.example)] }
    return TextTable.lines([["KEYS", "KIND", "FATE", "EXAMPLE"]] + rows, right: [0])
  }

  var json: JSON {
    func text(_ value: (some CustomStringConvertible)?) -> JSON {
      value.map { .string($0.description) } ?? .null
    }
    func milliseconds(_ time: Duration) -> JSON { .decimal(time.seconds * 1000) }
    func list(_ keys: [ListedKey]) -> JSON {
      .array(keys.map { .object(JSON.key($0.key) + [("reason", .string($0.reason))]) })
    }
    let gates: [JSON] = gates.map {
      .object([
        ("name", .string($0.name)), ("open", .bool($0.isOpen)), ("value", .string($0.value)),
        ("limit", .string($0.limit)),
      ])
    }
    let timing: JSON? = lastCutover.map {
      .object([
        ("freeze_ms", milliseconds($0.freeze)), ("align_ms", milliseconds($0.align)),
        ("switch_ms", milliseconds($0.switch)), ("pause_ms", milliseconds($0.pause)),
      ])
    }
    let counts: [(String, JSON)] = Outcome.allCases.map { ($0.rawValue, .number(records[$0] ?? 0)) }
    let kinds: [JSON] = keyCounts.map {
      let head: [(String, JSON)] = [
        ("fate", .string($0.fate.rawValue)), ("kind", .string($0.kind)), ("keys", .number($0.keys)),
      ]
      return .object(head + JSON.key($0.example, named: "example"))
    }
    var members: [(String, JSON)] = [
      ("id", .string(id)), ("keyspace", .string("\(keyspace)")), ("store", .string(plan.store)),
    ]
    members += JSON.key(plan.prefix, named: "prefix")
    members.append(("skip", .array(plan.skipped.map { .string(printable($0)) })))
    members.append(("exclude", .array(plan.excluded.map { .string(printable($0)) })))
    members += [("ttl", .bool(plan.movesDeadlines)), ("key_counts", .array(kinds))]
    members += [
      ("origin", .string(plan.origin.rawValue)), ("owner", .string(owner.rawValue)),
      ("phase", .string(phase.rawValue)),
      ("epoch", .number(epoch.rawValue)), ("problem", text(problem)), ("progress", .decimal(progress)),
      ("lag_ms", milliseconds(lag)),
      ("group_root", text(groupRoot)), ("store_root", text(storeRoot)),
      ("group_entries", .number(groupEntries)), ("store_entries", .number(storeEntries)),
      ("records", .object(counts)), ("gates", .array(gates)), ("skipped", list(skipped)),
      ("strays", list(strays)),
      ("last_cutover", timing ?? .null), ("last_abort", text(lastAbort)),
      ("notes", .array(notes.map(JSON.string))),
    ]
    return .object(members)
  }
}
