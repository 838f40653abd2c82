/// The operations of one log entry that took effect. It shares the entry's bytes.
package struct AppliedChange: Sendable {
  let index: LogIndex
  let keyspace: KeyspaceName
  let operations: EncodedOperations
  /// Leading operations that an earlier entry had already decided.
  private let duplicates: Int
  /// Offsets of the operations whose conditions failed.
  private let conflicts: Set<Int>

  /// - Returns: `nil` if the command changed no entry.
  package init?(_ command: Command, _ outcome: StateMachine.Outcome, at index: LogIndex) {
    guard let batch = command.batch else { return nil }
    let failed: [Ordinal]
    switch outcome {
    case .applied(_, let conflicts):
      duplicates = 0
      failed = conflicts
    case .advanced(let advance):
      duplicates = advance.skipped
      failed = advance.conflicts
    case .none, .opened, .expired, .published, .refused: return nil
    }
    guard duplicates + failed.count < batch.operations.count else { return nil }
    self.index = index
    // Watchers of values see nothing when a deadline changes alone.
    let isDeadlineAlone = if case .operations = command { batch.repeatsValue } else { false }
    keyspace = isDeadlineAlone ? batch.keyspace.deadlines : batch.keyspace
    operations = batch.operations
    conflicts = Set(failed.lazy.map { Int($0 - batch.firstOrdinal) })
  }

  /// The memory that a buffer needs to keep this change.
  var bytes: Int { operations.bytes.capacity + 16 * conflicts.count + 128 }

  func tookEffect(_ offset: Int) -> Bool { offset >= duplicates && !conflicts.contains(offset) }
}

/// A watcher's position among applied changes.
package struct WatchCursor: Sendable {
  /// The last entry that was reported completely.
  package private(set) var index: LogIndex
  /// Operations of the next change that were already read.
  private var offset = 0

  package init(after index: LogIndex) { self.index = index }

  /// Advances until the events reach `maximumBytes`.
  /// - Parameters:
  ///   - changes: all changes of the keyspace after `index` and up to `last`.
  ///   - last: the index to report once all of them are read.
  package mutating func read(
    _ changes: [AppliedChange], through last: LogIndex, matching filter: WatchFilter, maximumBytes: Int
  ) -> WatchUpdate {
    var events: [WatchEvent] = []
    var size = 0
    for change in changes {
      let bytes = change.operations.bytes
      for (position, operation) in change.operations.enumerated() where position >= offset {
        guard bytes[operation.key].starts(with: filter.prefix), change.tookEffect(position) else { continue }
        guard size < maximumBytes else {
          offset = position
          return WatchUpdate(index: index, events: events, hasMore: events.last?.index == change.index)
        }
        var event = WatchEvent(key: Array(bytes[operation.key]), value: nil, index: change.index)
        if operation.kind == .put { event.value = filter.keysOnly ? [] : Array(bytes[operation.value]) }
        size += event.bytes
        events.append(event)
      }
      index = change.index
      offset = 0
    }
    index = max(index, last)
    return WatchUpdate(index: index, events: events)
  }
}
