import Glibc
import StreamDiffCore
import Synchronization

/// The destination of `deploy`, locked against other pulls. All functions block.
///
///     current                  relative link to the tree in use
///     .streamdiff-previous     relative link to the tree before it; see `setPrevious`
///     trees/NAME/              complete trees, whose content never changes; see `TreeName`
///     trees/.next/             the tree that a pull is writing
///     trees/.linking/          a tree that is being linked, and becomes .next when that is done
///     trees/.removing-N/       a tree that is being removed, or that holds something which cannot be removed
///     trees/.sorting-NAME/     a tree on its way to set-aside/unversioned/NAME; see `UnversionedFiles`
///     shared/                  the application's data, to which each tree links; see `SharedLinks`
///     set-aside/NAME/          the excluded files that only a removed tree had
///     set-aside/displaced/NAME/   the application's files whose paths the next tree has claimed; see `Handover`
///     .streamdiff-atomic/      the scan cache, `AppliedPaths`, the `TreeOrigin`, shared/: the paths that `SharedLinks`
///                              remembers, seals/: each `TreeSeal`, former/: the `FormerFiles`, the `RecordFile`,
///                              `carrying` and reserve/: see `InPlaceSwitch`, `order`: a link that holds the `TreeOrder`,
///                              carried/: each `CarryRecord`,
///                              `lock`: see `DestinationLock`, `deaths`: see `DeathCounter`,
///                              and `activated`: a link to the last tree whose command succeeded
///     .streamdiff-atomic/spare/NAME/   a follower's `SpareTree`
///
/// Each step ends with a rename, so a process that is killed leaves no incomplete tree under a name that others use. An
/// old tree whose excluded files cannot be set aside keeps its name with only those files, and fails the check of its seal.
///
/// A process stays in the tree in which it has started. A program that reloads without a restart must therefore change
/// into `current` again, and one that reads several files for a request should resolve that link only once.
package final class Deployment: Sendable {
  static let shared = DeploymentLayout.shared
  static let sharingSign = DeploymentLayout.sharingSign
  static let state = DeploymentLayout.state
  private static let currentLink = DeploymentLayout.currentLink
  private static let activatedLink = "\(state)/activated"
  private static let orderLink: String = "\(state)/order"
  static let trees = DeploymentLayout.trees
  private static let next = "\(trees).next"
  private static let removing = ".removing-"
  private static let spares = "\(state)/spare"

  let path: String
  let nextScan: NextTreeScan
  /// A follower sets it when it takes the lock, and keeps it between its rounds.
  let spare: Mutex<SpareTree?> = Mutex(nil)
  /// What the spare tree knew when it became the next one.
  let linked: Mutex<LinkedDirectories?> = Mutex(nil)
  let stamps: Mutex<Stamps> = Mutex(Stamps())
  /// Set during work that can wait for a later round. Removals and the linking of a spare tree stop once it holds.
  let interruption: Mutex<(@Sendable () -> Bool)?> = Mutex(nil)
  private let incomingVersion: Mutex<IncomingVersion?> = Mutex(nil)
  private let lock: DestinationLock

  /// Creates the directory if necessary.
  /// - Throws: `.refused` if it holds other content under the names of a deployment, or another pull writes to it.
  init(at path: String, under claim: DestinationClaim? = nil) throws(FileError) {
    self.path = path
    nextScan = NextTreeScan(replacing: Self.currentPath(in: path))
    lock = try DestinationLock(
      try TreeLocation(directory: path).pinned(creating: true), isDryRun: false, under: claim
    ) { (directory, path) throws(FileError) in try Self.openLockFile(in: directory, at: path) }
    refreshNames()
    if has(Self.currentLink), target(of: Self.currentLink) == nil {
      throw Self.foreign(Self.currentLink, in: path)
    }
    try checkOwner()
    try unsyncedMark.recover { () throws(FileError) in try sync() }
    // A killed pull may have left unsynced files under their own names, for which no scan must vouch.
    try UnsyncedMark(in: lock.root, folder: "\(Self.next)/").recover { () throws(FileError) in
      if (try? sync()) == nil { try discardNext() }
    }
    // The mode of DEST decides who may read, as after an ordinary pull.
    try root.makeDirectories([Array(Self.trees.utf8)], mode: 0o755)
  }

  package static func exists(at path: String) -> Bool { DeploymentLayout.exists(at: path) }
  static func currentPath(in path: String) -> String { "\(path)/\(currentLink)" }
  static func path(of tree: String, in path: String) -> String { "\(path)/\(trees)\(tree)" }
  static func statePath(in path: String) -> String { "\(path)/\(state)" }
  static func cache(in path: String) -> ScanCache { ScanCache(ofDeployment: "\(path)/\(state)") }

  /// The current tree, unless an earlier pull has left another to continue. It takes no lock.
  static func settledTree(at path: String) -> TreeName? {
    guard !PathText.exists("\(path)/\(next)") else { return nil }
    return liveTrees(at: path).current
  }

  /// The current tree, and the last one whose command has succeeded, even if that is gone. It takes no lock.
  static func liveTrees(at path: String) -> (current: TreeName?, activated: TreeName?) {
    let current = PathText.resolved(currentPath(in: path)).flatMap { TreeName(PathText.split($0).name) }
    let root = try? RootedDirectory(directory: path)
    return (current, root.flatMap { target(of: activatedLink, in: $0) })
  }

  /// The tree that has the application's files: the current one, or if its link is gone the activated or the newest one.
  /// It takes no lock.
  static func baseTree(at path: String) -> TreeName? {
    let live = liveTrees(at: path)
    if let current = live.current { return current }
    guard exists(at: path), let root = try? RootedDirectory(directory: path),
      let trees = try? deployedTrees(in: root)
    else { return nil }
    return trees.first { $0 == live.activated } ?? trees.first
  }

  /// Leads to `baseTree`, through the link if there is one.
  static func basePath(in path: String) -> String {
    let current = currentPath(in: path)
    guard PathText.resolved(current) == nil, let tree = baseTree(at: path) else { return current }
    return self.path(of: tree.description, in: path)
  }

  static func freeBytes(at path: String) -> UInt64 {
    var volume = statvfs()
    guard statvfs(PathText.cString(path), &volume) == 0 else { return 0 }
    return UInt64(geteuid() == 0 ? volume.f_bfree : volume.f_bavail) * UInt64(volume.f_frsize)
  }

  func release() { lock.release() }

  /// Set by the round's build.
  var incoming: IncomingVersion? {
    get { incomingVersion.withLock { $0 } }
    set { incomingVersion.withLock { $0 = newValue } }
  }

  var isInterrupted: Bool { interruption.withLock { $0?() } ?? false }

  /// `nil` before the first switch, and if someone has removed the tree.
  var current: TreeName? { target(of: Self.currentLink).flatMap { has(Self.place(of: $0)) ? $0 : nil } }
  var activated: TreeName? {
    RecordFile(ofDeploymentAt: path).treeBeforeTrial(of: current) ?? target(of: Self.activatedLink)
  }
  /// See `baseTree`.
  var base: TreeName? { current ?? Self.baseTree(at: path) }
  var statePath: String { "\(path)/\(Self.state)" }
  var nextPath: String { "\(path)/\(Self.next)" }

  /// Whether the directory also holds something else, such as the files of an ordinary pull.
  var hasOtherEntries: Bool {
    let folders = [Self.trees, Self.shared, SetAside.directory].map { String($0.dropLast()) }
    let own = [Self.state, Self.currentLink, Self.previousLink, Volume.lostAndFound] + folders
    return ((try? root.names(in: [])) ?? []).contains { !own.contains(PathText.string($0)) }
  }

  func path(of tree: TreeName) -> String { "\(path)/\(Self.place(of: tree))" }

  func open(_ tree: TreeName) throws(FileError) -> RootedDirectory {
    try RootedDirectory(opening: TreeLocation(directory: path(of: tree)))
  }

  // MARK: The next tree

  /// Whether an earlier pull has left a tree to continue.
  var hasNext: Bool { has(Self.next) }

  /// Whether there is a next tree, and no patch has been half applied to it.
  var canContinueNext: Bool { hasNext && !has("\(Self.next)/\(PathText.string(PlacedFiles.markName))") }

  /// Starts the next tree as a copy of `base`.
  /// - Parameters:
  ///   - requiresKept: whether the copy must have the excluded paths, because no pull brings them back.
  ///   - base: see `TreeLinker`.
  /// - Returns: the entries that the copy lacks.
  func linkNext(
    _ local: LocalPaths, requiresKept: Bool, base: (tree: KeptTree, copies: Bool)? = nil,
    warn: (String) -> Void
  )
    throws(FileError) -> SkippedEntries
  {
    let linking = "\(Self.trees).linking"
    try discardNext()
    guard let current = self.base else {
      try root.makeDirectories([Array(Self.next.utf8)], mode: 0o755)
      return SkippedEntries()
    }
    let shipped = ShippedFiles(of: current, at: path, local)
    if let spare = spare.withLock({ $0.take() }), spare.isCopy(of: current, local),
      case let directories = spare.linkedDirectories,
      let linker = try? spare.update(
        from: path(of: current), local, requiresKept: requiresKept, shipped: shipped, base: base),
      (try? rename(Self.sparePlace(of: current), to: Self.next)) != nil
    {
      unlinkat(lock.root.descriptor, Self.spares, AT_REMOVEDIR)
      linked.withLock { $0 = directories }
      nextScan.expect(spare.scan, changed: linker.changes)
      if let warning = linker.ownerWarning ?? spare.ownerWarning { warn(warning) }
      return linker.omitted
    }
    retireSpare()
    return try keepingCache { (didLink) throws(FileError) in
      try removeTree(Array("\(linking)/".utf8))
      try makeDirectory(linking, mode: 0o700)
      // Half a tree would take the last space of a full disk.
      defer { try? removeTree(Array("\(linking)/".utf8)) }
      let linker = try TreeLinker(
        linking: path(of: current), into: "\(path)/\(linking)", local, requiresKept: requiresKept,
        shipped: shipped, base: base, didLink: didLink)
      try rename(linking, to: Self.next)
      if let warning = linker.ownerWarning { warn(warning) }
      return linker.omitted
    }
  }

  func discardNext() throws(FileError) {
    nextScan.noteSynced([])
    guard hasNext else { return }
    try retire(Self.next)
    // `prune` reports what stays.
    try? removeRetired()
  }

  /// Gives the next tree its name and its seal. No pull discards it afterwards.
  /// - Parameter needsSeal: whether the tree will get files that only the seal tells from the version's.
  func nameNext(_ seal: TreeSeal, needsSeal: Bool) throws(FileError) -> TreeName {
    let serial = order.nextSerial(among: try deployedTrees().map(\.serial))
    let tree = TreeName(serial: serial, version: seal.version, root: seal.root)
    guard seal.save(for: tree, at: path) || !needsSeal else {
      throw FileError(.noSpace, path: statePath, "has no room for the list of the new tree's files")
    }
    CarryRecord.remove(of: tree, at: path)
    InPlaceSwitch.fillReserve(of: self)
    try rename(Self.next, to: Self.place(of: tree))
    return tree
  }

  /// Undoes `nameNext`.
  func unname(_ tree: TreeName) throws(FileError) { try rename(Self.place(of: tree), to: Self.next) }

  /// Makes a tree durable, then the current one.
  func makeCurrent(_ tree: TreeName, _ seal: TreeSeal?, syncing scope: SyncScope) throws(FileError) {
    try point(Self.currentLink, to: tree, syncing: scope)
    if let seal { TreeOrigin(in: self).record(seal, of: tree) }
  }

  // MARK: The spare tree

  /// Replaces the spare tree.
  /// - Returns: `nil` if that fails. Nothing of the copy then stays.
  func linkSpare(of current: TreeName, _ local: LocalPaths) -> SpareTree? {
    let (all, place) = (Array("\(Self.spares)/".utf8), Self.sparePlace(of: current))
    let tree = try? keepingCache { (didLink) throws(FileError) -> SpareTree in
      do throws(FileError) {
        try removeTree(all)
        try checkInterruption()
        for name in [Self.spares, place] { try makeDirectory(name, mode: 0o700) }
        return try SpareTree(
          linking: path(of: current), named: current, into: "\(path)/\(place)", local,
          shipped: ShippedFiles(of: current, at: path, local), didLink: didLink,
          beforeEntry: checkInterruption)
      } catch {
        try removeTree(all)
        throw error
      }
    }
    if tree == nil { removeSpare() }
    return tree
  }

  private func checkInterruption() throws(FileError) {
    if isInterrupted { throw FileError(.changed, path: path, "the channel has moved") }
  }

  /// Syncs the spare tree, so that the switch has little left to write.
  /// - Returns: `false` if that fails. Nothing of the copy then stays.
  func syncSpare() -> Bool {
    if (try? syncNames()) != nil { return true }
    // The kernel reports a lost write only once, so the sync before the switch would miss it.
    removeSpare()
    return false
  }

  func removeSpare() {
    retireSpare()
    try? removeRetired()
  }

  /// Leaves the spare tree to the next `prune`.
  func retireSpare() { if has(Self.spares) { try? retire(Self.spares) } }

  static func sparePlace(of tree: TreeName) -> String { "\(spares)/\(tree)" }

  // MARK: Deployed trees

  func noteActivation(of tree: TreeName) throws(FileError) { try point(Self.activatedLink, to: tree) }

  var order: TreeOrder { Self.order(in: root) }

  /// Call it before a switch to a kept tree. After a failure, pruning goes by the earlier order.
  func noteReuse(of tree: TreeName) {
    guard let serials = try? deployedTrees().map(\.serial) else { return }
    let temporary = "\(Self.state)/link"
    unlinkat(lock.root.descriptor, temporary, 0)
    guard symlinkat(order.reusing(tree.serial, among: serials).text, lock.root.descriptor, temporary) == 0
    else { return }
    try? rename(temporary, to: Self.orderLink)
  }

  private static func order(in root: RootedDirectory) -> TreeOrder {
    TreeOrder(text: PathText.string((try? FileReader(root).target(of: Array(orderLink.utf8))) ?? []))
  }

  /// The one that was built or live most recently is first.
  func deployedTrees() throws(FileError) -> [TreeName] { try Self.deployedTrees(in: root) }

  static func deployedTrees(in root: RootedDirectory) throws(FileError) -> [TreeName] {
    let order = order(in: root)
    return try root.names(in: Array(Self.trees.utf8)).compactMap { TreeName($0) }.sorted {
      order.precedes($0.serial, $1.serial)
    }
  }

  // MARK: Names

  var root: RootedDirectory { RootedDirectory(root: lock.root, at: TreeLocation(directory: path)) }

  private var unsyncedMark: UnsyncedMark { UnsyncedMark(in: lock.root, folder: "\(Self.state)/") }

  static func place(of tree: TreeName) -> String { trees + tree.description }

  func has(_ name: String) -> Bool { (try? root.status(of: Array(name.utf8))) != nil }

  func target(of link: String) -> TreeName? { Self.target(of: link, in: root) }

  private static func target(of link: String, in root: RootedDirectory) -> TreeName? {
    guard let target = try? FileReader(root).target(of: Array(link.utf8)) else { return nil }
    let words = target.split(separator: UInt8(ascii: "/")).suffix(2)
    return words.first?.elementsEqual(Self.trees.utf8.dropLast()) == true
      ? words.last.flatMap { TreeName($0) } : nil
  }

  private func point(_ link: String, to tree: TreeName, syncing scope: SyncScope? = nil) throws(FileError) {
    let temporary = "\(Self.state)/link"
    let target = (link == Self.currentLink ? "" : "../") + Self.place(of: tree)
    try makeLink(temporary, holding: target)
    // The sync covers the link too. Without a journal, its new name could otherwise reach the disk before its inode.
    if let scope { try sync(scope, of: tree) }
    unsyncedMark.set()
    try rename(temporary, to: link)
    let parent = try root.parent(of: Array(link.utf8)).directory
    guard fsync(parent.descriptor) == 0 else { throw .system("sync", path: path) }
    unsyncedMark.remove()
  }

  /// A short link takes no block. If the disk has no inode for it, the caches and `previousLink` give up theirs.
  func makeLink(_ name: String, holding text: String) throws(FileError) {
    unlinkat(lock.root.descriptor, name, 0)
    if symlinkat(text, lock.root.descriptor, name) == 0 { return }
    let failure = FileError.system("symlink", path: "\(path)/\(name)")
    guard failure.code == .noSpace else { throw failure }
    removeSpare()
    removePreviousLink()
    // Each cache is named by a digest.
    for file in (try? root.names(in: Array("\(Self.state)/".utf8))) ?? []
    where file.count > 2 * Digest.byteCount {
      unlinkat(lock.root.descriptor, "\(Self.state)/\(PathText.string(file))", 0)
    }
    guard symlinkat(text, lock.root.descriptor, name) == 0 else { throw failure }
  }

  func retire(_ name: String) throws(FileError) {
    do {
      try rename(name, to: "\(Self.trees)\(Self.removing)\(UInt64.random(in: 0 ... .max))")
    } catch {
      // overlayfs renames no directory of an image's layer.
      guard error.errorNumber == EXDEV else { throw error }
      try root.removeTree(Array("\(name)/".utf8))
    }
  }

  /// The number of trees whose removal has begun.
  var unfinishedRemovals: Int {
    let names = (try? root.names(in: Array(Self.trees.utf8))) ?? []
    return names.count { $0.starts(with: Self.removing.utf8) }
      + UnversionedFiles(root: root).unsortedTrees.count
  }

  /// A tree with a mount, or with another user's directory, does not keep the others from being removed.
  func removeRetired() throws(FileError) {
    let trees = Array(Self.trees.utf8)
    let retired = try root.names(in: trees).filter { $0.starts(with: Self.removing.utf8) }
    var failure: FileError?
    for name in retired {
      do throws(FileError) { try removeTree(trees + name + [UInt8(ascii: "/")]) } catch { failure = error }
    }
    if let failure { throw failure }
  }

  func rename(_ old: String, to new: String) throws(FileError) {
    guard renameat(lock.root.descriptor, old, lock.root.descriptor, new) == 0 else {
      throw .system("rename to \(new)", path: "\(path)/\(old)")
    }
  }

  private func makeDirectory(_ name: String, mode: mode_t) throws(FileError) {
    guard mkdirat(lock.root.descriptor, name, mode) == 0 || errno == EEXIST else {
      throw .system("mkdir", path: "\(path)/\(name)")
    }
  }

  /// Refuses a deployment that another user has made, such as root in a trial with sudo.
  private func checkOwner() throws(FileError) {
    for name in [Self.state, Self.trees] {
      var status = stat()
      guard fstatat(lock.root.descriptor, name, &status, 0) == 0, status.st_uid != geteuid(),
        faccessat(lock.root.descriptor, name, W_OK | X_OK, AT_EACCESS) != 0, errno == EACCES
      else { continue }
      throw FileError(
        .refused, path: "\(path)/\(name)",
        "belongs to \(UserName.of(status.st_uid)), so \(UserName.own) cannot deploy here: pull as the owner, or hand "
          + "everything over with `\(shellCommandLine(["chown", "-hR", "\(geteuid())", "--", path]))`")
    }
  }
}
