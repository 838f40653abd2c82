import Glibc
import StreamDiffCore
import StreamDiffService

/// The text and the JSON of `status NAME`.
struct ChannelStatusOutput {
  private static let listedChannels = 20
  /// The most versions that a channel's row names.
  private static let listedVersions = 3

  let overview: ChannelOverview
  let selection: ChannelSelection
  let connection: Connection
  /// The number of tags whose moves were not read.
  let unreadTags: Int
  let content: ServerStatus.Keyspace?
  /// The newest version.
  let head: VersionLog.Version?

  private var keyspace: KeyspaceName { selection.keyspace }
  private var name: String { selection.name }
  private var commands: FailedCommandOutput { FailedCommandOutput(failures: overview.failedCommands) }

  var lines: [String] {
    let sections: [[String]] = [
      [headline] + contentLines, channelLines, overview.status.batchLines, attentionLines, commands.lines,
      otherLines,
      overview.verdict.mirrorLines,
      moveLines, stepLines,
    ]
    return Array(sections.filter { !$0.isEmpty }.joined(separator: [""]))
  }

  var json: JSON {
    .object([
      ("keyspace", .string("\(keyspace)")), ("channels", .array(overview.channels.map(\.json))),
      ("moves", .array(overview.latestMoves.map(\.json))), ("unread_tags", .number(unreadTags)),
      ("rollout", overview.status.json(of: keyspace)), connection.json(for: overview.waysOut, in: keyspace),
      ("verdict", .object(overview.verdict.fields)), commands.member,
      ("bytes", content.map { .number($0.bytes) } ?? .null),
      ("changed", lastChange.map { .string(readable(timestamp: $0)) } ?? .null),
    ])
  }

  private var lastChange: UInt64? { head?.created ?? content?.changed }

  private var contentLines: [String] {
    guard let content else { return [] }
    if let damage = content.damage { return ["cannot be compared: \(damage)"] }
    let count =
      head == nil ? "\(EntryCount(content.kind, entries: content.entries, files: content.files)), " : ""
    let time = lastChange.map { "\(Self.age($0)), at \(readable(timestamp: $0))" } ?? "at an unknown time"
    return ["\(count)\(readable(bytes: content.bytes)), last changed \(time)"]
      + (content.hasUnfinishedPush ? ["warning: \(PushState.warning(about: keyspace))"] : [])
  }

  private var headline: String {
    let counts = overview.status.counts
    guard counts.total > 0 else {
      return "\(name): \(head == nil ? "no versions" : "no machine has reported")"
    }
    return "\(name): \(machineCount(counts.total)) (\(Tint.states(in: overview.status.statesText)))"
  }

  private var channelLines: [String] {
    guard !overview.channels.isEmpty else { return head == nil ? [] : ["No version is on a channel."] }
    let rows: [[String]] = overview.channels.prefix(Self.listedChannels).map { channel in
      [
        channel.name.isEmpty ? "(newest)" : channel.name, channel.version?.name ?? "none",
        channel.since.map(Self.age) ?? "", Self.machines(of: channel),
        VersionNote.subject(of: channel.version?.message ?? ""),
      ]
    }
    var lines = Self.table(["CHANNEL", "VERSION", "MOVED", "MACHINES", "MESSAGE"], rows, minor: [4])
    let unlisted = overview.channels.count - rows.count
    if unlisted > 0 { lines.append("and \(unlisted) more; --json lists them") }
    if unreadTags > 0 { lines.append("\(unreadTags) more tags were not read, and may be channels") }
    return lines
  }

  private var attentionLines: [String] {
    guard !overview.verdict.isHealthy else { return [] }
    // The table and the lines of the rollouts have the causes.
    let problems = overview.verdict.lines { $0.channel == nil ? $0.text : $0.headline }
    return ["Needs attention:"] + problems + table(of: overview.attention)
  }

  private var otherLines: [String] {
    let status = overview.status
    let machines = table(of: overview.others)
    var lines = machines.isEmpty ? [] : ["Other machines:"] + machines
    if let files = status.applicationFiles { lines.append(RolloutStatus.cell(files)) }
    lines += status.warnings.map { "warning: \(RolloutStatus.cell($0))" }
    if selection.channel == nil, let number = status.versionWithoutChannel, !overview.channels.isEmpty {
      lines.append("the newest version, v\(number), is on no channel")
    }
    return lines
  }

  private func table(of list: (machines: [RolloutStatus.Machine], unlisted: Int)) -> [String] {
    guard !list.machines.isEmpty else { return [] }
    return overview.status.lines(of: list.machines, on: STDOUT_FILENO)
      + (list.unlisted > 0 ? ["and \(list.unlisted) more"] : [])
  }

  private var moveLines: [String] {
    let rows: [[String]] = overview.latestMoves.map { each in
      var change = (each.move.from.map { "v\($0) -> " } ?? "") + "v\(each.move.to)"
      if each.isRollback { change += " rollback" }
      if each.failures > 0 {
        change += " (failing on \(each.failures) \(each.failures == 1 ? "machine" : "machines"))"
      }
      return [
        Self.age(each.move.time), each.channel, change, WriterText.short(each.move.writer),
        VersionNote.subject(of: each.message),
      ]
    }
    guard !rows.isEmpty else { return [] }
    return ["Last moves:"] + Self.table(["WHEN", "CHANNEL", "MOVE", "BY", "MESSAGE"], rows, minor: [3])
  }

  private var stepLines: [String] {
    var lines = connection.lines(for: overview.waysOut, in: keyspace)
    if overview.channels.isEmpty, head != nil {
      lines.append("To create one: \(connection.hint(verb: ["publish", "SOURCE", "\(keyspace)"]))")
    }
    if overview.attention.unlisted + overview.others.unlisted > 0 {
      lines.append(
        "To list all machines: \(connection.hint(verb: ["rollout", "status", "--all", "--in", name]))")
    }
    return lines
  }

  /// Counts the machines by the version that they run, the largest groups first: "9 on v12, 1 on v11, 2 stopped".
  private static func machines(of channel: ChannelOverview.Channel) -> String {
    func running(_ group: RolloutStatus.Group) -> Int { group.counts.total - group.ended }
    let groups = channel.groups.filter { running($0) > 0 }.sorted { running($0) > running($1) }
    var parts: [String] = groups.prefix(listedVersions).map { group in
      let place = group.position.version == 0 ? "without a version" : "on \(group.position.runsText)"
      return "\(running(group)) \(place)"
    }
    let others = groups.dropFirst(listedVersions).reduce(0) { $0 + running($1) }
    if others > 0 { parts.append("\(others) on others") }
    if channel.ended > 0 { parts.append("\(channel.ended) stopped") }
    return parts.joined(separator: ", ")
  }

  static func age(_ timestamp: UInt64) -> String {
    let seconds = Double(time(nil)) - Double(timestamp)
    let unit: Double = [86400, 3600, 60].first { seconds >= $0 } ?? 1
    return "\(readable(seconds: (seconds / unit).rounded(.down) * unit)) ago"
  }

  static func table(_ headings: [String], _ rows: [[String]], minor: Set<Int>) -> [String] {
    let cells: [[String]] = rows.map { row in row.map { $0.isEmpty ? "-" : RolloutStatus.cell($0) } }
    return TextTable.lines([headings] + cells, minor: minor)
  }
}

extension ChannelOverview.Channel {
  /// The machines that have stopped cleanly.
  fileprivate var ended: Int { groups.reduce(0) { $0 + $1.ended } }

  fileprivate var json: JSON {
    let counts: [(String, JSON)] = RolloutStatus.State.allCases.map { state in
      let count: Int = groups.reduce(0) { $0 + $1.counts[state] }
      return (state.rawValue, .number(count))
    }
    let number: JSON = version.map { .number($0.number) } ?? .null
    let message: JSON = version.map { .string($0.message) } ?? .null
    let time: JSON = since.map { .string(readable(timestamp: $0)) } ?? .null
    return .object([
      ("channel", name.isEmpty ? .null : .string(name)), ("version", number), ("since", time),
      ("message", message), ("counts", .object(counts)), ("ended", .number(ended)),
    ])
  }
}

extension ChannelOverview.Move {
  fileprivate var json: JSON {
    let from: JSON = move.from.map { .number($0) } ?? .null
    return .object([
      ("channel", .string(channel)), ("from", from), ("to", .number(move.to)),
      ("time", .string(readable(timestamp: move.time))), ("rollback", .bool(isRollback)),
      ("failed", .bool(failures > 0)), ("writer", .string(move.writer)), ("message", .string(message)),
    ])
  }
}
