import Glibc
import StreamDiffCore

/// Removes old trees. All functions block.
extension Deployment {
  /// All but `count` trees, the `preserved` ones, and the activated one, which programs may still use.
  ///
  /// The current tree and `previous` come before the newest ones: a pull that was killed just before its switch leaves a newer
  /// tree, which no program has used.
  func oldTrees(keeping count: Int, previous: TreeName?, preserved: [String]) throws(FileError) -> [TreeName]
  {
    let (current, activated) = (base, activated)
    let trees = try deployedTrees()
    let used = trees.filter { $0 == current } + trees.filter { $0 == previous && $0 != current }
    return (used + trees.filter { !used.contains($0) }).dropFirst(count).filter {
      $0 != activated && !preserved.contains($0.description)
    }
  }

  /// Takes a tree out of use, and sets aside the excluded files that no `remaining` tree has. `sort` continues.
  func retire(_ tree: TreeName, remaining: [TreeName], _ local: LocalPaths) throws(FileError) {
    if tree == previous { removePreviousLink() }
    var isSetAside = false
    do {
      if local.hasKept || !local.shared.isEmpty { try setAside(from: tree, remaining: remaining, local) }
      isSetAside = true
      try rename(Self.place(of: tree), to: UnversionedFiles.sortingPlace(of: tree))
    } catch {
      // Only the application's files have to stay.
      let isLeftover = Leftovers(
        in: path(of: tree), TreeSeal(of: tree, at: path), CarryRecord(of: tree, at: path), local, beside: []
      )
      .makeTest()
      removeFiles(in: Self.place(of: tree)) { file, status in
        local.isKept(file) || local.isShared(file) || isLeftover(file, status)
      }
      // overlayfs renames no directory of an image's layer.
      guard isSetAside, error.errorNumber == EXDEV else { throw error }
      guard has(Self.place(of: tree)), !isInterrupted else { return }
      try moveFiles(of: Self.place(of: tree), to: UnversionedFiles.sortingPlace(of: tree))
    }
  }

  /// Moves a directory file by file, and removes it.
  private func moveFiles(of old: String, to new: String) throws(FileError) {
    let root = root
    let source = Array("\(old)/".utf8)
    let target = Array("\(new)/".utf8)
    var paths: [[UInt8]] = []
    try RootedDirectory(opening: TreeLocation(directory: "\(path)/\(old)"))
      .forEachFile(skipping: Exclusions.none.contains) { file, _ in paths.append(file) }
    for file in paths {
      try root.makeDirectories([target], mode: 0o700)
      // A directory of the application may go on into the live tree, so it keeps its mode.
      for parent in BytePath(file).parents {
        let mode = try root.status(of: source + parent).st_mode & 0o777 | 0o700
        try root.makeDirectories([target + parent], mode: .init(mode))
      }
      let (from, name) = try root.parent(of: source + file)
      let to = try root.parent(of: target + file).directory
      guard withCString(name, { renameat(from.descriptor, $0, to.descriptor, $0) }) == 0 else {
        throw .system("rename to \(new)", path: root.display(source + file))
      }
    }
    // A program may have added another file meanwhile.
    try removeTree(source) { _, status in status.map { $0.st_mode & S_IFMT != S_IFDIR } ?? true }
  }

  /// Removes all but the leftovers of a retired tree, and sets those aside.
  /// - Returns: their place in DEST; `nil` if there are none.
  func sort(_ tree: TreeName, keeping leftovers: Leftovers, warn: (String) -> Void) throws(FileError)
    -> String?
  {
    let place = UnversionedFiles.sortingPlace(of: tree)
    let isLeftover = leftovers.makeTest()
    removeFiles(in: place) { file, status in
      guard isLeftover(file, status) else { return false }
      if let status, !removeSetIDBits(of: Array("\(place)/".utf8) + file, status) {
        warn(
          "cannot remove the set-id bits of \(printable(file)), which goes from an old tree to "
            + "\(PathText.display(path))/\(UnversionedFiles.directory)\(tree): run `chmod ug-s` on it as its owner"
        )
      }
      return true
    }
    return isInterrupted ? nil : try UnversionedFiles(root: root).adopt(tree)
  }

  /// Leaves a file with another name alone, because that name may lie outside DEST.
  /// - Returns: `false` if it has failed.
  private func removeSetIDBits(of file: [UInt8], _ status: stat) -> Bool {
    guard status.st_mode & S_IFMT == S_IFREG, status.st_mode & (S_ISUID | S_ISGID) != 0, status.st_nlink == 1
    else { return true }
    let mode = status.st_mode & 0o1777
    if (try? root.file(file).setMode(UInt16(mode), path: "")) == true { return true }
    // Its owner may not be allowed to read it.
    guard let (parent, name) = try? root.parent(of: file) else { return false }
    return withCString(name) { fchmodat(parent.descriptor, $0, mode, AT_SYMLINK_NOFOLLOW) } == 0
  }

  /// The directories in which a file of this retired tree may have another name.
  func places(besides tree: TreeName) throws(FileError) -> [String] {
    let unsorted = UnversionedFiles(root: root).unsortedTrees.filter { $0 != tree }
    let trees = try deployedTrees().map(Self.place) + unsorted.map(UnversionedFiles.sortingPlace)
    return (trees + [Self.shared, "\(SetAside.directory)\(tree)"]).map { "\(path)/\($0)" }
  }

  /// Removes the retired trees, a spare one that is out of date, and their seals.
  func finishPruning() throws(FileError) {
    if base.map({ has(Self.sparePlace(of: $0)) }) != true { retireSpare() }
    if let previous, !has(Self.place(of: previous)) { removePreviousLink() }
    let present = try deployedTrees() + UnversionedFiles(root: root).unsortedTrees
    // Its seal names the version of an activated tree that is gone.
    TreeSeal.keep(of: present + [activated].compactMap { $0 }, at: path)
    FormerFiles(at: path).keep(of: present)
    CarryRecord.keep(of: present, at: path)
    try removeRetired()
  }

  private func removeFiles(in directory: String, sparing isSpared: ([UInt8], stat?) -> Bool) {
    // This fails whenever a file stays, which the callers report.
    try? removeTree(Array("\(directory)/".utf8), sparing: isSpared)
  }

  private func setAside(from tree: TreeName, remaining: [TreeName], _ local: LocalPaths) throws(FileError) {
    guard try SetAside(root: root).save(from: open(tree), named: tree, remaining: remaining.map(open), local)
    else {
      return
    }
    try syncNames()
  }
}
