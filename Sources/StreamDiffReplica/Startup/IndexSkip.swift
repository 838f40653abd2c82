package import StreamDiffCore
import StreamDiffStorage

/// Moves the survivor of a lost group to a far later index (`LogIndex.afterGap`). The lost members may have committed entries that
/// it lacks, and it must not give their indexes to other entries.
///
/// As in a repair, a second state grows beside the first, and one record of the log switches to it. A failure or a crash before
/// that changes nothing.
package enum IndexSkip {
  private static let batchBytes = 4 << 20

  /// Call it after `LostGroup.leave`. It does nothing unless the log still ends with the entry that formed the new group.
  /// - Parameter draw: chooses the later index.
  /// - Returns: the index at which the log continues, if it has moved.
  package static func run(
    in directory: DataDirectory, _ configuration: ReplicaConfiguration,
    drawing draw: (_ last: LogIndex) -> LogIndex
  ) throws -> LogIndex? {
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: configuration.fileSystem, preparesSpares: false)
    defer { log.close() }
    guard let opening = try openingOfNewGroup(log) else { return nil }
    // The second state has the newest format.
    try DataDirectory.raiseFormat(of: directory.path, configuration.fileSystem)
    let base = EntryID(draw(log.lastIndex), term: log.lastTerm)
    let next = StateRecord(number: log.state.number + 1, base: base)
    let store = try cloneState(beside: log, to: directory.statePath(next.number), directory, configuration)
    try store.startCompaction()
    try replay(log, into: store, through: log.lastIndex)
    var transaction = try store.transaction()
    var machine = StateMachine()
    _ = try machine.apply(opening, at: log.lastIndex, to: &transaction)
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
    try store.close()
    try log.begin(with: next)
    return base.index
  }

  /// The command that begins an epoch at the entry which formed the new group. That ends the last epoch of the lost group, so a
  /// watcher, a mirror or a backup can tell whether the survivor has all that it has seen.
  ///
  /// A leader's first entry is never a list of members, so only `LostGroup` begins a term with one.
  /// - Returns: `nil` unless the log ends with that entry.
  private static func openingOfNewGroup(_ log: WriteAheadLog) throws(StorageError) -> Command? {
    let last = log.lastIndex
    guard last >= log.firstIndex, let previous = log.term(at: LogIndex(last.rawValue - 1)),
      previous != log.lastTerm, let entry = try log.entries(last..<last + 1, maximumBytes: 0).first,
      let members = Command.members(in: entry.payload)
    else { return nil }
    var random = SplitMix64(seed: members.group.high)
    return Epoch.opening(EpochID(using: &random), term: log.lastTerm, after: previous)
  }

  private static func cloneState(
    beside log: WriteAheadLog, to path: String, _ directory: DataDirectory,
    _ configuration: ReplicaConfiguration
  ) throws(StorageError) -> StateStore {
    try configuration.removeState(path)
    let former = try configuration.openState(
      directory.statePath(log.state.number), ReplicaRecovery.bounds(of: log, directory))
    defer { try? former.close() }
    return try StateCopy(in: path, beginningWith: former)
      .open(at: EntryID(former.appliedIndex, term: former.appliedTerm), isTrusted: true)
  }

  static func replay(_ log: WriteAheadLog, into store: StateStore, through end: LogIndex) throws {
    var machine = StateMachine()
    while store.appliedIndex < end {
      let entries = try log.entries(store.appliedIndex + 1..<end + 1, maximumBytes: batchBytes)
      guard let last = entries.last else {
        throw StorageError(.damaged, "the log lacks the entry after \(store.appliedIndex.rawValue)")
      }
      var transaction = try store.transaction()
      var previous: (command: Command, entry: EntryID)?
      for entry in entries {
        let command = try Command(decoding: entry.payload)
        if let previous, transaction.mustCommit(between: previous.command, and: command) {
          try store.commit(transaction, appliedIndex: previous.entry.index, term: previous.entry.term)
          transaction = try store.transaction()
        }
        _ = try machine.apply(command, at: entry.index, to: &transaction)
        previous = (command, EntryID(entry.index, term: entry.term))
      }
      try store.commit(transaction, appliedIndex: last.index, term: last.term)
    }
  }
}
