import StreamDiffCore

extension PushedRound {
  func isCurrent(_ source: LocalSource) -> Bool { source.unread.isEmpty && source.tree.root == sourceRoot }

  static func warning(ofComparison result: PushResult, of source: String, in keyspace: KeyspaceName)
    -> String?
  {
    guard result.summary.entriesChanged + result.deleted > 0 else { return nil }
    return "keyspace \(keyspace) was changed elsewhere and differs from \(source): "
      + "the next change of SOURCE, or a new push, overwrites that"
  }

  /// Tells of a version that others have published between this round and the next.
  func warning(ofNext result: PushResult) -> String? {
    guard let version, let next = result.version, next.isNew, next.number > version + 1 else { return nil }
    return "v\(next.number) replaces v\(next.number - 1), which another push or a revert has published"
  }
}
