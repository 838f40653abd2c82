import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Status: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Show the state, the keyspaces and the sessions of a server.",
    discussion: """
      Examples:
        streamdiff status
        streamdiff status --json | jq .keyspaces
        streamdiff status --sessions --watch

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @Flag(
    help: """
      List only open sessions, one per line: round-trip times, loss, rates on the wire and before compression, chunk \
      size, codec and level, bytes in flight, congestion control, the reason of the last change, and what limits the \
      speed: the source, a processor, the network or the receiver.
      """)
  var sessions = false
  @Flag(
    help:
      "Repeat every second, until interrupted or the server is unreachable (4). With --json, one object per line."
  )
  var watch = false

  /// Time between two updates of `--watch`.
  private static let interval = Duration.seconds(1)

  func run() async throws {
    do {
      let client = try await server.connect()
      for warning in client.tls?.warnings ?? [] { Output.complain(warning) }
      guard watch else {
        let lines = try await lines(of: client)
        await client.close()
        return Output.print(server.json ? lines.joined() : lines.joined(separator: "\n"))
      }
      var next = ContinuousClock.now
      while true {
        let lines = try await lines(of: client)
        if server.json { Output.print(lines.joined()) } else { Screen.draw(lines) }
        next = max(next + Self.interval, .now)
        try await Task.sleep(until: next)
      }
    } catch {
      throw Exit.because(of: error)
    }
  }

  private func lines(of client: StreamDiffClient) async throws -> [String] {
    let status = try await client.status(roots: !sessions)
    switch (sessions, server.json) {
    case (true, true): return [JSON.object([("sessions", .array(status.sessions.map(Self.json)))]).text]
    case (true, false): return SessionListing.lines(status.sessions)
    case (false, true): return [Self.json(status).text]
    case (false, false): return Self.lines(status)
    }
  }

  private static func json(_ status: ServerStatus) -> JSON {
    .object([
      ("node_id", .number(status.nodeID)), ("role", .string(status.role)),
      ("leader", .number(status.leader)), ("term", .number(status.term)), ("commit", .number(status.commit)),
      ("applied", .number(status.applied)),
      ("syncing", .bool(status.isSyncing)), ("keyspaces", .array(status.keyspaces.map(json))),
      ("members", .array(status.members.map(json))), ("sessions", .array(status.sessions.map(json))),
      ("counters", .object(status.counters.map { ($0.name, .number($0.value)) })),
      ("version", .string(status.version)),
      ("last_transfer", status.lastTransfer?.json ?? .null),
      ("read_only", status.readOnly.map { .string($0) } ?? .null),
      ("alarm", status.alarm.map { .string($0) } ?? .null),
      ("snapshots", status.snapshots?.json ?? .null),
    ])
  }

  private static func json(_ keyspace: ServerStatus.Keyspace) -> JSON {
    .object([
      ("name", .string(keyspace.name)), ("root", keyspace.root.map { .string($0.description) } ?? .null),
      ("entries", .number(keyspace.entries)), ("bytes", .number(keyspace.bytes)),
      ("kind", keyspace.kind.map { .string($0.name) } ?? .null), ("index", .number(keyspace.index)),
      ("damage", keyspace.damage.map { .string($0) } ?? .null),
    ])
  }

  static func json(_ member: ServerStatus.Member) -> JSON {
    // Only the leader knows the others.
    let isKnown = !member.state.isEmpty
    let fields: [(String, JSON)] = [
      ("node_id", .number(member.nodeID)), ("address", .string(member.address)),
      ("role", .string(member.role)),
      ("match", isKnown ? .number(member.match) : .null),
      ("lag", member.knownLag.map { .number($0) } ?? .null),
      ("state", isKnown ? .string(member.state) : .null),
      ("contact_ms", isKnown ? .number(UInt64(member.contact.seconds * 1000)) : .null),
    ]
    return .object(fields + member.weight.jsonFields)
  }

  private static func json(_ session: ServerStatus.Session) -> JSON {
    .object(
      [
        ("peer", .string(session.peer)), ("keyspace", .string(session.keyspace)),
        ("sending", .bool(session.isSending)), ("bytes_sent", .number(session.bytesSent)),
        ("bytes_received", .number(session.bytesReceived)), ("in_flight", .number(session.inFlight)),
        ("number", .number(session.number)),
      ] + (session.report.map(members) ?? []))
  }

  private static func members(_ report: AdaptationReport) -> [(String, JSON)] {
    [
      ("rtt_ms", .decimal(report.rtt.seconds * 1000)), ("min_rtt_ms", .decimal(report.minRTT.seconds * 1000)),
      ("loss", .decimal(report.loss)), ("wire_rate", .number(report.wireRate)),
      ("plain_rate", .number(report.plainRate)), ("chunk", .number(Int(report.chunk))),
      ("codec", .string("\(report.encoding.codec)")), ("level", .number(Int(report.encoding.level))),
      ("in_flight_max", .number(report.bytesInFlight)), ("policy", .string(report.policy)),
      ("congestion", .string(report.congestion)), ("reason", .string(report.reason)),
    ]
  }

  private static func lines(_ status: ServerStatus) -> [String] {
    let leader = status.leader == 0 ? "unknown" : "\(status.leader)"
    var lines = [
      "node \(status.nodeID)   \(status.role), leader \(leader), term \(status.term), commit \(status.commit), "
        + "applied \(status.applied)\(status.isSyncing ? ", syncing" : "")",
      "version  \(status.version)",
    ]
    if let readOnly = status.readOnly { lines.append(readOnly) }
    if let alarm = status.alarm { lines.append("alarm    \(alarm)") }
    for keyspace in status.keyspaces {
      if let damage = keyspace.damage {
        lines.append(
          "keyspace \(keyspace.name)   \(keyspace.kind?.name ?? "new"), cannot be compared: \(damage)")
        continue
      }
      lines.append(
        "keyspace \(keyspace.name)   \(keyspace.kind?.name ?? "new"), \(keyspace.entries) entries, "
          + "\(readable(bytes: keyspace.bytes)), root \(keyspace.root?.description ?? "unknown")")
    }
    for member in status.members {
      var parts = [member.address, member.state.isEmpty ? "known to the leader alone" : member.state]
      if member.role == "learner" { parts.insert("learner", at: 1) }
      if member.state == "silent" { parts[parts.count - 1] += " for \(Int(member.contact.seconds)) s" }
      // Only the leader knows how long the log is.
      if status.role == "leader" {
        parts += ["match \(member.match)", "lag \(member.knownLag?.description ?? "unknown")"]
      }
      if member.weight.zone != nil {
        parts += ["zone \(member.weight.zoneText)", "weight \(member.weight.text)"]
      }
      lines.append("member \(member.nodeID)   \(parts.joined(separator: ", "))")
    }
    if let times = status.lastTransfer { lines.append("last transfer   \(times)") }
    if let snapshots = status.snapshots { lines.append(snapshots.line) }
    if let sending = sending(status) { lines.append(sending) }
    for session in status.sessions {
      lines.append(
        "session \(session.peer)   \(session.isSending ? "sends" : "receives") \(session.keyspace), "
          + "\(readable(bytes: session.bytesSent)) sent, \(readable(bytes: session.bytesReceived)) received")
    }
    return lines
  }

  /// The sending rate of all sessions together; `nil` if the server does not report it.
  private static func sending(_ status: ServerStatus) -> String? {
    let counters = Dictionary(status.counters.map { ($0.name, $0.value) }) { $1 }
    guard let sessions = counters["send_sessions"] else { return nil }
    func count(_ name: String) -> UInt64 { counters["send_\(name)"] ?? 0 }
    var parts = ["\(readable(bytes: count("rate")))/s in \(sessions) session\(sessions == 1 ? "" : "s")"]
    if count("sessions_waiting") > 0 { parts.append("\(count("sessions_waiting")) waiting to send") }
    if count("rate_max") > 0 { parts.append("rate-max \(readable(bytes: count("rate_max")))/s each") }
    let slowdowns = count("slowdowns")
    if slowdowns > 0 {
      let times = slowdowns == 1 ? "once" : "\(slowdowns) times"
      let now = count("rate_governed") > 0 ? ", now to \(readable(bytes: count("rate_governed")))/s" : ""
      parts.append("slowed for commits \(times)\(now)")
    }
    return "sends    \(parts.joined(separator: ", "))"
  }
}

extension ServerStatus.Member {
  /// `nil` where 0 would suggest that a member keeps up although it does not answer, or only the leader can tell.
  var knownLag: UInt64? { state.isEmpty || state == "silent" && lag == 0 ? nil : lag }
}

extension KeyspaceKind {
  var name: String {
    switch self {
    case .plain: "plain"
    case .directory: "directory"
    }
  }
}
