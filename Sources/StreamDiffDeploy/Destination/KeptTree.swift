import Glibc

/// How the files and links of a kept tree differ from those of the current one.
struct TreeDifference: Sendable {
  let files: Int
  /// Those that are not the current tree's inodes.
  let changed: Set<[UInt8]>
  /// What only the current version has.
  let deleted: Set<[UInt8]>

  /// Lists the current tree, without a system call for each file. Blocks.
  /// - Parameter directories: those of the kept tree.
  init(
    of own: [(path: [UInt8], inode: UInt64)], directories: Set<[UInt8]>, inDeploymentAt deployment: String,
    _ local: LocalPaths
  ) {
    let current = Deployment.basePath(in: deployment)
    let shipped = Deployment.baseTree(at: deployment).map { ShippedFiles(of: $0, at: deployment, local) }
    var live = [[UInt8]: UInt64](minimumCapacity: own.count)
    if let tree = try? RootedDirectory(opening: TreeLocation(directory: current)) {
      let logs = WriteAheadFiles(in: tree, local)
      var waiting: [[UInt8]] = [[]]
      while let directory = waiting.popLast() {
        for (path, inode) in (try? tree.entries(in: directory)) ?? [] where !local.contains(path) {
          if DirectoryKey.isDirectory(path) {
            if directories.contains(path) || shipped?.lacks(path) != true { waiting.append(path) }
          } else if !logs.holdsNoData(path) {
            live[path] = inode
          }
        }
      }
    }
    files = own.count
    changed = Set(own.filter { live.removeValue(forKey: $0.path) != $0.inode }.map(\.path))
    deleted = Set(live.keys.filter { !PythonCache.contains($0) && shipped?.lacks($0) != true })
  }
}

/// A tree on disk from which the next one can be linked.
struct KeptTree: Sendable {
  let path: String
  /// The keyspace's files and links. Those that a program has added are left out, as are the SQLite files that hold no data.
  let files: Set<[UInt8]>
  let difference: TreeDifference

  /// Blocks.
  /// - Returns: `nil` if the tree is gone.
  init?(_ inspection: TreeInspection, inDeploymentAt deployment: String, _ local: LocalPaths) {
    guard let tree = try? RootedDirectory(opening: TreeLocation(directory: inspection.path)) else {
      return nil
    }
    let (shipped, logs) = (inspection.files, WriteAheadFiles(in: tree, local))
    var own: [(path: [UInt8], inode: UInt64)] = []
    tree.forEachFile(skipping: local.contains, where: shipped.contains) { path, status in
      if shipped.contains(path), !logs.holdsNoData(path) { own.append((path, UInt64(status.st_ino))) }
    }
    path = inspection.path
    files = Set(own.map(\.path))
    difference = TreeDifference(
      of: own, directories: Set(inspection.intact.filter(\.isDirectory).map(\.path)),
      inDeploymentAt: deployment, local)
  }
}
