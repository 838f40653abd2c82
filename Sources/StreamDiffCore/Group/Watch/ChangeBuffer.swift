import DequeModule

/// The latest applied changes of the watched keyspaces. All watchers share it, and it never waits for one of them.
package struct ChangeBuffer: Sendable {
  package enum Reading: Sendable {
    /// All changes after the requested index, up to `through`.
    case changes([AppliedChange], through: LogIndex)
    /// Some of the requested changes were evicted.
    case behind
    case dropped
  }

  private struct Queue: Sendable {
    /// The queue has every change after this entry.
    var start: LogIndex
    var changes: Deque<AppliedChange> = []
    var bytes = 0
    var watchers = 0
    /// The entry that last dropped the keyspace. Watchers from before an earlier drop count as behind.
    var drop: LogIndex?
    /// The keyspace's versions and tags have not changed after this entry.
    var versionsChanged: LogIndex

    /// - Returns: the bytes freed.
    mutating func evictFirst() -> Int {
      let change = changes.removeFirst()
      start = max(start, change.index)
      bytes -= change.bytes
      return change.bytes
    }
  }

  /// Limits one reading, and with it the time for which a watcher holds the caller's lock.
  private static let readingBytes = 256 << 10

  private let capacity: Int
  private var queues: [KeyspaceName: Queue] = [:]
  package private(set) var bytes = 0
  /// The last applied entry. Raise it after appending the changes up to that entry.
  package var applied: LogIndex

  package init(applied: LogIndex, capacity: Int) {
    self.applied = applied
    self.capacity = capacity
  }

  package var isWatched: Bool { !queues.isEmpty }

  package func watchers(of keyspace: KeyspaceName) -> Int { queues[keyspace]?.watchers ?? 0 }

  package mutating func addWatcher(of keyspace: KeyspaceName) {
    let empty = Queue(start: applied, versionsChanged: applied)
    queues[keyspace, default: empty].watchers += 1
  }

  package mutating func removeWatcher(of keyspace: KeyspaceName) {
    queues[keyspace]?.watchers -= 1
    guard let queue = queues[keyspace], queue.watchers == 0 else { return }
    bytes -= queue.bytes
    queues[keyspace] = nil
  }

  /// Evicts from the longest queue, so that a bulk load does not push the watchers of other keyspaces behind.
  package mutating func append(_ change: AppliedChange) {
    guard let own = queues.index(forKey: change.keyspace) else { return }
    queues.values[own].changes.append(change)
    queues.values[own].bytes += change.bytes
    bytes += change.bytes
    while bytes > capacity {
      let longest = queues.indices.max { queues.values[$0].bytes < queues.values[$1].bytes } ?? own
      // Several at once, because finding the queue takes a step for each keyspace.
      while bytes > capacity - capacity / 256, !queues.values[longest].changes.isEmpty {
        bytes -= queues.values[longest].evictFirst()
      }
    }
  }

  /// Notes that a version was published. Its changes are not in the buffer, so all watchers from before it are behind.
  /// - Returns: an entry since which the keyspace had not changed; `nil` if it is not watched.
  package mutating func publish(_ keyspace: KeyspaceName, at index: LogIndex) -> LogIndex? {
    guard let own = queues.index(forKey: keyspace) else { return nil }
    while !queues.values[own].changes.isEmpty { bytes -= queues.values[own].evictFirst() }
    defer { queues.values[own].start = index }
    return max(queues.values[own].start, queues.values[own].drop ?? .zero)
  }

  package mutating func drop(_ keyspace: KeyspaceName, at index: LogIndex) {
    guard let own = queues.index(forKey: keyspace) else { return }
    if let earlier = queues.values[own].drop {
      queues.values[own].start = max(queues.values[own].start, earlier)
    }
    queues.values[own].drop = index
    queues.values[own].versionsChanged = index
  }

  package mutating func changeVersions(of keyspace: KeyspaceName, at index: LogIndex) {
    queues[keyspace]?.versionsChanged = index
  }

  /// An entry after which the versions and tags of a keyspace have not changed.
  package func lastVersionChange(of keyspace: KeyspaceName) -> LogIndex {
    queues[keyspace]?.versionsChanged ?? applied
  }

  /// The changes before a drop are read first, and those of a new keyspace with the same name are not.
  package func read(_ keyspace: KeyspaceName, after index: LogIndex) -> Reading {
    guard let queue = queues[keyspace], index >= queue.start else { return .behind }
    var last = applied
    if let drop = queue.drop, drop > index {
      guard drop > index + 1 else { return .dropped }
      last = LogIndex(drop.rawValue - 1)
    }
    var changes: [AppliedChange] = []
    var size = 0
    for change in queue.changes[queue.changes.partitioningIndex(where: { $0.index > index })...] {
      guard change.index <= last else { break }
      changes.append(change)
      size += change.bytes
      if size >= Self.readingBytes { return .changes(changes, through: change.index) }
    }
    return .changes(changes, through: last)
  }
}
