import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles

/// The versions and channels of one keyspace, as `/api/rollout` lists them.
struct PublishedHistory: Sendable {
  /// Older versions are listed only if they have a tag, because the page loads the list every second.
  private static let newestVersions: Int = 10

  let keyspace: String
  private let log: VersionLog
  private var lastMoves: [String: VersionLog.Move] = [:]

  /// Blocks. Leaves out a move that cannot be read.
  init(_ log: VersionLog, of keyspace: String, in view: StateView) {
    self.keyspace = keyspace
    self.log = log
    guard let name = KeyspaceName(keyspace) else { return }
    for text in log.versions.flatMap(\.tagsWithoutMarks) {
      guard let tag = VersionTag(text), let move = try? view.moves(of: tag, in: name).last else { continue }
      lastMoves[text] = VersionLog.Move(move)
    }
  }

  var json: JSON {
    let older: [VersionLog.Version] = log.versions.dropFirst(Self.newestVersions).filter { !$0.tags.isEmpty }
    let listed: [VersionLog.Version] = Array(log.versions.prefix(Self.newestVersions)) + older
    let channels: [JSON] = listed.flatMap { version in
      version.tagsWithoutMarks.map { channel($0, at: version.number) }
    }
    return .object([
      ("keyspace", .string(keyspace)), ("versions", .array(listed.map { Self.describe($0) })),
      ("channels", .array(channels)),
    ])
  }

  private func channel(_ tag: String, at version: UInt64) -> JSON {
    let move: JSON? = lastMoves[tag].flatMap { $0.to == version ? Self.describe($0) : nil }
    return .object([("name", .string(tag)), ("version", .number(version)), ("move", move ?? .null)])
  }

  private static func describe(_ version: VersionLog.Version) -> JSON {
    .object([
      ("version", .number(version.number)), ("time", .number(version.created)),
      ("writer", .string(version.writer)), ("message", .string(version.message)),
      ("author", .string(WriterText.short(version.writer))), ("bytes", .number(version.bytes)),
      ("unfinished_push", .bool(version.hasUnfinishedPush)),
    ])
  }

  private static func describe(_ move: VersionLog.Move) -> JSON {
    .object([
      ("from", move.from.map { .number($0) } ?? .null), ("time", .number(move.time)),
      ("writer", .string(move.writer)), ("message", .string(move.message)),
      ("author", .string(WriterText.short(move.writer))), ("rollback", .bool(move.isRollback)),
    ])
  }
}
