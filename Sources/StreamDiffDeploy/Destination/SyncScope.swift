import StreamDiffCore

/// The data that a deployment has to sync. Every sync also covers all names, links and modes.
enum SyncScope: Equatable, Sendable {
  /// Only these files of a tree.
  case files([[UInt8]])
  /// Everything, including the writes of other programs.
  case fileSystem

  /// Each file costs a flush of the disk's cache, so on an idle disk one `syncfs` is faster than many of them.
  static let mostFiles: Int = 4

  /// Chooses the files of a new tree that neither an earlier switch nor this round's pull has synced: copies from a kept tree,
  /// the work of a killed round, and what other programs have written.
  /// - Parameters:
  ///   - deployed: the entries of the current tree. An entry out of key order in either list may count as new.
  ///   - added: further files, which `entries` may lack.
  init(_ entries: [SealedEntry], deployed: [SealedEntry], added: [[UInt8]], synced: Set<[UInt8]>) {
    var files = Set(added)
    var rest = deployed[...]
    for entry in entries where !entry.isDirectory {
      while let old = rest.first, KeyOrder.precedes(old.path, entry.path) { rest.removeFirst() }
      if rest.first?.isSameFile(as: entry) != true { files.insert(entry.path) }
    }
    self.init(files.subtracting(synced))
  }

  init(_ files: Set<[UInt8]>) {
    // A directory stands for files that could not be listed.
    if files.count > Self.mostFiles || files.contains(where: { DirectoryKey.isDirectory($0) }) {
      self = .fileSystem
    } else {
      self = .files(files.sorted { KeyOrder.precedes($0, $1) })
    }
  }
}
