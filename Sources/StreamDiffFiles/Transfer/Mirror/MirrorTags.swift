import StreamDiffCore
import Synchronization

/// Names the tags of a source without `stable`, which a mirror of its newest version does not copy.
final class MirrorTags: Sendable {
  private let keyspace: KeyspaceName
  private let warn: @Sendable (String) -> Void
  /// The tags that the source had at the last check.
  private let known = Mutex<Set<String>>([])

  init(of keyspace: KeyspaceName, warn: @escaping @Sendable (String) -> Void) {
    (self.keyspace, self.warn) = (keyspace, warn)
  }

  /// Warns if the source has a new tag.
  func check(_ log: VersionLog?) {
    let list = log.flatMap { TagList($0) }
    let tags = Set(list?.tags ?? [])
    guard !tags.isSubset(of: known.withLock { exchange(&$0, with: tags) }), let list else { return }
    warn(
      "the mirror copies only the newest version of keyspace \(keyspace), and does not carry the source's tags "
        + "\(list): give the NAME \(keyspace) in place of --keyspace to copy them too")
  }
}
