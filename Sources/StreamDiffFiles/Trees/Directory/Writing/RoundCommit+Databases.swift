import StreamDiffCore

/// Changes each `DatabaseUnit` as a whole, under SQLite's lock.
///
/// The old logs go before the new database comes, and the new logs come after the old database has gone. So no kill leaves a
/// database beside another one's log.
extension RoundCommit {
  static let incompleteUnit: String =
    "it belongs to a SQLite database of which another file cannot be changed"

  /// Makes or cancels the staged changes of all databases.
  mutating func commitDatabases() throws(FileError) {
    for path in Array(staged.files.keys) + staged.removals.keys where staged.isLeaving(path) {
      guard let unit = staged.database(including: path, isLocking: true), let reason = try commit(unit) else {
        continue
      }
      for member in unit.members where staged.isLeaving(member) { keep(member, reason) }
    }
  }

  /// Makes the staged changes of a unit, and removes the logs that the keyspace lacks.
  /// - Returns: why it has not.
  mutating func commit(_ unit: DatabaseUnit) throws(FileError) -> String? {
    defer { withExtendedLifetime(unit) {} }
    if let reason = reasonToKeep(unit) { return reason }
    let isStranger = unit.exists && result[unit.path] == nil && !staged.isLeaving(unit.path)
    if isStranger || staged.setbacks.contains(where: { unit.members.contains($0.path) }) {
      return Self.incompleteUnit
    }
    do throws(FileError) {
      // The scan of a single file does not see its logs.
      for member in staged.disk.tree.singleFile == nil ? unit.members : [unit.path]
      where staged.isLeaving(member) || unit.files.contains(member) {
        let expected =
          staged.isLeaving(member) ? staged.files[member]?.old ?? staged.removals[member] : result[member]
        try staged.disk.edits?.check(member, holds: expected)
      }
      return try change(unit) ? nil : Self.incompleteUnit
    } catch {
      guard error.concernsOneEntry(unit.path) else { throw error }
      return error.detail
    }
  }

  /// - Returns: `false` if a step has failed, and the later ones were left out.
  private mutating func change(_ unit: DatabaseUnit) throws(FileError) -> Bool {
    let isReplaced = staged.files[unit.path] != nil
    // Without its write-ahead log, a database is merely older. Without its rollback journal it is corrupt, so it must be absent
    // while that changes.
    let needsJournal =
      unit.logs.contains(unit.journal)
      || staged.location(of: unit.journal).map { DatabaseUnit.holdsData($0, in: staged.disk.tree) } == true
    let leaving = unit.members.filter { member in
      if staged.removals[member] != nil { return true }
      if member == unit.path { return isReplaced && needsJournal }
      return unit.logs.contains(member)
        && (result[member] == nil || isReplaced && staged.files[member] != nil)
    }
    let setbacks = staged.setbacks.count
    for member in leaving where staged.setbacks.count == setbacks {
      if staged.removals[member] != nil {
        try remove(member)
        continue
      }
      try staged.disk.remove(member)
      if staged.files[member] == nil { noteDeletion(of: member) }
    }
    var needsSync = !leaving.isEmpty
    for member in needsJournal ? unit.members.reversed() : unit.members {
      guard let file = staged.files[member] else { continue }
      guard staged.setbacks.count == setbacks else { return false }
      // A power cut must not undo an earlier step and keep this one.
      if exchange(&needsSync, with: true) { try staged.disk.sync() }
      try name(file.entry)
      if staged.files[member] != nil { return false }
    }
    return staged.setbacks.count == setbacks
  }
}
