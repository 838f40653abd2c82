import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import Synchronization

/// The tags of watched keyspaces. All watchers of a keyspace share one read after each change of its versions.
final class WatchedTags: Sendable {
  /// A class, because each watcher compares it with its last one at each wake-up.
  final class Target: Equatable, Sendable {
    let named: TagTarget
    let rollout: BatchRollout?

    init(named: TagTarget, rollout: BatchRollout? = nil) {
      self.named = named
      self.rollout = rollout
    }

    static func == (a: Target, b: Target) -> Bool { a === b || (a.named, a.rollout) == (b.named, b.rollout) }
  }

  private struct Reading {
    /// The read shows at least this log entry.
    let index: LogIndex
    let targets: Task<[VersionTag: Target], any Error>
  }

  private let readings = Mutex<[KeyspaceName: Reading]>([:])

  func target(of tag: VersionTag, in keyspace: KeyspaceName, on replica: Replica, pool: ReadPool) async throws
    -> Target
  {
    let store: StateStore = replica.store
    guard store.isVersioned(keyspace) else { return Target(named: .missing) }
    let changed: LogIndex = replica.watches.feed.withBuffer { $0.lastVersionChange(of: keyspace) }
    let reading: Reading = readings.withLock { readings in
      if let known = readings[keyspace], known.index >= changed { return known }
      readings = readings.filter { store.isVersioned($0.key) }
      let targets = Task { try await pool.run { try Self.targets(in: keyspace, store) } }
      let reading = Reading(index: changed, targets: targets)
      readings[keyspace] = reading
      return reading
    }
    do { return try await reading.targets.value[tag] ?? Target(named: .missing) } catch {
      readings.withLock { $0[keyspace] = nil }
      throw error
    }
  }

  private static func targets(in keyspace: KeyspaceName, _ store: StateStore) throws -> [VersionTag:
    Target]
  {
    guard let stored = try store.storedVersions(of: keyspace) else { return [:] }
    var targets: [VersionTag: Target] = [:]
    for version in try stored.records() {
      for tag in version.tags {
        targets[tag] = Target(named: .version(version.number.rawValue, root: version.root))
      }
    }
    for rollout in try stored.entries.rollouts(in: stored.history, at: store.appliedIndex)
    where rollout.holdsMachines {
      targets[rollout.channel] = targets[rollout.channel].map {
        Target(named: $0.named, rollout: rollout.withoutTexts)
      }
    }
    return targets
  }
}
