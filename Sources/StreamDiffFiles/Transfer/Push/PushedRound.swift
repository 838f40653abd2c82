import StreamDiffCore

/// What the last round of a continuous push has left in the keyspace, if that round was complete.
///
/// Only a change of the source starts another write, so that a timer does not undo what an operator has reverted.
struct PushedRound: Sendable {
  let sourceRoot: Digest
  /// `nil` unless the keyspace numbers its own versions. The keyspaces of a repository share their numbers.
  let version: UInt64?
  /// Whether a later round has found the same source, and has therefore only compared.
  var isRepeated = false

  func isCurrent(_ source: LocalSource) -> Bool { source.unread.isEmpty && source.scannedRoot == sourceRoot }

  static func warning(ofComparison result: PushResult, of source: String, in keyspace: KeyspaceName)
    -> String?
  {
    guard result.summary.entriesChanged + result.deleted > 0 else { return nil }
    return "keyspace \(keyspace) was changed elsewhere and differs from \(source): "
      + "the next change of \(source), or a new push, overwrites that"
  }

  /// Tells of a version that others have published between this round and the next.
  func warning(ofNext result: PushResult) -> String? {
    guard let version, let next = result.version, next.isNew, next.number > version + 1 else { return nil }
    return "v\(next.number) replaces v\(next.number - 1), which another push or a revert has published"
  }
}
