import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The NAME of `status` or of a `NamedCommand`: a keyspace, and perhaps one of its channels.
struct ChannelSelection {
  let keyspace: KeyspaceName
  /// `nil` unless the NAME has one.
  let channel: VersionTag?

  var name: String { channel.map { "\(keyspace):\($0)" } ?? "\(keyspace)" }

  static func parse(_ text: String) throws -> ChannelSelection {
    if text.contains(":"), let port = text.split(separator: ":").last, UInt16(port) != nil {
      throw ValidationError("a channel is not a number; name a server with --server \(printable(text.utf8))")
    }
    let reference = try ChannelReference.parse(text)
    return ChannelSelection(
      keyspace: reference.keyspace, channel: text.contains(":") ? reference.channel : nil)
  }
}

/// Reads what `status NAME` and `health NAME` show, with calls that a reader may make.
struct ChannelStatus {
  private typealias Moves = [String: [VersionLog.Move]]

  private let selection: ChannelSelection
  private let client: StreamDiffClient
  private let connection: Connection
  /// `--watch` reads the moves again only after the group has applied a write.
  private var known: (index: LogIndex, moves: Moves)?
  var stallLimit: Duration = Standstill.defaultLimit

  init(of selection: ChannelSelection, from client: StreamDiffClient, on connection: Connection) {
    self.selection = selection
    self.client = client
    self.connection = connection
  }

  mutating func lines() async throws -> [String] {
    let log = try await history()
    // Only a keyspace without versions needs the count of its files, for which the server refreshes all roots.
    let server = try await client.status(roots: log.head == nil)
    let (overview, unreadTags) = try await overview(of: log, on: server)
    let output = ChannelStatusOutput(
      overview: overview, selection: selection, connection: connection, unreadTags: unreadTags,
      content: server.keyspaces.first { $0.name == selection.keyspace.description }, head: log.head)
    return connection.json ? [output.json.text] : output.lines
  }

  mutating func overview(lagLimit: Duration) async throws -> ChannelOverview {
    let log = try await history()
    let server = try await client.status(roots: false)
    let overview = try await overview(of: log, on: server, lagLimit: lagLimit).overview
    // Machines that refuse the group look silent, and forgetting them would not help.
    let refusal = Alarm.refused(server.group)
    if !overview.verdict.isHealthy, server.alarms.contains(refusal) {
      Output.complain("\(refusal.problem). \(refusal.remedy)")
    }
    return overview
  }

  /// Empty for a keyspace without versions.
  private func history() async throws -> VersionLog {
    do {
      return try await log()
    } catch {
      guard error.isNotVersioned, selection.channel == nil else { throw error }
      return VersionLog()
    }
  }

  /// Names a tag in any case, so that the ledger comes too.
  private func log() async throws(ClientFailure) -> VersionLog {
    try await client.versions(of: selection.keyspace).log(
      of: "", movesOf: (selection.channel ?? .stable).description)
  }

  private mutating func overview(
    of log: VersionLog, on server: ServerStatus, lagLimit: Duration = FleetVerdict.defaultLagLimit
  )
    async throws -> (overview: ChannelOverview, unreadTags: Int)
  {
    let channel = selection.channel?.description
    var reports = try await reports()
    reports.stallLimit = stallLimit
    let tags = channel.map { [$0] } ?? ChannelOverview.candidates(in: log, reports)
    if let channel {
      known = (log.index, [channel: log.moves])
    } else if known?.index != log.index {
      known = (log.index, try await moves(of: tags.prefix(ChannelOverview.inspectedTags)))
    }
    let overview = ChannelOverview(
      log, moves: known?.moves ?? [:], reports, only: selection.channel,
      mirrorLag: server.mirrorLag(of: selection.keyspace), lagLimit: lagLimit)
    if let channel, overview.channels.isEmpty {
      throw ClientFailure(.failed, "\(selection.keyspace) has no channel \(channel)").with(.listVersions)
    }
    return (overview, max(0, tags.count - ChannelOverview.inspectedTags))
  }

  /// The verdict needs every machine that is not current.
  private func reports() async throws -> RolloutStatus {
    let rollout = client.rollout(of: selection.keyspace)
    let first = try await rollout.status(ChannelOverview.query(for: selection.channel))
    if first.listsAllButCurrent { return first }
    return try await rollout.status(ChannelOverview.query(for: selection.channel, after: first))
  }

  private func moves(of tags: ArraySlice<String>) async throws -> Moves {
    let positions = try await client.versions(of: selection.keyspace).positions(
      of: tags.compactMap { VersionTag($0) })
    return Dictionary(positions.map { ($0.channel.description, $0.moves) }) { first, _ in first }
  }
}
