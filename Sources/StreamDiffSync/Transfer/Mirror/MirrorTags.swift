import StreamDiffCore
import Synchronization

/// Names the tags of a mirror's source, which the mirror does not copy.
final class MirrorTags: Sendable {
  private static let period = Duration.seconds(5)

  private let versions: KeyspaceVersions
  private let warn: @Sendable (String) -> Void
  /// The tags that the source had at the last check.
  private let known = Mutex<Set<String>>([])

  init(of versions: KeyspaceVersions, warn: @escaping @Sendable (String) -> Void) {
    (self.versions, self.warn) = (versions, warn)
  }

  /// Warns if the source has a new tag. The mirror itself reports a source that does not answer.
  func check() async {
    guard let log = try? await versions.log() else { return }
    let list = TagList(log)
    let tags = Set(list?.tags ?? [])
    guard !tags.isSubset(of: known.withLock { exchange(&$0, with: tags) }), let list else { return }
    warn(
      "the mirror copies only the newest version of keyspace \(versions.keyspace), and does not carry the source's tags "
        + "\(list): follow one with `--atomic --at CHANNEL`, set tags on the target with `version tag`, or copy the "
        + "keyspace with `snapshot export` and `snapshot restore --versions`")
  }

  /// Checks at intervals until the task is cancelled.
  func watch(_ relay: MirrorRelay) async {
    repeat {
      if relay.isSourceVersioned { await check() }
    } while (try? await Task.sleep(for: Self.period)) != nil
  }
}
