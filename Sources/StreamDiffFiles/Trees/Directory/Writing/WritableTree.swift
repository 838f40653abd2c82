import CLinux
import Glibc
import StreamDiffCore

/// Makes, renames and removes single names below a directory. A directory without write permission gets it for the time
/// being, and is listed in `opened`.
final class WritableTree {
  /// Why a name is not free.
  enum Obstacle: Equatable {
    case directory
    /// A name that exists, and that the file system takes for the same.
    case sameName([UInt8])

    var reason: String {
      switch self {
      case .directory: "a directory that stays has this name"
      case .sameName(let other):
        "to the file system its name is the same as \(printable(other)), which exists"
      }
    }
  }

  let tree: RootedDirectory
  /// Directories that were made writable. The caller removes them when it has set their modes again.
  var opened: Set<[UInt8]> = []
  /// `nil` for a pull that undoes all local changes.
  var edits: EditGuard?
  /// Is called right after an old file has gained or lost a name, with the status that it had right before.
  var didChangeNames: ((stat) -> Void)?
  private var written: UnsyncedChanges
  /// `nil` in a deployment, whose next tree is not visible.
  private let mark: UnsyncedMark?
  private var isMarked: Bool = false
  /// Whether a deployment's next tree has the `UnsyncedMark`, because files have got their own names before their sync.
  private var hasEarlyNames: Bool = false
  private var background: BackgroundSync?
  /// The kernel reports a lost write only once, so a later sync that succeeds proves nothing.
  private var syncFailure: FileError?
  /// The group of a destination that has the set-group-id bit.
  private lazy var sharedGroup: gid_t? = (try? tree.status(of: [])).flatMap {
    $0.st_mode & S_ISGID != 0 ? $0.st_gid : nil
  }

  /// - Parameters:
  ///   - mayBeUnsynced: the directory itself, or earlier changes in it, may not be durable yet.
  ///   - syncsOnlyData: see `UnsyncedChanges`.
  init(_ tree: RootedDirectory, mayBeUnsynced: Bool, syncsOnlyData: Bool = false) {
    self.tree = tree
    written = UnsyncedChanges(areAllKnown: !mayBeUnsynced, isOnlyData: syncsOnlyData)
    mark = syncsOnlyData ? nil : UnsyncedMark(of: tree)
  }

  /// Call this before a change that the next scan would see.
  private func setMark() {
    guard !isMarked, let mark else { return }
    mark.set()
    isMarked = true
  }

  /// Syncs the visible changes, if there are any, and removes the `UnsyncedMark`.
  func clearMark() throws(FileError) {
    if isMarked { try finish() }
  }

  /// Makes every change so far durable, and removes the `UnsyncedMark`.
  func finish() throws(FileError) {
    try sync()
    if isMarked { mark?.remove() }
    isMarked = false
  }

  private func parent(of path: [UInt8]) throws(FileError) -> (directory: OpenFile, name: ArraySlice<UInt8>) {
    let (directory, name) = try tree.parent(of: path)
    try written.note(directory, path: tree.display(path))
    return (directory, name)
  }

  /// Includes a change of data or metadata, which the caller makes, in the next `sync`.
  func noteChange(of path: [UInt8]) throws(FileError) {
    // Every round of an archive notes all directories, and the mark would change the time of the top one.
    if !path.isEmpty, !DirectoryKey.isDirectory(path) { setMark() }
    let (parent, name) = try parent(of: path)
    written.note(name, in: parent)
  }

  /// Makes every change so far durable.
  func sync() throws(FileError) {
    try waitForSync()
    do { try written.take().sync(path: tree.name) } catch {
      syncFailure = error
      throw error
    }
  }

  /// Begins to make every change so far durable, and returns once the previous sync has ended.
  func beginSync() throws(FileError) {
    try waitForSync()
    background = BackgroundSync(written.take(), path: tree.name)
  }

  var isSyncing: Bool { background?.hasEnded == false }

  /// Waits until the changes before the last `beginSync` are durable.
  ///
  /// - Throws: the error of any earlier sync.
  func waitForSync() throws(FileError) {
    if let syncFailure { throw syncFailure }
    try background?.wait()
  }

  /// Gives a temporary file its final name.
  ///
  /// - Parameter old: `nil` if no scan or operation has found anything of this name.
  /// - Returns: what has the name; the file then keeps its temporary one.
  func rename(_ temporary: [UInt8], to path: [UInt8], replacing old: DirectoryEntry?) throws(FileError)
    -> Obstacle?
  {
    let (parent, name) = try parent(of: path)
    setMark()
    if old == nil {
      let status = withCString(temporary) { temporary in
        withCString(name) { streamdiff_rename_new(parent.descriptor, temporary, $0) }
      }
      if status == 0 { return nil }
      if let other = try sameName(as: name, in: parent, of: path) { return .sameName(other) }
    }
    if old == nil || edits?.undoesEdits == false { try edits?.check(path, holds: old) }
    let status = withCString(temporary) { temporary in
      changingNames(of: name, in: parent) { renameat(parent.descriptor, temporary, parent.descriptor, $0) }
    }
    if status == 0 { return nil }
    if errno == EISDIR || errno == ENOTEMPTY || errno == EEXIST { return .directory }
    // Some file systems return ENOENT for a name with ":".
    let isName = [EINVAL, ENOENT, EILSEQ, ENAMETOOLONG].contains(errno)
    throw .system(isName ? "the file system does not take this name" : "rename", path: tree.display(path))
  }

  /// Makes a system call that links, unlinks or replaces `name`.
  private func changingNames(
    of name: ArraySlice<UInt8>, in parent: OpenFile, _ call: (UnsafePointer<CChar>) -> Int32
  ) -> Int32 {
    withCString(name) { name in
      var before = stat()
      guard let didChangeNames, fstatat(parent.descriptor, name, &before, AT_SYMLINK_NOFOLLOW) == 0 else {
        return call(name)
      }
      let result = call(name)
      if result == 0, before.isFile { didChangeNames(before) }
      return result
    }
  }

  /// Finds a file whose name is the same to the file system. Some do not distinguish case, or how a letter is composed.
  ///
  /// - Returns: the name in the directory's listing; nil where that is `name` itself, or nothing has it.
  private func sameName(
    as name: ArraySlice<UInt8>, in parent: OpenFile, of path: [UInt8]
  ) throws(FileError) -> [UInt8]? {
    guard parent.status(ofEntry: name) != nil else { return nil }
    let names = try RootedDirectory.names(in: parent, path: tree.display(path))
    if names.contains(where: { $0.elementsEqual(name) }) { return nil }
    let folded = String(decoding: name, as: UTF8.self).lowercased()
    // Swift strings that differ only in composition are equal.
    return names.first { String(decoding: $0, as: UTF8.self).lowercased() == folded } ?? Array(name)
  }

  /// Makes a directory, unless there is one. Replaces a file or link of that name.
  ///
  /// - Parameters:
  ///   - isNew: no scan or operation has found a directory of this name.
  ///   - old: the file or link that is known to have the name.
  /// - Returns: what has the name and stays.
  func makeDirectory(_ path: [UInt8], isNew: Bool, replacing old: DirectoryEntry? = nil) throws(FileError)
    -> Obstacle?
  {
    if isNew {
      setMark()
      lendGroup(to: path)
    }
    var obstacle: Obstacle?
    try openingParent(of: path) { () throws(FileError) in
      let (parent, name) = try self.parent(of: path)
      let make = { withCString(name) { mkdirat(parent.descriptor, $0, 0o700) } == 0 }
      written.note(name, in: parent)
      if make() { return }
      guard errno == EEXIST else { throw .system("mkdir", path: tree.display(path)) }
      if isNew, let other = try sameName(as: name, in: parent, of: path) {
        obstacle = .sameName(other)
        return
      }
      if try tree.status(of: path).isDirectory { return }
      try edits?.check(Array(path.dropLast()), holds: old)
      guard changingNames(of: name, in: parent, { unlinkat(parent.descriptor, $0, 0) }) == 0, make() else {
        throw .system("replace by a directory", path: tree.display(path))
      }
    }
    return obstacle
  }

  /// Creates a file or link with `create`, in the directory of `path`.
  ///
  /// - Returns: the result of `create`, which is not negative.
  func make(
    beside path: [UInt8], named temporary: [UInt8],
    _ create: (_ parent: Int32, _ name: UnsafePointer<CChar>) -> Int32
  ) throws(FileError) -> Int32 {
    lendGroup(to: path)
    var result: Int32 = -1
    try openingParent(of: path) { () throws(FileError) in
      let (parent, _) = try self.parent(of: path)
      result = withCString(temporary) { create(parent.descriptor, $0) }
      guard result >= 0 else { throw .system("create", path: tree.display(path)) }
      written.note(temporary, in: parent)
    }
    return result
  }

  /// The directory in which another thread is to create the file of `path`. Call `noteNew` once that is written.
  /// - Parameter isNamed: whether the file gets its own name at once.
  func directory(forNew path: [UInt8], isNamed: Bool) throws(FileError) -> OpenFile {
    if isNamed, !exchange(&hasEarlyNames, with: true) { UnsyncedMark(of: tree).set() }
    lendGroup(to: path)
    return try tree.parent(of: path).directory
  }

  /// Call it when each file that got its own name at once has been synced or removed.
  func endEarlyNames() {
    if exchange(&hasEarlyNames, with: false) { UnsyncedMark(of: tree).remove() }
  }

  /// Includes a new file in the next `sync`.
  func noteNew(_ name: [UInt8], in directory: OpenFile) throws(FileError) {
    try written.note(directory, path: tree.name)
    written.note(name, in: directory)
  }

  /// Gives the file at `path` the further name `spare`. On a file system without hard links it loses its old name.
  func addName(_ spare: [UInt8], to path: [UInt8]) throws(FileError) {
    let (directory, name) = try parent(of: path)
    _ = try make(beside: spare, named: Array(BytePath(spare).name)) { parent, new in
      changingNames(of: name, in: directory) { old in
        linkat(directory.descriptor, old, parent, new, 0) == 0
          ? 0 : renameat(directory.descriptor, old, parent, new)
      }
    }
  }

  /// Removes the file, link or empty directory at `path`, unless it is gone or has become something else.
  func remove(_ path: [UInt8]) throws(FileError) {
    setMark()
    try openingParent(of: path) { () throws(FileError) in
      let parent: OpenFile
      let name: ArraySlice<UInt8>
      do throws(FileError) {
        (parent, name) = try self.parent(of: path)
      } catch {
        // The parent directory is gone or has become something else.
        guard error.code == .refused || error.code == .changed else { throw error }
        return
      }
      let flags = DirectoryKey.isDirectory(path) ? AT_REMOVEDIR : 0
      guard changingNames(of: name, in: parent, { unlinkat(parent.descriptor, $0, flags) }) != 0 else {
        return
      }
      switch errno {
      case ENOENT, ENOTDIR, EISDIR: return  // gone, or replaced by the sender's entry
      case ENOTEMPTY, EEXIST:
        throw .system("cannot be removed: it holds entries that stay", path: tree.display(path))
      default: throw .system("remove", path: tree.display(path))
      }
    }
    if DirectoryKey.isDirectory(path) { tree.forget() }
  }

  /// Lends the set-group-id bit to the directory of `path`, which has the keyspace's mode, so that a new entry gets
  /// `sharedGroup`.
  private func lendGroup(to path: [UInt8]) {
    guard let sharedGroup else { return }
    let directory = BytePath(path).parent
    guard !directory.isEmpty, !opened.contains(directory), let parent = try? tree.parent(of: path).directory,
      let status = try? parent.status(path: ""), status.st_gid == sharedGroup, status.st_mode & S_ISGID == 0
    else { return }
    setMark()
    if fchmod(parent.descriptor, status.st_mode & 0o7777 | S_ISGID) == 0 { opened.insert(directory) }
  }

  /// Runs `body`. Where it fails because the directory of `path` may not be written, changes its mode and runs it
  /// again.
  private func openingParent(
    of path: [UInt8], _ body: () throws(FileError) -> Void
  ) throws(FileError) {
    do {
      try body()
    } catch {
      let directory: [UInt8] = BytePath(path).parent
      guard error.errorNumber == EACCES, !directory.isEmpty,
        let (parent, _) = try? tree.parent(of: path),
        fchmod(parent.descriptor, sharedGroup == nil ? 0o700 : 0o700 | S_ISGID) == 0
      else { throw error }
      opened.insert(directory)
      try body()
    }
  }

  /// - Returns: false where the file system does not keep such a mode.
  func setMode(_ mode: UInt16, of path: [UInt8]) throws(FileError) -> Bool {
    setMark()
    let (parent, name) = try parent(of: path)
    written.note(name, in: parent)
    let flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW
    var directory = parent.openEntry(name, flags)
    // A directory that its owner may not read: he may change that.
    if directory == nil, errno == EACCES,
      withCString(name, { fchmodat(parent.descriptor, $0, 0o700, AT_SYMLINK_NOFOLLOW) }) == 0
    {
      directory = parent.openEntry(name, flags)
    }
    guard let directory else { throw .system("open", path: tree.display(path)) }
    return try directory.setMode(mode, path: tree.display(path))
  }
}

extension FileError {
  /// Errors that every other entry would meet too: the disk is full, broken, gone or read-only.
  private static let diskErrors: Set<Int32> = [
    ENOSPC, EDQUOT, EIO, EROFS, ENODEV, ENXIO, ESTALE, ENOTCONN, ETIMEDOUT, ENOMEM, EMFILE, ENFILE, EINTR,
  ]

  /// Whether the error concerns only the entry at `path`: others can still be written, read or removed.
  func concernsOneEntry(_ path: [UInt8]) -> Bool {
    if code == .incomplete || code == .changed { return true }
    // The root directory may not be written.
    if errorNumber == EACCES, BytePath(path).parent.isEmpty { return false }
    return errorNumber != 0 && !Self.diskErrors.contains(errorNumber)
  }
}
