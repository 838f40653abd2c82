import StreamDiffCore
import StreamDiffSync

/// Decides what a backup holds of the keyspaces that its server cannot read.
struct DamagedKeyspaces: Sendable {
  /// Each attempt uploads what precedes the damage, so a continuous backup pauses between them.
  private static let retryPause: Duration = .seconds(60)

  struct Attempt: Sendable {
    let failure: ClientFailure
    /// Whether the newest version could be read.
    let isOnlyInHistory: Bool
    let time: ContinuousClock.Instant = .now
  }

  private var failures: [KeyspaceName: Attempt] = [:]

  /// The keyspace's last attempt, if it has failed too recently for another one.
  func recentAttempt(at name: KeyspaceName) -> Attempt? {
    failures[name].flatMap { .now < $0.time + Self.retryPause ? $0 : nil }
  }

  /// - Returns: whether the keyspace has not failed before.
  mutating func note(_ attempt: Attempt, at name: KeyspaceName) -> Bool {
    failures.updateValue(attempt, forKey: name) == nil
  }

  mutating func forget(_ name: KeyspaceName) { failures[name] = nil }

  /// Keeps a keyspace and its deadlines as the latest version has them, or records that it is missing.
  static func keep(_ name: KeyspaceName, from previous: RepositoryManifest?, noting gaps: inout BackupGaps)
    -> [RepositoryManifest.Keyspace]
  {
    guard let previous, let old = previous[name] else {
      gaps.add(.keyspace, of: name)
      return []
    }
    let earlier = previous.gaps[name]
    for loss in earlier { gaps.add(loss, of: name) }
    if !earlier.contains(where: { if case .changes = $0 { true } else { false } }) {
      gaps.add(.changes(since: previous.version), of: name)
    }
    return [old, previous[name.deadlines]].compactMap(\.self)
  }

  /// Whether the latest version has a keyspace with all the tagged versions that it had then.
  static func isWhole(_ name: KeyspaceName, in previous: RepositoryManifest?) -> Bool {
    guard let previous, previous[name] != nil else { return false }
    return !previous.gaps[name].contains { if case .versions = $0 { true } else { false } }
  }
}
