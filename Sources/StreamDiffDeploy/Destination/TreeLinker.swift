import CLinux
import Glibc
import StreamDiffCore

/// Makes a second tree with the content of a first: it creates the directories again, and hard-links all other entries.
///
/// The file system must therefore support hard links. A pull copies a file whose mode changes, and a renamed one unless
/// it has at least 64 MiB and its name is new. Trees have mode 755 whatever the umask, so the mode of DEST restricts
/// access. If DEST has the set-group-id bit, all that a pull creates gets its group.
struct TreeLinker {
  /// Is called right after each link, with the status that the file had right before it.
  typealias LinkObserver = (stat) -> Void

  /// Entries that this user may not list or link, and mounts. A pull fetches them again if the keyspace has them.
  private(set) var omitted = SkippedEntries()
  /// What `init(updating:)` has changed, as `KeptScan.update` takes it; `nil` if that is unknown.
  private(set) var changes: [[UInt8]: Bool]?
  /// The directories whose owner or group this user may not give to the copy.
  private var disowned: [(path: [UInt8], original: stat)] = []

  /// Larger files keep their old modification times, because a copy would cost too much time and space.
  private static let largestCopy = 64 << 20
  /// The disk space that copies leave free.
  private static let spareBytes = 8 << 20

  private var source: RootedDirectory
  private let target: RootedDirectory
  private let local: LocalPaths
  private let requiresKept: Bool
  /// The directories of the new tree, parents first, and the trees that they come from.
  private var created: [(path: [UInt8], origin: RootedDirectory)]
  private(set) var linked = 0
  private var lastFailure: FileError?
  private var didLink: LinkObserver?
  /// Set if the files come from a kept tree.
  private var liveTree: String?
  private var beforeEntry: () throws(FileError) -> Void = {}

  /// - Parameters:
  ///   - target: an empty directory on the file system of `current`.
  ///   - requiresKept: whether no excluded path may be omitted.
  ///   - shipped: those of `current`.
  ///   - base: supplies the keyspace's files, so that only the excluded ones come from `current`. With `copies`, small files
  ///     that differ get a new modification time, since an HTTP cache would take an older one for unchanged.
  init(
    linking current: String, into target: String, _ local: LocalPaths, requiresKept: Bool,
    shipped: ShippedFiles, base: (tree: KeptTree, copies: Bool)?, didLink: LinkObserver?
  ) throws(FileError) {
    try self.init(from: base?.tree.path ?? current, to: target, local, requiresKept: requiresKept)
    self.didLink = didLink
    created = [([], source)]
    if let (kept, copies) = base {
      liveTree = current
      try link(copying: copies ? kept.difference.changed : []) {
        DirectoryKey.isDirectory($0) ? !local.contains($0) : kept.files.contains($0)
      }
      try linkKeptEntries(of: current)
    } else {
      try link { [source] in !shipped.staysBehind($0, in: source) }
    }
    // With an empty tree to compare, the deletion guard would let any keyspace through.
    if linked == 0, var failure = lastFailure {
      failure.detail += "; `deploy` needs a file system with hard links"
      throw failure
    }
    try finishDirectories()
  }

  /// Starts a `SpareTree`, which lacks all local paths.
  /// - Parameter visit: takes each entry that it finds and whether it wants that, and a directory before it lists that.
  init(
    sparing current: String, into target: String, _ local: LocalPaths, shipped: ShippedFiles,
    didLink: LinkObserver?, beforeEntry: @escaping () throws(FileError) -> Void,
    visit: ([UInt8], Bool) -> Void
  )
    throws(FileError)
  {
    try self.init(from: current, to: target, local, requiresKept: false)
    self.didLink = didLink
    self.beforeEntry = beforeEntry
    created = [([], source)]
    visit([], true)
    try link { [source] path in
      let isWanted = !local.contains(path) && !shipped.staysBehind(path, in: source)
      visit(path, isWanted)
      return isWanted
    }
    try finishDirectories()
  }

  /// Makes of a spare tree what `init(linking:)` makes of an empty directory.
  /// - Parameter directories: those of `target` that may differ, parents first.
  init(
    updating target: String, in directories: [[UInt8]], from current: String, _ local: LocalPaths,
    requiresKept: Bool, shipped: ShippedFiles, base: (tree: KeptTree, copies: Bool)?
  ) throws(FileError) {
    try self.init(from: base?.tree.path ?? current, to: target, local, requiresKept: requiresKept)
    changes = [:]
    if base != nil { liveTree = current }
    for directory in directories {
      guard let (kept, copies) = base else {
        try update(directory, copying: [], comparesOnlyMode: false) { [source] in
          !shipped.staysBehind($0, in: source)
        }
        continue
      }
      try update(directory, copying: copies ? kept.difference.changed : [], comparesOnlyMode: copies) {
        DirectoryKey.isDirectory($0) ? !local.contains($0) : kept.files.contains($0)
      }
    }
    if base != nil, local.hasKept {
      changes = nil
      try linkKeptEntries(of: current)
    }
    try finishDirectories()
  }

  /// Gives a tree these excluded entries of `current`, and the directories above them.
  init(
    adding paths: Set<[UInt8]>, of current: String, to target: String, _ local: LocalPaths, requiresKept: Bool
  )
    throws(FileError)
  {
    try self.init(from: current, to: target, local, requiresKept: requiresKept)
    let parents = Set(paths.flatMap { BytePath($0).parents })
    try link { paths.contains($0) || parents.contains($0) }
    try finishDirectories()
  }

  private init(from source: String, to target: String, _ local: LocalPaths, requiresKept: Bool)
    throws(FileError)
  {
    (self.local, self.requiresKept, created) = (local, requiresKept, [])
    self.source = try RootedDirectory(directory: source)
    self.target = try RootedDirectory(directory: target)
  }

  private mutating func finishDirectories() throws(FileError) {
    // Children come first, because a directory's mode may forbid access to them.
    for (directory, origin) in created.reversed() where try !copyAttributes(of: directory, from: origin) {
      guard let original = try? origin.status(of: directory),
        let copy = try? self.target.status(of: directory),
        (original.st_uid, original.st_gid) != (copy.st_uid, copy.st_gid)
      else { continue }
      disowned.append((directory, original))
    }
  }

  /// The directories of a new tree, parents first.
  var directories: [[UInt8]] { created.map(\.path) }

  /// The source is always one of the deployment's trees.
  private var sharedDirectory: String {
    "\(PathText.split(PathText.split(source.name).directory).directory)/\(Deployment.shared)"
  }

  /// Says that an application may no longer be able to write to one of its directories.
  var ownerWarning: String? {
    guard let (path, original) = disowned.last(where: { local.isKept($0.path) }) ?? disowned.last else {
      return nil
    }
    let name = path.isEmpty ? "the top directory" : printable(path)
    let others = disowned.count > 1 ? ", like \(disowned.count - 1) more directories" : ""
    return
      "\(name) belongs to \(UserName.of(original.st_uid)) and group \(original.st_gid), but in the new tree to \(UserName.own)\(others): "
      + "if the application writes there, move it to \(sharedDirectory) and give --shared for it"
  }

  private mutating func linkKeptEntries(of current: String) throws(FileError) {
    source = try RootedDirectory(directory: current)
    let parents = local.hasKept ? parentsOfKeptEntries() : []
    try link { [local] in local.isKept($0) || parents.contains($0) }
  }

  /// Makes the names in one directory of the target those of the source.
  /// - Parameter comparesOnlyMode: whether a directory with the right names and mode keeps its other attributes.
  private mutating func update(
    _ directory: [UInt8], copying copied: Set<[UInt8]>, comparesOnlyMode: Bool, _ isWanted: ([UInt8]) -> Bool
  ) throws(FileError) {
    // The update of a parent may have removed it.
    guard let mode = try? target.status(of: directory).st_mode, mode & S_IFMT == S_IFDIR else { return }
    let logs = WriteAheadFiles(in: source, local)
    let wanted = try source.entries(in: directory).filter { isWanted($0.path) && !logs.staysBehind($0.path) }
    var missing = Dictionary(wanted.map { ($0, $1) }) { first, _ in first }
    var stale: [[UInt8]] = []
    for (path, inode) in try target.entries(in: directory) {
      let isRight = missing[path].map { DirectoryKey.isDirectory(path) || $0 == inode } ?? false
      if isRight { missing[path] = nil } else { stale.append(path) }
    }
    if comparesOnlyMode, stale.isEmpty, missing.isEmpty, try source.status(of: directory).st_mode == mode {
      return
    }
    _ = try target.file(directory).setMode(0o700, path: target.display(directory))
    created.append((directory, source))
    if !directory.isEmpty { changes?[Array(directory.dropLast())] = false }
    for path in stale + missing.keys {
      changes?[DirectoryKey.isDirectory(path) ? Array(path.dropLast()) : path] = true
    }
    for path in stale { try target.removeTree(path) }
    try link(below: try fill(Array(missing.keys), copied), copying: copied, isWanted)
  }

  private mutating func link(
    below start: [[UInt8]] = [[]], copying copied: Set<[UInt8]> = [], _ isWanted: ([UInt8]) -> Bool
  ) throws(FileError) {
    let logs = WriteAheadFiles(in: source, local)
    var directories = start
    var next = 0
    while next < directories.count {
      var paths: [[UInt8]] = []
      try omitting(directories[next]) { [source, directory = directories[next]] () throws(FileError) in
        paths = try source.entries(in: directory).map(\.path)
      }
      directories += try fill(paths.filter { isWanted($0) && !logs.staysBehind($0) }, copied)
      next += 1
    }
  }

  /// Gives the target these entries of one directory.
  /// - Returns: the subdirectories, which are still to be filled.
  private mutating func fill(_ paths: [[UInt8]], _ copied: Set<[UInt8]>) throws(FileError) -> [[UInt8]] {
    var subdirectories: [[UInt8]] = []
    for path in paths {
      try beforeEntry()
      if copied.contains(path), copy(path) { continue }
      let isDirectory = DirectoryKey.isDirectory(path)
      var exists = false
      let isCreated = try omitting(isDirectory ? Array(path.dropLast()) : path) {
        [source, target, didLink] () throws(FileError) in
        let (from, name) = try source.parent(of: path)
        let to = try target.parent(of: path).directory
        // `status` throws `.changed` for an entry that is gone since the listing.
        if isDirectory { _ = try source.status(of: path, named: name, in: from) }
        let before = isDirectory || didLink == nil ? nil : try? source.status(of: path, named: name, in: from)
        let result = withCString(name) {
          isDirectory ? mkdirat(to.descriptor, $0, 0o700) : linkat(from.descriptor, $0, to.descriptor, $0, 0)
        }
        if result == 0, let before { didLink?(before) }
        exists = result != 0 && isDirectory && errno == EEXIST
        guard result != 0, !exists else { return }
        let failure = FileError.system(isDirectory ? "mkdir" : "link", path: target.display(path))
        if failure.errorNumber == ENOENT { _ = try source.status(of: path, named: name, in: from) }
        throw failure
      }
      guard isCreated else { continue }
      // The version has a file or a link where the source has excluded files below a directory.
      if exists, (try? target.status(of: path)).map({ $0.st_mode & S_IFMT }) != S_IFDIR { continue }
      if isDirectory { subdirectories.append(path) } else { linked += 1 }
      if isDirectory, !exists { created.append((path, source)) }
    }
    return subdirectories
  }

  private func parentsOfKeptEntries() -> Set<[UInt8]> {
    var parents: Set<[UInt8]> = []
    func isLocal(_ path: [UInt8]) -> Bool {
      guard local.isKept(path) else { return local.contains(path) }
      parents.formUnion(BytePath(path).parents)
      return true
    }
    source.forEachFile(skipping: isLocal) { _, _ in }
    return parents
  }

  /// - Returns: false if the entry has to be linked instead, for example because the disk is nearly full.
  private func copy(_ path: [UInt8]) -> Bool {
    guard let status = try? source.status(of: path), status.st_mode & S_IFMT == S_IFREG,
      status.st_size < Self.largestCopy,
      Deployment.freeBytes(at: target.name) > status.st_size + Self.spareBytes,
      let original = try? source.file(path), let (parent, name) = try? target.parent(of: path)
    else { return false }
    let descriptor = withCString(name) {
      openat(parent.descriptor, $0, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    }
    guard descriptor >= 0 else { return false }
    let file = OpenFile(owning: descriptor)
    defer { extendLifetime((file, original)) }
    let isCopied =
      streamdiff_copy_range(original.descriptor, 0, descriptor, 0, status.st_size) == status.st_size
      && (try? copyAttributes(of: path, from: source)) == true && futimens(descriptor, nil) == 0
    if !isCopied { _ = withCString(name) { unlinkat(parent.descriptor, $0, 0) } }
    if isCopied, let liveTree { ServedTime.advance(of: path, in: target, beyond: liveTree) }
    return isCopied
  }

  /// - Returns: false if `body` failed for a reason that concerns only this entry.
  @discardableResult
  private mutating func omitting(_ path: [UInt8], _ body: () throws(FileError) -> Void) throws(FileError)
    -> Bool
  {
    do {
      try body()
      return true
    } catch {
      if error.code == .changed { return false }
      guard [EPERM, EACCES, EXDEV, EMLINK].contains(error.errorNumber) else { throw error }
      guard !requiresKept || !local.isKept(path) else {
        if let owner = source.foreignOwner(of: path, after: error) {
          throw FileError(
            .refused, path: source.display(path),
            "is excluded and belongs to \(owner), so \(UserName.own) may not link it into the next tree: change its owner, or move it "
              + "to \(sharedDirectory)\(printable(path)) and give --shared \(printable(path)) instead of --exclude"
          )
        }
        throw FileError(
          .refused, path: source.display(path),
          "is excluded, and cannot be linked into the next tree (\(error.detail)): "
            + "move it out of the tree, or use --delete-anyway to deploy without it")
      }
      omitted.add(path, error.detail)
      lastFailure = error
      return false
    }
  }

  /// What the system refuses is left to the pull, which sets and reports the attributes that the keyspace asks for.
  /// - Returns: whether it has refused nothing.
  @discardableResult
  private func copyAttributes(of path: [UInt8], from source: RootedDirectory) throws(FileError) -> Bool {
    guard let original = try? source.handle(path) else { return false }
    let status = try original.status(path: source.display(path))
    var attributes = FileAttributes(status)
    attributes.extended = (try? Inode(file: original, name: source.display(path)).extendedAttributes()) ?? []
    let record = DirectoryRecord(
      mode: UInt16(status.st_mode & 0o7777), content: .directory, attributes: attributes)
    let copy = Inode(file: try target.file(path), name: target.display(path))
    // `restore` needs /proc, and the mode must be right without it.
    _ = try copy.file.setMode(record.mode, path: copy.name)
    return try copy.restore(record, withPrivileges: true).isEmpty
  }
}
