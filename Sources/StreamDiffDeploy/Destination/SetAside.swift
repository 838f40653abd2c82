import Glibc

/// `DEST/set-aside`, which keeps the application's files of removed trees that have no other copy. Calls block.
struct SetAside {
  static let directory = "set-aside/"

  let root: RootedDirectory

  /// The trees from which it has files, oldest first.
  var trees: [TreeName] {
    ((try? root.names(in: Array(Self.directory.utf8))) ?? []).compactMap { TreeName($0) }.sorted {
      $0.serial < $1.serial
    }
  }

  /// The directory of each of them, with a final "/".
  var folders: [[UInt8]] { trees.map { Array("\(Self.directory)\($0)/".utf8) } }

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
    local.isShared(path) && !local.shared.contains { $0.path == path && SharedLinks.isLinked($0, in: old) }
      && (try? root.status(of: Deployment.shared.utf8 + path)).map { FileStamp($0).identity } != identity
  }

  /// Gives one file of a tree a second name, or else moves it.
  func save(_ path: [UInt8], of old: RootedDirectory, named tree: TreeName) throws(FileError) {
    var place = Array("\(Self.directory)\(tree)/".utf8) + path
    // A tree that has been live twice may have had two files under one name.
    if !DirectoryKey.isDirectory(path), let taken = try? root.status(of: place),
      let inode = try? old.status(of: path).st_ino, taken.st_ino != inode
    {
      place += ".\(inode)".utf8
    }
    let slashes: [Int] = place.indices.dropLast().filter { place[$0] == UInt8(ascii: "/") }
    try root.makeDirectories(slashes.map { Array(place[...$0]) }, mode: 0o700)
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
