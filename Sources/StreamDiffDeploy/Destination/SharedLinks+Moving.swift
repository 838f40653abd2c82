import Glibc
import StreamDiffCore

extension SharedLinks {
  /// Moves the live tree's data at each shared path to `DEST/shared`, and leaves a link, in one exchange. So the application
  /// finds its data at every moment.
  ///
  /// It leaves to `check` what it cannot move safely: a database in use, a path that has data in both places, and another
  /// volume.
  func moveData(warn: (String) -> Void) throws(FileError) {
    guard let base = deployment.base else { return }
    let (root, tree) = (deployment.root, try deployment.open(base))
    for entry in shared {
      guard let status = try? tree.status(of: entry.path),
        [S_IFREG, S_IFDIR].contains(status.st_mode & S_IFMT),
        status.isDirectory
          ? (try? tree.names(in: entry.path))?.isEmpty != true : !Self.isDatabaseInUse(entry.path, in: tree)
      else { continue }
      let place: [UInt8] = Deployment.shared.utf8 + entry.path
      // A pull that was killed may have left the link.
      let isStale = (try? FileReader(root).target(of: place)) == entry.target
      guard isStale || !Self.hasData(at: entry, in: deployment.path) else { continue }
      let (source, name) = try tree.parent(of: entry.path)
      let target = try root.parent(of: place).directory
      func remove(_ name: ArraySlice<UInt8>, from directory: OpenFile) {
        _ = withCString(name) {
          unlinkat(directory.descriptor, $0, 0) == 0 || unlinkat(directory.descriptor, $0, AT_REMOVEDIR) == 0
        }
      }
      // A database that has crashed needs its journals in both places until the exchange.
      let journals = status.isDirectory ? [] : FilesInUse.journals.map { name + $0.utf8 }
      for each in [name] + journals { remove(each, from: target) }
      let hasJournals = journals.allSatisfy { journal in
        withCString(journal) {
          linkat(source.descriptor, $0, target.descriptor, $0, 0) == 0 || errno == ENOENT
        }
      }
      let hasLink =
        withCString(entry.target) { text in withCString(name) { symlinkat(text, target.descriptor, $0) } }
        == 0
      guard hasJournals, hasLink, source.exchange(name, with: name, in: target) else {
        for each in (hasLink ? [name] : []) + journals { remove(each, from: target) }
        continue
      }
      tree.forget()
      for journal in journals + (journals.isEmpty ? [] : [name + "-shm".utf8]) {
        remove(journal, from: source)
      }
      try remember()
      try deployment.syncNames()
      warn("moved \(printable(entry.path)) to \(root.display(place)), because it is now shared")
    }
  }

  /// SQLite finds a journal by the path under which it has opened the database, so two processes would then keep two.
  private static func isDatabaseInUse(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    let locks = FileLock.all()
    guard FilesInUse.isDatabase(path, in: tree, locks: locks) else { return false }
    if let status = try? tree.status(of: path), locks[status.st_ino] != nil { return true }
    return FilesInUse.isLocked(path, in: tree) || (try? tree.file(path))?.isOpenForWriting == true
  }
}
