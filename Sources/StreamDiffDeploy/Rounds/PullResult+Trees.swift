import StreamDiffCore

extension PullResult {
  /// The root in the summary also covers directories that stay only because they hold something excluded.
  var deployedRoot: Digest { servedRoot ?? summary.root }

  /// Adds the changes of an earlier pull into the same tree.
  func continuing(_ earlier: PullResult) -> PullResult {
    var result = self
    result.summary.entriesChanged += earlier.summary.entriesChanged
    result.deleted += earlier.deleted
    result.patches += earlier.patches
    return result
  }

  mutating func forgetChanges() {
    changes = []
    refusal = nil
    deleted = 0
    renamed = 0
    summary.mode = .equal
    summary.entriesChanged = 0
  }
}
