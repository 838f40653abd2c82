import StreamDiffCore
import Synchronization

/// Names each SQLite database that a push cannot copy whole, once. A release has its review instead.
final class DatabaseCheck: Sendable {
  private let reported: Mutex<Set<[UInt8]>> = Mutex([])

  /// Blocks.
  /// - Parameters:
  ///   - found: what a walk has found. After its first, a follower's walk finds only what has changed.
  ///   - follows: a database in WAL mode then counts even without commits in its log, because those start no round.
  /// - Returns: the warning about the databases that have had none.
  func examine(_ found: [FoundEntry], in location: TreeLocation, follows: Bool) -> String? {
    var candidates: Set<[UInt8]> = []
    for entry in found where entry.kind == .file {
      if DatabaseFile.mayHaveSize(entry.bytes) { candidates.insert(entry.path) }
      if follows, let database = FileNaming.database(ofJournal: entry.path) { candidates.insert(database) }
    }
    reported.withLock { candidates.subtract($0) }
    let inUse = candidates.sorted { KeyOrder.precedes($0, $1) }.filter { name in
      let path = location.file == nil ? "\(location.path)/\(PathText.string(name))" : location.shownPath
      guard let file = DatabaseFile(at: path) else { return false }
      return follows && file.usesLog || file.hasHotJournal
        || file.withPendingLog(named: name, isLogExcluded: false) != nil
    }
    guard !inUse.isEmpty else { return nil }
    reported.withLock { $0.formUnion(inUse) }
    let names = ReleaseFinding.list(
      inUse.prefix(ReleaseFinding.maximumPaths).map { printable($0) }, of: inUse.count)
    return
      "warning: SQLite keeps changes to \(names) in a -wal or -journal file, so the copy may lack commits or be "
      + "corrupt: push a copy from `VACUUM INTO` instead"
  }
}
