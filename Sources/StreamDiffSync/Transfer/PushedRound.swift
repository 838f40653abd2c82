import StreamDiffCore

/// What the last round of a continuous push has left in the keyspace, if that round was complete.
///
/// Only a change of the source starts another write, so that a timer does not undo what an operator has reverted.
struct PushedRound: Sendable {
  let sourceRoot: Digest
  /// `nil` unless the keyspace numbers its own versions. The keyspaces of a repository share their numbers.
  let version: UInt64?

  func isCurrent(_ source: LocalSource) -> Bool { source.unread.isEmpty && source.tree.root == sourceRoot }

  /// Tells of the changes that others have made since this round.
  func warning(after next: PushResult, of source: String, in keyspace: KeyspaceName) -> String? {
    if next.hasOnlyCompared {
      guard next.summary.entriesChanged + next.deleted > 0 else { return nil }
      return "keyspace \(keyspace) was changed elsewhere and differs from \(source): "
        + "the next change of \(source), or a new push, overwrites that"
    }
    guard let version, let published = next.version, published.isNew, published.number > version + 1 else {
      return nil
    }
    return
      "v\(published.number) replaces v\(published.number - 1), which another push or a revert has published"
  }
}
