import StreamDiffCore

/// What is known about a file of a tree that is no longer live.
package struct OldFile: Sendable {
  /// Whether it has the content that a pull has written.
  package var isShipped: Bool = false
  /// Whether its owner can make it again: a disposable path, bytecode, or a link to shared data.
  package var isReproducible: Bool = false
  /// Whether it has a hard link in a place that stays.
  package var hasOtherName: Bool = false
  /// Whether a SQLite journal beside it is a leftover. That journal is useless without its database.
  package var hasLeftoverJournal: Bool = false

  package init() {}

  /// Whether removing it would lose data that no version has.
  package var isLeftover: Bool {
    if isReproducible { return false }
    if hasLeftoverJournal { return true }
    return !isShipped && !hasOtherName
  }
}

/// Reduces leftover files to the paths that an operator would give to `--shared`.
package struct TopMostPaths: Sendable {
  /// A directory of the version stands for its entries if it has more of them.
  private static let entriesPerDirectory: Int = 3
  private static let slash: UInt8 = UInt8(ascii: "/")

  /// The entries in each directory of the version.
  private var entries: [[UInt8]: Set<[UInt8]>] = [:]

  package init() {}

  /// - Parameter directories: those of the version, each with a final "/".
  package mutating func add(_ path: [UInt8], beside directories: Set<[UInt8]>) {
    var parent: [UInt8] = []
    var top = FileNaming.database(ofJournal: path) ?? path
    for end in path.indices where path[end] == Self.slash {
      let directory = Array(path[...end])
      guard directories.contains(directory) else {
        top = directory
        break
      }
      parent = directory
    }
    entries[parent, default: []].insert(top)
  }

  /// Logs come last, because a warning has room for only a few paths.
  package var paths: [[UInt8]] {
    var paths: Set<[UInt8]> = []
    for (directory, names) in entries {
      let standsForAll = !directory.isEmpty && names.count > Self.entriesPerDirectory
      paths.formUnion(standsForAll ? [directory] : names)
    }
    let sorted = paths.sorted { $0.lexicographicallyPrecedes($1) }
    return sorted.filter { !FileNaming.isLog($0) } + sorted.filter(FileNaming.isLog)
  }
}
