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
  /// Whether a seal shows that no file has been written to. Otherwise only the content can tell.
  let isUntouched: Bool

  /// Blocks.
  /// - Returns: `nil` if the tree is gone, or its seal shows an edit.
  init?(at path: String, _ seal: TreeSeal?, beside current: String, _ local: LocalPaths) {
    guard let tree = try? RootedDirectory(opening: TreeLocation(directory: path)),
      let (own, touches) = seal == nil
        ? (tree.inodes(skipping: local.contains), 1) : seal?.listedFiles(in: tree)
    else { return nil }
    let live =
      (try? RootedDirectory(opening: TreeLocation(directory: current)))?.inodes(skipping: local.contains)
      ?? [:]
    self.path = path
    files = Set(own.keys.filter { !local.contains($0) })
    changed = files.filter { own[$0] != live[$0] }
    deleted = Set(live.keys).subtracting(files)
    (currentFiles, isUntouched) = (live.count, touches == 0)
  }

  /// Reads the tree, for example after a command has touched a file to make a server reload.
  /// - Returns: the root of `files`, if it is the one in the tree's name.
  func root(matching name: TreeName, isArchive: Bool, _ local: LocalPaths) async -> Digest? {
    guard
      let scan = try? await DirectoryScan.run(
        TreeLocation(directory: path),
        ScanOptions(exclusions: Exclusions(local.patterns), isArchive: isArchive), meter: ScanMeter())
    else { return nil }
    let all = scan.content.entries
    return await FileThreads.run {
      let own = all.filter { $0.kind == .directory || files.contains($0.path) }
      // A directory that holds only the application's files may or may not be part of the version.
      let added = all.filter { $0.kind != .directory && !files.contains($0.path) }.map(\.path)
      let doubtful = Set((added + local.shared.map(\.path)).flatMap(DirectoryKey.parents)).subtracting(
        files.flatMap(DirectoryKey.parents))
      return [own.filter { !doubtful.contains($0.path) }, own].map { DirectoryContent($0).tree.root }.first(
        where: name.matches)
    }
  }
}

extension RootedDirectory {
  func inodes(skipping isSkipped: ([UInt8]) -> Bool) -> [[UInt8]: FileStamp.Identity] {
    var inodes: [[UInt8]: FileStamp.Identity] = [:]
    forEachFile(skipping: isSkipped) { inodes[$0] = FileStamp($1).identity }
    return inodes
  }
}
