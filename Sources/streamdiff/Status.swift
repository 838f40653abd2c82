import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Status: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "status",
    abstract: "Show what runs where, or the state of a server.",
    discussion: """
      Examples:
        streamdiff status site
        streamdiff status site:canary --watch
        streamdiff status
        streamdiff status --wait
        streamdiff status --json | jq .keyspaces
        streamdiff status --sessions --watch

      With NAME, it shows the keyspace's size and last change, its channels, the machines that need attention and the last \
      five moves, and finds its token as `publish` does. With --repo, it shows only the channels. Without NAME, it shows the server's state, keyspaces and sessions.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp("A keyspace, or one of its channels.", valueName: "name[:channel]"),
    transform: ChannelSelection.parse)
  var target: ChannelSelection?
  @OptionGroup var server: ServerOptions
  @OptionGroup(title: "Repository") var repository: ChannelReaderOptions
  @Option(
    help: ArgumentHelp("With --repo, the private key in place of --trust.", valueName: "file"),
    completion: .file())
  var signKey: String?
  @Flag(
    help: """
      List only open sessions, one per line: round-trip times, loss, rates on the wire and before compression, chunk \
      size, codec and level, bytes in flight, congestion control, the reason of the last change, and what limits the \
      speed: the source, a processor, the network or the receiver.
      """)
  var sessions = false
  @Flag(
    help:
      "Repeat every second, and exit with 4 if the server is unreachable. With --json, one object per line."
  )
  var watch = false
  @Option(
    help: ArgumentHelp(
      "First remove a repository that is no longer used from the list of backups. The repository is not changed.",
      valueName: "name"))
  var forgetRepository: String?
  @Flag(help: "First wait until a server answers and its group has a leader.") var wait: Bool = false
  @Option(help: ArgumentHelp("With --wait, exit with 4 after this time. (default: 1m)", valueName: "time"))
  var timeout: TimeSpan?

  /// Time between two updates of `--watch`.
  private static let interval = Duration.seconds(1)

  func validate() throws {
    guard wait || timeout == nil else { throw ValidationError("--timeout needs --wait") }
    guard timeout?.duration != .zero else { throw ValidationError("--timeout must be more than 0") }
    if target != nil, sessions || forgetRepository != nil {
      throw ValidationError("--sessions and --forget-repository concern the whole server: leave out NAME")
    }
    if target == nil, let flag = repositorySettings.flags.first {
      throw ValidationError("\(flag.name) needs NAME")
    }
  }

  private var repositorySettings: RepositorySettings {
    RepositorySettings(signKey: signKey).completed(by: repository.settings)
  }

  func run() async throws {
    if let target { return try await showChannels(target, on: .forVerb(server, or: repositorySettings)) }
    var connection = try Connection(server)
    connection.inspectsServer = forgetRepository == nil
    do {
      let client = try await open(connection)
      if let forgetRepository { try await client.repositoryBackup(named: forgetRepository).forget() }
      try await show { try await lines(of: client) }
      await client.close()
    } catch {
      throw Exit.because(of: error, on: connection)
    }
  }

  private func showChannels(_ target: ChannelSelection, on connection: Connection) async throws {
    try connection.repository?.checkForReading(target.keyspace, on: target.channel)
    if wait, connection.repository != nil { throw ValidationError("--wait needs a server, not --repo") }
    do {
      if let source = connection.repository {
        var status = try RepositoryStatus(of: target, in: source, on: connection)
        return try await show { try await status.lines() }
      }
      try await open(connection).closing { client in
        var status = ChannelStatus(of: target, from: client, on: connection)
        try await show { try await status.lines() }
      }
    } catch {
      throw connection.exit(after: error, in: target.keyspace)
    }
  }

  private func open(_ connection: Connection) async throws -> StreamDiffClient {
    let client = try connection.client()
    if wait { try await client.waitForLeader(timeout: timeout?.duration ?? .seconds(60)) }
    try await client.open()
    // A token has had its warning when it was loaded.
    for warning in client.tls?.warnings ?? [] where client.tls?.files.token == nil {
      Output.complain(warning)
    }
    return client
  }

  /// Prints what `read` returns: once, or repeatedly with `--watch`.
  private func show(_ read: () async throws -> [String]) async throws {
    guard watch else { return Output.print(try await read().joined(separator: "\n")) }
    var next = ContinuousClock.now
    while true {
      let lines = try await read()
      if server.json { Output.print(lines.joined()) } else { Screen.draw(lines) }
      next = max(next + Self.interval, .now)
      try await Task.sleep(until: next)
    }
  }

  private func lines(of client: StreamDiffClient) async throws -> [String] {
    let status = try await client.status(roots: !sessions)
    switch (sessions, server.json) {
    case (true, true): return [JSON.object([("sessions", .array(status.sessions.map(\.json)))]).text]
    case (true, false): return SessionListing.lines(status.sessions)
    case (false, true): return [status.json.text]
    case (false, false): return Self.lines(status)
    }
  }

  private static func lines(_ status: ServerStatus) -> [String] {
    let leader = status.leader == 0 ? "unknown" : "\(status.leader)"
    var lines = [
      "member \(status.nodeID)   \(status.role), leader \(leader), term \(status.term), commit \(status.commit), "
        + "applied \(status.applied)\(status.isSyncing ? ", syncing" : "")",
      "version  \(status.version)",
    ]
    if let readOnly = status.readOnly, !status.alarms.contains(where: { $0.problem == readOnly }) {
      lines.append(readOnly)
    }
    lines += status.alarms.flatMap { $0.lines() }
    for keyspace in status.keyspaces {
      if let damage = keyspace.damage {
        lines.append(
          "keyspace \(keyspace.name)   \(keyspace.kind?.name ?? "new"), cannot be compared: \(damage)")
        continue
      }
      lines.append(
        "keyspace \(keyspace.name)   \(keyspace.kind?.name ?? "new"), "
          + "\(EntryCount(keyspace.kind, entries: keyspace.entries, files: keyspace.files)), "
          + "\(readable(bytes: keyspace.bytes)), root \(keyspace.root?.description ?? "unknown")"
          + (keyspace.hasUnfinishedPush ? "; warning: unfinished push, files may be from two versions" : ""))
    }
    for member in status.members {
      var parts = [member.address, member.state.isEmpty ? "known to the leader alone" : member.state]
      if member.role == "learner" { parts.insert("learner", at: 1) }
      if member.state == "silent" {
        parts[parts.count - 1] +=
          member.hasProgress
          ? " for \(readable(seconds: member.contact.seconds))" : " since this server started"
      }
      if member.isUnreachable, member.state != "silent" { parts.append("unreachable") }
      // Only the leader knows how long the log is.
      if status.role == "leader" {
        if member.hasProgress { parts.append("match \(member.match)") }
        parts.append("lag \(member.knownLag?.description ?? "unknown")")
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
    for table in status.tables where table.name != StatusTable.alarms {
      lines += table.rows.map { printable("\(table.name)  \($0.line)".utf8) }
    }
    let health = status.health
    if health.level != .unknown {
      lines.append("health   \(Tint.states(in: health.level.rawValue)): \(printable(health.summary.utf8))")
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

extension StatusRow {
  /// The first value, then the other known fields with their names.
  fileprivate var line: String {
    let rest = fields.dropFirst().filter { $0.value != .unknown }.map { "\($0.label) \($0.text)" }
    return "\(fields.first?.text ?? "")   \(rest.joined(separator: ", "))"
  }
}

extension StatusRow.Field {
  fileprivate var label: String {
    let words = name.split(separator: "_")
    return words.dropLast(name.hasSuffix("_bytes") || name.hasSuffix("_seconds") ? 1 : 0).joined(
      separator: " ")
  }

  fileprivate var text: String {
    let isTime = name.hasSuffix("_seconds")
    return switch value {
    case .text(let text): text
    case .integer(let integer) where isTime: readable(seconds: Double(integer))
    case .integer(let integer): name.hasSuffix("_bytes") ? readable(bytes: integer) : "\(integer)"
    case .number(let number) where isTime: readable(seconds: number)
    case .number(let share) where name == "loss": "\(fixed(share * 100, digits: 2)) %"
    case .number(let number): fixed(number, digits: 2)
    case .flag(let flag): flag ? "yes" : "no"
    case .unknown: "unknown"
    }
  }
}

extension KeyspaceKind {
  var name: String {
    switch self {
    case .plain: "plain"
    case .directory: "directory"
    }
  }
}
