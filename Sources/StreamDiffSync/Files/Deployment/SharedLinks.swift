import Glibc
import StreamDiffCore

/// Keeps the links from a tree to `DEST/shared`. It never moves or changes data, which a program may be using. Calls block.
struct SharedLinks {
  let deployment: Deployment
  let shared: [LocalPaths.Shared]

  /// Refuses a tree that has data of its own in the place of a link.
  func check(_ tree: String) throws(FileError) {
    guard !shared.isEmpty else { return }
    let directory = try RootedDirectory(opening: TreeLocation(directory: tree))
    for entry in shared {
      guard let status = try? directory.status(of: entry.path), !isLinked(entry, in: directory),
        status.st_mode & S_IFMT != S_IFDIR || (try? directory.names(in: entry.path))?.isEmpty != true
      else { continue }
      let place: [UInt8] = Array(Deployment.shared.utf8) + entry.path
      try deployment.root.makeDirectories(Self.directories(above: entry), mode: 0o755)
      throw FileError(
        .refused, path: directory.display(entry.path),
        "is not a link to \(deployment.root.display(place)), and a pull moves no data that may be in use: "
          + "stop the application, move it there with any journal or WAL, and pull again")
    }
  }

  /// Adds the missing links to a tree that has passed `check`, and the missing directories to `DEST/shared`.
  func link(_ tree: String) throws(FileError) {
    guard !shared.isEmpty else { return }
    let directory = try RootedDirectory(opening: TreeLocation(directory: tree))
    try deployment.noteSharing()
    for entry in shared {
      let own: [[UInt8]] = entry.isDirectory ? [Array(Deployment.shared.utf8) + entry.path] : []
      try deployment.root.makeDirectories(Self.directories(above: entry) + own, mode: 0o755)
      if isLinked(entry, in: directory) { continue }
      try directory.makeDirectories(entry.parents, mode: 0o755)
      let (parent, name) = try directory.parent(of: entry.path)
      let result: Int32 = withCString(name) { name in
        unlinkat(parent.descriptor, name, AT_REMOVEDIR)
        return withCString(entry.target) { symlinkat($0, parent.descriptor, name) }
      }
      guard result == 0 else { throw .system("symlink", path: directory.display(entry.path)) }
    }
  }

  private func isLinked(_ entry: LocalPaths.Shared, in tree: RootedDirectory) -> Bool {
    (try? FileReader(tree).target(of: entry.path)) == entry.target
  }

  private static func directories(above entry: LocalPaths.Shared) -> [[UInt8]] {
    ([[]] + entry.parents).map { Array(Deployment.shared.utf8) + $0 }
  }
}
