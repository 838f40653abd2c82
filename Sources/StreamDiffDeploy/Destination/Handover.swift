import Glibc
import StreamDiffCore

/// Carries the application's files from the tree that a switch leaves to the one that it makes live. Calls block.
///
/// A file gets a hard link. A directory is exchanged with a `ForwardingLink`, which costs the same for any content.
///
/// No interruption loses a file or hides it from the application:
///
/// - Before the switch, an entry moves only in such an exchange, so the live tree reaches it at every moment. An entry that
///   cannot leave a link, as on a full disk or on NFS, moves right after the switch.
/// - The target is never `trees/.next`, which a pull may discard. Pruning a named tree sets aside whatever only that tree has.
/// - `takeBack` undoes an interrupted handover, and needs nothing but the links for that.
struct Handover {
  /// What one step leaves for the next.
  struct Progress: Sendable {
    /// The record of the source.
    var record: CarryRecord
    var isSwitched: Bool = false
    /// The entries whose paths the target has taken.
    var claimed: [[UInt8]] = []
    /// The entries that the system has refused to link or move.
    var refused: [[UInt8]] = []
    /// The entries that can move only after the switch.
    var deferred: [[UInt8]] = []
    var lacksSpace: Bool = false
  }

  /// The switch itself takes a few inodes.
  private static let spareInodes: Int = 16

  private(set) var progress: Progress
  private let deployment: Deployment
  private let local: LocalPaths
  private let files: LiveFiles
  private let databaseFiles: Set<[UInt8]>
  private let target: TreeName
  private let targetFiles: ShippedFiles
  private var targetRecord: CarryRecord
  private let from: RootedDirectory
  private let to: RootedDirectory
  /// Whether the new process may have written to the target.
  private var isLate: Bool = false

  /// - Parameter place: the directory of the source, if pruning has renamed it.
  init(
    of files: LiveFiles, at place: String? = nil, to target: TreeName, in deployment: Deployment,
    _ local: LocalPaths, _ progress: Progress
  ) throws(FileError) {
    self.progress = progress
    self.deployment = deployment
    self.local = local
    self.files = files
    self.target = target
    databaseFiles = Set(files.databaseFiles)
    targetFiles = ShippedFiles(of: target, at: deployment.path, local)
    targetRecord = CarryRecord(of: target, at: deployment.path)
    from = try RootedDirectory(opening: TreeLocation(directory: place ?? deployment.path(of: files.tree)))
    to = try deployment.open(target)
  }

  // MARK: Steps

  /// Call it just before the switch.
  /// - Parameter built: the output of `--check`, if that has just run in the target.
  mutating func begin(carrying paths: [[UInt8]], built: [[UInt8]: CarryRecord.Stamp]?) {
    removeStaleFiles()
    let staleLinks = targetRecord.moved.keys
    targetRecord = CarryRecord(built: built ?? targetRecord.built)
    if hasInodes(for: paths.count) {
      targetRecord.save(for: target, at: deployment.path)
      for path in paths { carry(path) }
      saveRecord()
    } else {
      for tree in [files.tree, target] { CarryRecord.remove(of: tree, at: deployment.path) }
      progress.deferred = paths
      progress.lacksSpace = !paths.isEmpty
    }
    for path in staleLinks { ForwardingLink.remove(at: path, in: to) }
  }

  /// Call it right after the switch.
  /// - Returns: the entries that have come back from `set-aside`.
  mutating func finish() -> [[UInt8]] {
    progress.isSwitched = true
    let deferred = exchange(&progress.deferred, with: [])
    for path in deferred { carry(path) }
    if !deferred.isEmpty { saveRecord() }
    let shipped = ShippedFiles(of: files.tree, at: deployment.path, local)
    let record = progress.record
    let returned = SetAside(root: deployment.root).returnDisplacedFiles(to: to, after: record) { path in
      let line: [[UInt8]] = (BytePath(path).parents + [path]).map { BytePath($0).withoutSlash }
      let directory: [UInt8] = BytePath(path).withoutSlash + "/".utf8
      return line.contains { !shipped.lacks($0) || record.built[$0] != nil } || !shipped.lacks(directory)
        || record.built.keys.contains { $0.starts(with: directory) }
    }
    if !deferred.isEmpty || !returned.isEmpty { try? deployment.syncNames() }
    return returned
  }

  /// Repeats in the live tree what the old process has done since the switch, and sets aside the claimed entries. It replaces
  /// and removes nothing that the new process has written.
  /// - Parameter seesRemovals: whether only the old process can have removed files from the source.
  mutating func carryLateFiles(seesRemovals: Bool) {
    isLate = true
    for path in files.added where !replaceUnchanged(path) { carry(path) }
    let setAside = SetAside(root: deployment.root)
    for path in progress.claimed {
      guard let status = try? from.status(of: path),
        (try? setAside.displace(path, of: from, named: files.tree)) != nil
      else { continue }
      if !status.isDirectory { progress.record.linked[path] = .init(status) }
    }
    for path in seesRemovals ? Array(progress.record.linked.keys) : []
    where from.stamp(of: path) == nil && !from.hidesStatus(of: path) && isUnchanged(path) {
      // An operator may have cleaned the old tree, so the content stays on the disk.
      if (try? setAside.displace(path, of: to, named: files.tree)) != nil { try? to.removeTree(path) }
    }
    guard !files.added.isEmpty else { return }
    try? deployment.syncNames()
    saveRecord()
  }

  /// Returns to the live tree what has moved to a tree that did not become live. It needs no disk space.
  static func takeBack(from tree: TreeName, in deployment: Deployment) {
    guard let base = deployment.base, base != tree,
      let live = try? deployment.open(base),
      let other = try? deployment.open(tree)
    else { return }
    let differing = live.unlinkedFiles(beside: [other]) { path in
      DirectoryKey.isDirectory(path) && (try? other.status(of: path))?.isDirectory != true
    }
    for path in differing
    where ForwardingLink.destination(at: path, in: live) == tree
      && !ForwardingLink.exists(at: path, in: other)
    {
      _ = live.exchange(path, with: other)
    }
  }

  // MARK: The target

  /// Removes what a kept tree has passed on, unless the live tree still has it. The application has deleted or replaced it.
  private mutating func removeStaleFiles() {
    for path in targetRecord.linked.keys where !local.contains(path) {
      guard let status = try? to.status(of: path), targetRecord.isLinked(path, status) else { continue }
      if from.stamp(of: path)?.identity == FileStamp(status).identity {
        progress.record.linked[path] = .init(status)
      } else {
        try? to.removeTree(path)
      }
    }
  }

  private func hasInodes(for count: Int) -> Bool {
    var volume = statvfs()
    // Btrfs has no fixed number of inodes.
    guard fstatvfs(to.root.descriptor, &volume) == 0, volume.f_files > 0 else { return true }
    return volume.f_favail > count + Self.spareInodes
  }

  private mutating func saveRecord() {
    progress.record.isLeft = files.canCarry
    progress.record.save(for: files.tree, at: deployment.path)
  }

  // MARK: One entry

  private mutating func carry(_ path: [UInt8]) {
    guard let status = try? from.status(of: path) else { return }
    let isDatabase = databaseFiles.contains(path)
    let database = FileNaming.database(ofJournal: path)
    do throws(FileError) {
      if isDatabase, let database, from.stamp(of: database) != nil,
        !ForwardingLink.exists(at: database, in: from)
      {
        return try postpone(path)
      }
      // The process that holds the lock will delete its rollback journal, under the old name.
      if let database, isDatabase, WriteAheadFile(path) == nil, FilesInUse.isLocked(database, in: to) {
        return
      }
      guard try makeParents(of: path), try vacate(path, for: status) else {
        return progress.claimed.append(path)
      }
      // Under two names, SQLite would keep two journals for one database.
      if !status.isDirectory, !isDatabase, link(path, status) {
        progress.record.linked[path] = .init(status)
      } else {
        try move(path, status)
      }
    } catch {
      if error.code == .noSpace, !progress.isSwitched {
        progress.lacksSpace = true
        progress.deferred.append(path)
      } else if from.stamp(of: path) != nil {
        progress.refused.append(path)
      }
    }
  }

  /// Keeps a journal beside its database, which has not moved.
  private mutating func postpone(_ path: [UInt8]) throws(FileError) {
    guard !progress.isSwitched else { throw from.changed(path) }
    progress.deferred.append(path)
  }

  /// Creates the missing parents with the modes that they have in the source, and if possible with the owners.
  /// - Returns: `false` if the target has a file in the place of one.
  private func makeParents(of path: [UInt8]) throws(FileError) -> Bool {
    if (try? to.parent(of: path)) != nil { return true }
    for directory in BytePath(path).parents {
      ForwardingLink.remove(at: directory, in: to)
      if let existing = try? to.status(of: directory) {
        guard existing.isDirectory else { return false }
        continue
      }
      let model = try from.status(of: directory)
      try InPlaceSwitch.makeDirectory(directory, in: to, of: deployment)
      let created = try to.file(directory)
      if fchown(created.descriptor, model.st_uid, model.st_gid) != 0 {
        _ = fchown(created.descriptor, .max, model.st_gid)
      }
      _ = try created.setMode(UInt16(model.st_mode & 0o7777), path: to.display(directory))
    }
    return true
  }

  /// Frees the path in the target, unless its version, its check or the new process claims it.
  private func vacate(_ path: [UInt8], for status: stat) throws(FileError) -> Bool {
    guard let occupant = try? to.status(of: path), !ForwardingLink.exists(at: path, in: to) else {
      return true
    }
    let own = BytePath(path).withoutSlash + (occupant.isDirectory ? [UInt8(ascii: "/")] : [])
    let isClaimed = isLate || !targetFiles.lacks(own)
    if occupant.isDirectory, status.isDirectory, isClaimed {
      // An empty directory claims nothing, but the seal has its mode.
      let (parent, name) = try to.parent(of: path)
      guard withCString(name, { unlinkat(parent.descriptor, $0, AT_REMOVEDIR) }) == 0 else {
        throw .system("remove", path: to.display(path))
      }
      to.forget()
      if !isLate {
        _ = try from.file(path).setMode(UInt16(occupant.st_mode & 0o7777), path: from.display(path))
      }
      return true
    }
    if isClaimed { return false }
    let isBuilt =
      occupant.isDirectory
      ? targetRecord.built.keys.contains { $0.starts(with: own) } : targetRecord.isBuilt(own, occupant)
    // A check that starts the application creates an empty database or log, which must not replace the real one.
    let isData =
      databaseFiles.contains(path) || FileNaming.isLog(path) || FilesInUse.isLevelDB(path, in: from)
    if isBuilt, !isData { return false }
    if !isBuilt, (try? to.names(in: own))?.isEmpty != true {
      try SetAside(root: deployment.root).displace(own, of: to, named: target)
    }
    try to.removeTree(own)
    for file in FilesInUse.files(ofDatabase: own) where targetRecord.built[file] != nil && isData {
      try to.removeTree(file)
    }
    return true
  }

  private func link(_ path: [UInt8], _ status: stat) -> Bool {
    guard let (source, name) = try? from.parent(of: path), let parent = try? to.parent(of: path).directory
    else {
      return false
    }
    if status.st_mode & S_IFMT == S_IFLNK, let text = retargetedText(ofLink: path) {
      return withCString(text) { text in withCString(name) { symlinkat(text, parent.descriptor, $0) } } == 0
    }
    return withCString(name) { linkat(source.descriptor, $0, parent.descriptor, $0, 0) } == 0
  }

  /// An absolute link into its own tree, such as Laravel's `public/storage`, would break when that tree is removed.
  /// - Returns: the text that leads into the target; `nil` for any other link.
  private func retargetedText(ofLink path: [UInt8]) -> [UInt8]? {
    guard let text = try? FileReader(from).target(of: path), let top = PathText.resolved(deployment.path)
    else {
      return nil
    }
    let old: [UInt8] = PathText.bytes("\(top)/\(Deployment.place(of: files.tree))/")
    let new: [UInt8] = PathText.bytes("\(top)/\(Deployment.place(of: target))/")
    return text.starts(with: old) ? new + text.dropFirst(old.count) : nil
  }

  private mutating func move(_ path: [UInt8], _ status: stat) throws(FileError) {
    defer { from.forget() }
    ForwardingLink.remove(at: path, in: to)
    let (source, name) = try from.parent(of: path)
    let parent = try to.parent(of: path).directory
    func makeLink(in directory: OpenFile) -> Bool {
      withCString(ForwardingLink.text(at: path, to: target)) { text in
        withCString(name) { symlinkat(text, directory.descriptor, $0) }
      } == 0
    }
    if !makeLink(in: parent) || !source.exchange(name, with: name, in: parent) {
      let failure = FileError.system("move", path: from.display(path))
      ForwardingLink.remove(at: path, in: to)
      // NFS exchanges nothing.
      guard failure.errorNumber == EINVAL || failure.code == .noSpace else { throw failure }
      guard progress.isSwitched else {
        progress.lacksSpace = progress.lacksSpace || failure.code == .noSpace
        return progress.deferred.append(path)
      }
      guard withCString(name, { renameat(source.descriptor, $0, parent.descriptor, $0) }) == 0 else {
        throw .system("move", path: from.display(path))
      }
      _ = makeLink(in: source)
    }
    progress.record.moved[BytePath(path).withoutSlash] = .init(status)
  }

  /// Whether the live tree has the file as the handover linked it.
  private func isUnchanged(_ path: [UInt8]) -> Bool {
    guard let status = try? to.status(of: path) else { return false }
    return progress.record.linked[path] == .init(status)
  }

  /// Carries a file that the old process has saved by a rename.
  private mutating func replaceUnchanged(_ path: [UInt8]) -> Bool {
    guard isUnchanged(path), let status = try? from.status(of: path), from.exchange(path, with: to) else {
      return false
    }
    // The source now has the former content, which the record covers.
    guard (try? from.removeTree(path)) != nil, let (source, name) = try? from.parent(of: path),
      let parent = try? to.parent(of: path).directory
    else { return true }
    _ = withCString(name) { linkat(parent.descriptor, $0, source.descriptor, $0, 0) }
    progress.record.linked[path] = .init(status)
    return true
  }
}
