import StreamDiffCore

/// What is known about a file of a tree that is no longer live.
package struct OldFile: Sendable {
  /// Whether it has the content that a pull has written.
  package var isShipped: Bool = false
  /// Whether its owner can make it again: a cache, a disposable path, or a link that `deploy` has made.
  package var isReproducible: Bool = false
  /// Whether it has a hard link in a place that stays.
  package var hasOtherName: Bool = false
  /// Whether a switch has carried it on, or it is the unchanged output of `--check`.
  package var isSuperseded: Bool = false
  /// Whether a SQLite journal beside it is a leftover. That journal is useless without its database.
  package var hasLeftoverJournal: Bool = false

  package init() {}

  /// Whether removing it would lose data that no version has.
  package var isLeftover: Bool {
    if isReproducible { return false }
    if hasLeftoverJournal { return true }
    return !isShipped && !hasOtherName && !isSuperseded
  }
}

/// Shortens a list of paths for a report.
package enum TopMostPaths {
  /// A directory stands for its entries if it has more of them.
  private static let entriesPerDirectory: Int = 3

  /// Logs come last, because a report has room for only a few paths.
  package static func of(_ files: [[UInt8]]) -> [[UInt8]] {
    let named = Set(files.map { FileNaming.database(ofJournal: $0) ?? $0 })
    let paths = Dictionary(grouping: named) { BytePath($0).parent }.flatMap { directory, entries in
      !directory.isEmpty && entries.count > entriesPerDirectory ? [directory] : entries
    }
    let sorted = Set(paths).sorted { $0.lexicographicallyPrecedes($1) }
    return sorted.filter { !FileNaming.isLog($0) } + sorted.filter(FileNaming.isLog)
  }
}
