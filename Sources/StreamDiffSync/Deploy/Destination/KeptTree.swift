import Glibc
import StreamDiffCore

/// A tree on disk from which the next one can be linked, and how it differs from the current one.
struct KeptTree: Sendable {
  let path: String
  /// The keyspace's files and links. Those that a program has added are left out.
  let files: Set<[UInt8]>
  /// Those of `files` that are not the current tree's inodes.
  let changed: Set<[UInt8]>
  /// What only the current tree has, except bytecode, which Python adds by itself.
  let deleted: Set<[UInt8]>
  let currentFiles: Int

  /// Blocks.
  /// - Returns: `nil` if the tree is gone.
  init?(_ inspection: TreeInspection, beside current: String, _ local: LocalPaths) {
    guard let tree = try? RootedDirectory(opening: TreeLocation(directory: inspection.path)) else {
      return nil
    }
    let own = tree.inodes(without: local)
    let live =
      (try? RootedDirectory(opening: TreeLocation(directory: current)))?.inodes(without: local) ?? [:]
    path = inspection.path
    let files = inspection.files.filter { own[$0] != nil }
    self.files = files
    changed = files.filter { own[$0] != live[$0] }
    deleted = Set(live.keys.filter { !files.contains($0) && !PythonCache.contains($0) })
    currentFiles = live.keys.count { files.contains($0) || !PythonCache.contains($0) }
  }
}

extension RootedDirectory {
  /// Also leaves out the SQLite files that hold no data.
  fileprivate func inodes(without local: LocalPaths) -> [[UInt8]: FileStamp.Identity] {
    let logs = WriteAheadFiles(in: self, local)
    var inodes: [[UInt8]: FileStamp.Identity] = [:]
    forEachFile(skipping: local.contains) { path, status in
      if !logs.holdsNoData(path) { inodes[path] = FileStamp(status).identity }
    }
    return inodes
  }
}
