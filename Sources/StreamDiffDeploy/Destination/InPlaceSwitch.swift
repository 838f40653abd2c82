import CLinux
import Glibc
import StreamDiffCore

/// Switches `current` to a tree that is on the disk already, and brings the excluded files along. Calls block.
///
/// It links those files before the switch, and sets aside the ones that they replace. If the disk has no space for that, it
/// exchanges them with the old tree's right after the switch. Pruning the old tree then sets the replaced ones aside.
/// Meanwhile the link `carrying` holds the serial numbers of both trees, so that the next pull can finish.
struct InPlaceSwitch {
  private static let journal: String = "\(Deployment.state)/carrying"
  /// The kernel's clock for files ticks at least every 10 ms.
  private static let tickMicroseconds: UInt32 = 20_000

  /// Empty directories, for the parents that a kept tree lacks. A new one would take a block.
  private static let reserve: [String] = (0..<16).map { "\(Deployment.state)/reserve/\($0)" }

  let deployment: Deployment
  let local: LocalPaths
  let warn: (String) -> Void

  /// Replaces the directories that a switch has taken, if the disk has space.
  static func fillReserve(of deployment: Deployment) {
    let directories = ["\(Deployment.state)/reserve"] + reserve
    try? deployment.root.makeDirectories(directories.map { Array("\($0)/".utf8) }, mode: 0o755)
  }

  /// Gives a tree the shared links and the excluded files that a new one would have, and sets aside those that it had.
  /// - Returns: the excluded files.
  func furnish(_ tree: TreeName) throws(FileError) -> ExcludedFiles? {
    try linkShared(into: tree)
    return try deployment.base.flatMap { old throws(FileError) in try linkExcludedFiles(of: old, into: tree) }
  }

  /// Call `linkShared` first.
  func run(to tree: TreeName, _ seal: TreeSeal?) throws(FileError) {
    deployment.noteReuse(of: tree)
    guard let old = deployment.base, old != tree, (try? linkExcludedFiles(of: old, into: tree)) == nil else {
      return try deployment.makeCurrent(tree, seal, syncing: .fileSystem)
    }
    try? deployment.makeLink(Self.journal, holding: "\(old.serial) \(tree.serial)")
    usleep(Self.tickMicroseconds)
    try deployment.makeCurrent(tree, seal, syncing: .fileSystem)
    exchangeExcludedFiles(of: old, with: tree, doneAfter: nil)
  }

  /// Finishes the switch of a pull that was killed.
  func resume() {
    let name = Array(Self.journal.utf8)
    guard let status = try? deployment.root.status(of: name) else { return }
    let text = String(decoding: (try? FileReader(deployment.root).target(of: name)) ?? [], as: UTF8.self)
    guard let tree = deployment.current,
      let old = try? deployment.deployedTrees().first(where: { text == "\($0.serial) \(tree.serial)" })
    else { return removeJournal() }
    exchangeExcludedFiles(of: old, with: tree, doneAfter: FileStamp(status).changed)
  }

  func linkShared(into tree: TreeName) throws(FileError) {
    let target = try deployment.open(tree)
    for entry in local.shared {
      makeDirectories(entry.parents, in: target)
      ForwardingLink.remove(at: entry.path, in: target)
    }
    try SharedLinks(deployment: deployment, shared: local.shared).link(deployment.path(of: tree), warn: warn)
  }

  private func linkExcludedFiles(of old: TreeName, into tree: TreeName) throws(FileError) -> ExcludedFiles {
    let target = deployment.path(of: tree)
    let setAside = SetAside(root: deployment.root)
    let files = ExcludedFiles(in: deployment.path(of: old), local)
    for directory in files.unreadable where local.isKept(directory) {
      warn(
        "cannot read the excluded \(PathText.display(files.tree))/\(printable(directory)), so its files stay there"
      )
    }
    let warning = try files.carry(
      to: target, since: ExcludedFiles(in: target, local), local, requiresAll: true
    ) { (path, directory) throws(FileError) in try setAside.save(path, of: directory, named: tree) }
    if let warning { warn(warning) }
    return files
  }

  /// - Parameter start: a rename sets the change time, so an entry of the live tree with a later one has been exchanged.
  private func exchangeExcludedFiles(of old: TreeName, with tree: TreeName, doneAfter start: UInt64?) {
    defer {
      try? deployment.sync()
      removeJournal()
    }
    let wanted = ExcludedFiles(in: deployment.path(of: old), local)
    let held = ExcludedFiles(in: deployment.path(of: tree), local)
    guard let from = try? RootedDirectory(opening: TreeLocation(directory: wanted.tree)),
      let to = try? RootedDirectory(opening: TreeLocation(directory: held.tree))
    else { return }
    let differing = wanted.paths(differingFrom: held).union(held.paths(differingFrom: wanted)).filter(
      wanted.covers)
    // An excluded directory moves as a whole, so it gains no entry.
    let names = differing.map { path in
      BytePath(BytePath(path).parents.first(where: local.isKept) ?? path).withoutSlash
    }
    for name in Set(names) {
      if let start, let status = try? to.status(of: name), FileStamp(status).changed > start { continue }
      guard wanted.inodes[name] != nil || wanted.inodes[name + [UInt8(ascii: "/")]] != nil else {
        _ = move(name, from: to, to: from)
        continue
      }
      let isReplaced = held.inodes[name] != nil || held.inodes[name + [UInt8(ascii: "/")]] != nil
      let isCarried =
        isReplaced ? from.exchange(name, with: to) : bring(name, from: from, to: to)
      if !isCarried {
        warn(
          "cannot move the excluded \(from.display(name)) to the current tree: copy it if the application needs it"
        )
      }
    }
  }

  private func bring(_ path: [UInt8], from: RootedDirectory, to: RootedDirectory) -> Bool {
    makeDirectories(BytePath(path).parents, in: to)
    return move(path, from: from, to: to)
  }

  /// Parents come first.
  private func makeDirectories(_ directories: [[UInt8]], in tree: RootedDirectory) {
    for directory in directories {
      ForwardingLink.remove(at: directory, in: tree)
      try? Self.makeDirectory(directory, in: tree, of: deployment)
    }
  }

  /// Takes the directory from the reserve if the disk is full.
  static func makeDirectory(_ directory: [UInt8], in tree: RootedDirectory, of deployment: Deployment)
    throws(FileError)
  {
    do { try tree.makeDirectories([directory], mode: 0o755) } catch {
      let (parent, name) = try tree.parent(of: directory)
      let isTaken = reserve.contains { spare in
        withCString(name) { renameat(deployment.root.root.descriptor, spare, parent.descriptor, $0) } == 0
      }
      guard isTaken else { throw error }
    }
  }

  private func move(_ path: [UInt8], from: RootedDirectory, to: RootedDirectory) -> Bool {
    defer { from.forget() }
    guard let (source, name) = try? from.parent(of: path), let target = try? to.parent(of: path).directory,
      (try? to.status(of: path)) == nil
    else { return false }
    return withCString(name) { renameat(source.descriptor, $0, target.descriptor, $0) } == 0
  }

  private func removeJournal() { unlinkat(deployment.root.root.descriptor, Self.journal, 0) }
}

extension RootedDirectory {
  /// Exchanges the entries that two trees have at one path.
  func exchange(_ path: [UInt8], with other: RootedDirectory) -> Bool {
    guard let (first, name) = try? parent(of: path), let second = try? other.parent(of: path).directory else {
      return false
    }
    return first.exchange(name, with: name, in: second)
  }
}

extension OpenFile {
  /// Exchanges an entry of this directory with one of another, in one step and without a new block.
  /// - Returns: `false` if one is missing, or the file system cannot do that.
  func exchange(_ name: ArraySlice<UInt8>, with otherName: ArraySlice<UInt8>, in other: OpenFile) -> Bool {
    let renameExchange: UInt32 = 2
    return withCString(name) { name in
      withCString(otherName) { renameat2(descriptor, name, other.descriptor, $0, renameExchange) }
    } == 0
  }
}
