import Glibc

/// An empty file that exists from a pull's first visible change until its last sync. Calls block.
///
/// After a kill the destination may equal the keyspace only in the page cache, and the mark tells the next pull to sync it.
/// The mark itself needs no sync, because a scan after a power loss sees what the disk has. It has the name of a partial
/// file, which every release leaves out of its scans.
package struct UnsyncedMark: Sendable {
  private let directory: OpenFile
  private let path: [UInt8]

  /// - Parameters:
  ///   - folder: a path below `directory` that ends in "/".
  ///   - base: the first number in the destination's temporary names.
  package init(in directory: OpenFile, folder: String = "", base: UInt64 = 0) {
    self.directory = directory
    path = Array(folder.utf8) + TemporaryName.make(base &+ 4)
  }

  init(of tree: RootedDirectory) { self.init(in: tree.root, base: tree.singleFile?.temporaryBase ?? 0) }

  /// Ignores a failure, because a pull must still be able to delete files or go back on a full disk.
  package func set() { _ = directory.openEntry(path[...], O_WRONLY | O_CREAT | O_EXCL) }

  package func remove() { directory.removeEntry(path) }

  /// If an earlier pull has left the mark, calls `sync` and then removes the mark.
  package func recover(by sync: () throws(FileError) -> Void) throws(FileError) {
    guard directory.status(ofEntry: path[...]) != nil else { return }
    try sync()
    remove()
  }
}
