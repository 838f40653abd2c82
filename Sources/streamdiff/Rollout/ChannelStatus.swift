import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The NAME of `status` or of a `NamedCommand`: a keyspace, and perhaps one of its channels.
struct ChannelSelection {
  let keyspace: KeyspaceName
  /// `nil` unless the NAME has one.
  let channel: VersionTag?

  static func parse(_ text: String) throws -> ChannelSelection {
    if text.contains(":"), let port = text.split(separator: ":").last, UInt16(port) != nil {
      throw ValidationError("a channel is not a number; name a server with --server")
    }
    let reference = try ChannelReference.parse(text)
    return ChannelSelection(
      keyspace: reference.keyspace, channel: text.contains(":") ? reference.channel : nil)
  }
}

/// Reads what `status NAME` shows, with calls that a reader may make.
struct ChannelStatus {
  private typealias Moves = [String: [VersionLog.Move]]

  private let selection: ChannelSelection
  private let client: StreamDiffClient
  private let connection: Connection
  /// `--watch` reads the moves again only after the group has applied a write.
  private var known: (index: LogIndex, moves: Moves)?

  init(of selection: ChannelSelection, from client: StreamDiffClient, on connection: Connection) {
    self.selection = selection
    self.client = client
    self.connection = connection
  }

  mutating func lines() async throws -> [String] {
    let keyspace = selection.keyspace
    let channel = selection.channel?.description
    let log = try await client.versions(of: keyspace).log(of: "", movesOf: channel ?? "")
    let reports = try await client.rollout(of: keyspace).status(ChannelOverview.query(for: selection.channel))
    let tags = channel.map { [$0] } ?? ChannelOverview.candidates(in: log, reports)
    if let channel {
      known = (log.index, [channel: log.moves])
    } else if known?.index != log.index {
      known = (log.index, try await moves(of: tags.prefix(ChannelOverview.inspectedTags)))
    }
    let overview = ChannelOverview(log, moves: known?.moves ?? [:], reports, only: selection.channel)
    if let channel, overview.channels.isEmpty {
      throw ClientFailure(.failed, "\(keyspace) has no channel \(channel)").with(.listVersions)
    }
    let output = ChannelStatusOutput(
      overview: overview, selection: selection, connection: connection,
      unreadTags: max(0, tags.count - ChannelOverview.inspectedTags))
    return connection.json ? [output.json.text] : output.lines
  }

  private func moves(of tags: ArraySlice<String>) async throws -> Moves {
    let positions = try await client.versions(of: selection.keyspace).positions(
      of: tags.compactMap { VersionTag($0) })
    return Dictionary(positions.map { ($0.channel.description, $0.moves) }) { first, _ in first }
  }
}
