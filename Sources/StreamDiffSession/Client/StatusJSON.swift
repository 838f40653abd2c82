import StreamDiffCore

extension ServerStatus {
  /// The object of `status --json` and `/api/status`.
  package var json: JSON {
    let health = health
    var object: [(String, JSON)] = [
      ("node_id", .number(nodeID)), ("role", .string(role)), ("leader", .number(leader)),
      ("term", .number(term)),
      ("commit", .number(commit)), ("applied", .number(applied)), ("syncing", .bool(isSyncing)),
      ("keyspaces", .array(keyspaces.map(\.json))), ("members", .array(members.map(\.json))),
      ("sessions", .array(sessions.map(\.json))),
      ("counters", .object(counters.map { ($0.name, .number($0.value)) })),
      ("version", .string(version)), ("read_only", .optional(readOnly)), ("alarm", .optional(alarm)),
      ("snapshots", snapshots?.json ?? .null),
      ("compared_index", comparedIndex == 0 ? .null : .number(comparedIndex)),
      ("last_transfer", lastTransfer?.json ?? .null),
      ("health", .object([("level", .string(health.level.rawValue)), ("summary", .string(health.summary))])),
    ]
    for table in tables { object.append((table.name, .array(table.rows.map(\.json)))) }
    return .object(object)
  }
}

extension ServerStatus.Keyspace {
  fileprivate var json: JSON {
    .object([
      ("name", .string(name)), ("root", .optional(root?.description)), ("entries", .number(entries)),
      ("files", files.map { .number($0) } ?? .null),
      ("bytes", .number(bytes)), ("kind", .optional(kind.map { "\($0)" })), ("index", .number(index)),
      ("damage", .optional(damage)), ("unfinished_push", .bool(hasUnfinishedPush)),
    ])
  }
}

extension ServerStatus.Member {
  package var json: JSON {
    // Only the leader knows the others.
    let isKnown = !state.isEmpty
    let fields: [(String, JSON)] = [
      ("node_id", .number(nodeID)), ("address", .string(address)), ("role", .string(role)),
      ("match", hasProgress ? .number(match) : .null), ("lag", knownLag.map { .number($0) } ?? .null),
      ("state", isKnown ? .string(state) : .null),
      ("contact_ms", hasProgress ? .number(UInt64(contact.seconds * 1000)) : .null),
      ("lag_seconds", knownLag == nil ? .null : .decimal(lagTime.seconds)),
      ("unreachable", .bool(isUnreachable || state == "silent")), ("agreement", .optional(agreement)),
    ]
    return .object(fields + weight.jsonFields)
  }
}

extension ServerStatus.Session {
  package var json: JSON {
    let own: [(String, JSON)] = [
      ("peer", .string(peer)), ("keyspace", .string(keyspace)), ("sending", .bool(isSending)),
      ("bytes_sent", .number(bytesSent)), ("bytes_received", .number(bytesReceived)),
      ("in_flight", .number(inFlight)), ("number", .number(number)),
    ]
    guard let report else { return .object(own) }
    let reported: [(String, JSON)] = [
      ("rtt_ms", .decimal(report.rtt.seconds * 1000)), ("min_rtt_ms", .decimal(report.minRTT.seconds * 1000)),
      ("loss", .decimal(report.loss)), ("wire_rate", .number(report.wireRate)),
      ("plain_rate", .number(report.plainRate)), ("codec", .string(report.codecName)),
      ("policy", .string(report.policy)),
      ("congestion", .string(report.congestion)), ("reason", .string(report.reason)),
      ("explanation", .string(ReasonExplanation.text(of: report.reason))),
    ]
    let level: [(String, JSON)] = report.level.map { [("level", .number(Int($0)))] } ?? []
    let chunks: [(String, JSON)] = [
      ("chunk", .number(Int(report.chunk))), ("in_flight_max", .number(report.bytesInFlight)),
    ]
    return .object(own + reported + level + (report.isPatch ? [] : chunks))
  }
}

extension SnapshotStatus {
  fileprivate var json: JSON {
    .object([
      ("count", .number(count)), ("newest", count == 0 ? .null : .number(newest.rawValue)),
      ("leases", .number(leases)), ("breaker", .string(breaker)), ("waiting", .string(waiting)),
    ])
  }
}

extension StatusRow {
  fileprivate var json: JSON {
    let members = fields.map { field -> (String, JSON) in
      switch field.value {
      case .text(let text): (field.name, .string(text))
      case .integer(let integer): (field.name, .number(integer))
      case .number(let number): (field.name, .decimal(number))
      case .flag(let flag): (field.name, .bool(flag))
      case .unknown: (field.name, .null)
      }
    }
    return .object(members + [("health", .string(health.rawValue))])
  }
}

extension JSON {
  fileprivate static func optional(_ text: String?) -> JSON { text.map { .string($0) } ?? .null }
}

extension MemberWeight {
  fileprivate var jsonFields: [(String, JSON)] {
    [
      ("zone", zone.map { .string($0.description) } ?? .null),
      ("weight", value.map { .decimal($0) } ?? .null),
      ("latency_ms", quality.map { .decimal($0.latency.seconds * 1000) } ?? .null),
      ("loss", quality.map { .decimal($0.loss) } ?? .null),
      ("drained", .bool(isDrained)),
    ]
  }
}

extension TransferTimes {
  package var json: JSON {
    .object(
      phases.flatMap { phase -> [(String, JSON)] in
        [
          ("\(phase.name)_ms", .decimal(phase.time.seconds * 1000)),
          ("\(phase.name)_budget_ms", .decimal(phase.budget.seconds * 1000)),
        ]
      })
  }
}
