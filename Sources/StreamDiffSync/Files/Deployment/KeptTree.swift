import Glibc
import StreamDiffCore

/// A tree on disk from which the next one can be linked, and how it differs from the current one.
struct KeptTree: Sendable {
  let path: String
  /// The keyspace's files and links. Those that a program has added are left out.
  let files: Set<[UInt8]>
  /// Those of `files` that are not the current tree's inodes.
  let changed: Set<[UInt8]>
  /// What only the current tree has.
  let deleted: Set<[UInt8]>
  let currentFiles: Int

  /// Blocks.
  /// - Parameter seal: without one, the caller has to verify the content.
  /// - Returns: `nil` if the tree is gone, or its seal shows an edit.
  init?(at path: String, _ seal: TreeSeal?, beside current: String, _ local: LocalPaths) {
    guard let tree = try? RootedDirectory(opening: TreeLocation(directory: path)),
      let live = try? RootedDirectory(opening: TreeLocation(directory: current)).inodes(
        skipping: local.contains),
      let own = seal == nil ? tree.inodes(skipping: local.contains) : seal?.intactFiles(in: tree)
    else { return nil }
    self.path = path
    files = Set(own.keys.filter { !local.contains($0) })
    changed = files.filter { own[$0] != live[$0] }
    deleted = Set(live.keys).subtracting(files)
    currentFiles = live.count
  }
}

extension RootedDirectory {
  func inodes(skipping isSkipped: ([UInt8]) -> Bool) -> [[UInt8]: FileStamp.Identity] {
    var inodes: [[UInt8]: FileStamp.Identity] = [:]
    forEachFile(skipping: isSkipped) { inodes[$0] = FileStamp($1).identity }
    return inodes
  }
}
