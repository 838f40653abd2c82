import Glibc
import StreamDiffCore

/// `DEST/set-aside`, which keeps the application's files of removed trees that have no other copy. Calls block.
struct SetAside {
  static let directory = "set-aside/"
  /// Has a folder for each tree, with the entries whose paths the next tree has claimed.
  static let displaced: String = "\(directory)displaced/"

  let root: RootedDirectory

  /// The trees from which it has files, oldest first.
  var trees: [TreeName] { trees(in: Self.directory) }

  /// The directory of each of them, with a final "/".
  var folders: [[UInt8]] { trees.map { Array("\(Self.directory)\($0)/".utf8) } }

  var displacedFolders: [[UInt8]] { trees(in: Self.displaced).map { Array("\(Self.displaced)\($0)/".utf8) } }

  private func trees(in directory: String) -> [TreeName] {
    ((try? root.names(in: Array(directory.utf8))) ?? []).compactMap { TreeName($0) }.sorted {
      $0.serial < $1.serial
    }
  }

  /// - Returns: the path of one file, if it has any.
  func example() -> [UInt8]? {
    guard let tree = trees.last else { return nil }
    var path: [UInt8] = Array("\(Self.directory)\(tree)".utf8)
    while let name = (try? root.names(in: path + [UInt8(ascii: "/")]))?.first {
      path += [UInt8(ascii: "/")] + name
    }
    return path
  }

  /// Gives a second name to each excluded or unshared file of a tree that the `remaining` ones lack.
  /// - Returns: whether there was any.
  func save(
    from old: RootedDirectory, named name: TreeName, remaining: [RootedDirectory], _ local: LocalPaths
  )
    throws(FileError) -> Bool
  {
    var hasSaved = false
    let logs = WriteAheadFiles(in: old, local)
    try old.forEachFile(skipping: local.isDisposable, where: local.contains) {
      (path, status) throws(FileError) in
      if local.isKept(path), logs.holdsNoData(path) { return }
      let identity: FileStamp.Identity = FileStamp(status).identity
      guard [S_IFREG, S_IFLNK, S_IFDIR].contains(status.st_mode & S_IFMT),
        local.isKept(path) || isUnshared(path, identity, in: old, local),
        status.st_mode & S_IFMT == S_IFDIR
          || !remaining.contains(where: {
            (try? $0.status(of: path)).map { FileStamp($0).identity } == identity
          })
      else { return }
      try save(path, of: old, named: name)
      hasSaved = true
    }
    return hasSaved
  }

  /// Whether a program has written to a shared path in a tree that lacked the link, so that `DEST/shared` lacks the file.
  private func isUnshared(
    _ path: [UInt8], _ identity: FileStamp.Identity, in old: RootedDirectory, _ local: LocalPaths
  ) -> Bool {
    local.isShared(path) && !ForwardingLink.exists(at: path, in: old)
      && !local.shared.contains { $0.path == path && SharedLinks.isLinked($0, in: old) }
      && (try? root.status(of: Deployment.shared.utf8 + path)).map { FileStamp($0).identity } != identity
  }

  /// Gives one file of a tree a second name, or else moves it.
  func save(_ path: [UInt8], of old: RootedDirectory, named tree: TreeName) throws(FileError) {
    try save(path, of: old, in: "\(Self.directory)\(tree)/")
  }

  /// Keeps an entry whose path another tree has claimed, until `returnDisplacedFiles` finds that path free.
  func displace(_ path: [UInt8], of old: RootedDirectory, named tree: TreeName) throws(FileError) {
    defer { old.forget() }
    try save(path, of: old, in: "\(Self.displaced)\(tree)/")
  }

  /// Moves the displaced entries back whose paths a tree lacks. The latest one for each path wins.
  /// - Parameters:
  ///   - former: the record of the tree before that one. The unchanged output of its check gives way.
  ///   - wasClaimed: whether that former tree had a path from its version or its check.
  /// - Returns: their paths.
  func returnDisplacedFiles(
    to tree: RootedDirectory, after former: CarryRecord, where wasClaimed: ([UInt8]) -> Bool
  ) -> [[UInt8]] {
    var returned: [[UInt8]] = []
    for folder in displacedFolders.reversed() {
      let count = returned.count
      var waiting = [folder]
      while let directory = waiting.popLast() {
        for (place, _) in (try? root.entries(in: directory)) ?? [] {
          let path = Array(place.dropFirst(folder.count))
          if let occupant = try? tree.status(of: path), !former.isBuilt(path, occupant) {
            if occupant.isDirectory, DirectoryKey.isDirectory(path) { waiting.append(place) }
          } else if wasClaimed(path), let (source, name) = try? root.parent(of: place),
            let target = try? tree.parent(of: path).directory,
            withCString(name, { renameat(source.descriptor, $0, target.descriptor, $0) }) == 0
          {
            returned.append(path)
          }
        }
      }
      // This removes only the empty directories.
      if returned.count > count { try? root.removeTree(folder, sparing: { _ in true }) }
    }
    return returned
  }

  private func save(_ path: [UInt8], of old: RootedDirectory, in folder: String) throws(FileError) {
    var place = Array(folder.utf8) + path
    // A tree that has been live twice may have had two files under one name.
    if !DirectoryKey.isDirectory(path), let taken = try? root.status(of: place),
      let inode = try? old.status(of: path).st_ino, taken.st_ino != inode
    {
      place += ".\(inode)".utf8
    }
    // The folder restricts access. A directory within it may return to a tree.
    let parents = BytePath(place).parents
    try root.makeDirectories(parents.filter { $0.count <= folder.utf8.count }, mode: 0o700)
    try root.makeDirectories(parents.filter { $0.count > folder.utf8.count }, mode: 0o755)
    let (from, name) = try old.parent(of: path)
    let (to, newName) = try root.parent(of: place)
    let isSaved: Bool = withCString(name) { name in
      withCString(newName) { newName in
        if linkat(from.descriptor, name, to.descriptor, newName, 0) == 0 { return true }
        // An interrupted pull may have linked it already. A file of another user can only be moved.
        guard errno == EEXIST else { return renameat(from.descriptor, name, to.descriptor, newName) == 0 }
        let inodes = [try? old.status(of: path), try? root.status(of: place)].map { $0?.st_ino }
        return inodes[0] == inodes[1]
      }
    }
    guard isSaved else { throw old.namingOwner(in: .system("set aside", path: old.display(path)), of: path) }
  }
}
