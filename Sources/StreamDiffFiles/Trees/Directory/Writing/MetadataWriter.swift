import Glibc
import StreamDiffCore

/// The part of a pull that changes no content: modes, the permissions of replaced files, and an archive's attributes and
/// hard links.
///
/// Every pull of an archive restores times, hard links, pipes, sockets and `user.*` attributes. Owners, other
/// attributes and devices need `--archive`, because they would let a writer create setuid programs. A replaced file
/// never keeps set-id bits or capabilities.
final class MetadataWriter {
  enum Update {
    case unchanged
    case changed
    case needsRewrite
  }

  private let disk: WritableTree
  private let partialFiles: PartialFiles
  private let withPrivileges: Bool
  private var tree: RootedDirectory { disk.tree }
  private var storesModes: [dev_t: Bool] = [:]
  private var lastProbe: (directory: [UInt8], permissions: Permissions)?

  /// Files and directories whose mode the file system does not keep.
  var withoutMode: Set<[UInt8]> = []
  /// Entries that were written without some of their attributes.
  private(set) var unrestored = SkippedEntries()
  /// Files that lack some `Permissions` of the file that they replaced.
  private(set) var altered = SkippedEntries()

  init(_ disk: WritableTree, _ partialFiles: PartialFiles, withPrivileges: Bool) {
    self.disk = disk
    self.partialFiles = partialFiles
    self.withPrivileges = withPrivileges
  }

  /// Gives an existing file or link a new record without copying it, if the content is the same.
  ///
  /// An inode with several names is not changed: they may lie outside the destination, as in a `cp -al` backup.
  func update(_ old: DirectoryEntry, to record: DirectoryRecord, in content: PendingContent) throws(FileError)
    -> Update
  {
    let before = old.record
    guard before.content == record.content, before.attributes?.special == record.attributes?.special else {
      return .needsRewrite
    }
    if let partner = old.attributes?.firstName {
      // Only a new inode separates two names.
      guard (content[partner]?.attributes?.firstName ?? partner) == record.attributes?.firstName else {
        return .needsRewrite
      }
    }
    if isCurrent(old, for: record) { return .unchanged }
    guard let file = try? record.attributes == nil ? tree.file(old.path) : tree.handle(old.path) else {
      return .needsRewrite
    }
    let inode = Inode(file: file, name: tree.display(old.path))
    let status = try file.status(path: inode.name)
    guard FileStamp(status) == old.stamp else { return .needsRewrite }
    let isRoot = geteuid() == 0
    let isChangeable = status.st_nlink == 1 && (isRoot || status.st_uid == geteuid())
    if !isChangeable, try storesModes(beside: old.path, on: status.st_dev) { return .needsRewrite }

    try disk.noteChange(of: old.path)
    guard record.attributes != nil else {
      let mode = record.restorable(withPrivileges: false).mode
      _ = try file.setMode(mode, path: inode.name)
      let now = try file.status(path: inode.name).st_mode
      if now & 0o7777 != mode { withoutMode.insert(old.path) }
      if old.accessListBits != nil, (now ^ status.st_mode) & 0o70 != 0 { altered.add(old.path, "ACL mask") }
      return now == status.st_mode ? .unchanged : .changed
    }
    try restore(record, of: old.path, on: file)
    let after = try file.status(path: inode.name)
    let isSame =
      after.st_mode == status.st_mode && FileAttributes(after) == FileAttributes(status)
      && (try? inode.extendedAttributes()) == old.attributes?.extended
    return isSame ? .unchanged : .changed
  }

  /// Whether an existing entry has everything of `record` that this pull restores, apart from hard links.
  func isCurrent(_ entry: DirectoryEntry, for record: DirectoryRecord) -> Bool {
    let wanted = record.restorable(withPrivileges: withPrivileges)
    var present = entry.record
    present.attributes?.firstName = record.attributes?.firstName
    // An ACL of the destination's own, such as an inherited one, does not excuse a wider mode.
    if !withPrivileges, present.accessList != record.accessList {
      present.attributes?.extended.removeAll(where: \.isPrivileged)
    }
    return present.restorable(withPrivileges: withPrivileges) == wanted
  }

  /// Sets the mode and attributes of a complete file. Unless the pull restores owners, the file takes over the
  /// `Permissions` of the one that it replaces.
  func finish(file assembly: FileAssembly, replaces: Bool) throws(FileError) {
    guard let file = assembly.target?.file else { preconditionFailure("a finished file is open") }
    let (path, record) = (assembly.path, assembly.record)
    let mode = record.restorable(withPrivileges: false).mode
    var lost: [String] = []
    if replaces, !withPrivileges, let old = try permissions(of: path) {
      let oldMode = old.mode & ~DirectoryRecord.setIDBits
      lost = try old.apply(to: file, mode: mode, path: tree.display(path))
      if tree.singleFile != nil, !lost.isEmpty {
        var error = FileError(
          .refused, path: tree.display(path),
          "a new file cannot keep its \(lost.joined(separator: ", ")); pull as its owner, or remove it first")
        error.errorNumber = EPERM
        throw error
      }
      var all = lost + (oldMode == old.mode ? [] : ["set-id bits"])
      if old.hasCapabilities { all.append("capabilities") }
      if old.accessList != nil, record.accessList == nil, (old.mode ^ mode) & 0o70 != 0 {
        all.append("ACL mask")
      }
      if !all.isEmpty { altered.add(path, all.joined(separator: ", ")) }
    }
    if lost.isEmpty, try !file.setMode(mode, path: tree.display(path)) { withoutMode.insert(path) }
    try restore(record, of: path, on: file)
  }

  /// - Returns: `nil` if there is no regular file at `path`.
  private func permissions(of path: [UInt8]) throws(FileError) -> Permissions? {
    guard let status = try? tree.status(of: path), status.isFile else { return nil }
    let file = if let readable = try? tree.file(path) { readable } else { try tree.handle(path) }
    return try Permissions(of: file, path: tree.display(path))
  }

  /// Whether the file at `location` may become `entry` without a change of who has access under that name.
  func canMove(_ location: [UInt8], _ status: stat, to entry: DirectoryEntry, replaces: Bool) -> Bool {
    guard !withPrivileges else { return true }
    guard status.st_mode & mode_t(DirectoryRecord.setIDBits) == 0 else { return false }
    do {
      guard let moved = try permissions(of: location) else { return false }
      guard replaces, var replaced = try permissions(of: entry.path) else {
        if BytePath(location).parent == BytePath(entry.path).parent { return true }
        let new = try permissionsOfNewFile(beside: entry.path)
        return (new.owner, new.group) == (moved.owner, moved.group)
          && new.accessList?.encoded(mode: 0) == moved.accessList?.encoded(mode: 0)
      }
      replaced.mode = moved.mode | replaced.mode & DirectoryRecord.setIDBits
      return replaced == moved
    } catch {
      return false
    }
  }

  /// Tries a new file, once for each run of paths in one directory.
  private func permissionsOfNewFile(beside path: [UInt8]) throws(FileError) -> Permissions {
    let directory = BytePath(path).parent
    if let lastProbe, lastProbe.directory == directory { return lastProbe.permissions }
    let probe = try partialFiles.makeFile(beside: path)
    defer { partialFiles.remove(probe.number, of: path) }
    let permissions = try Permissions(of: probe.file, path: tree.display(path))
    lastProbe = (directory, permissions)
    return permissions
  }

  /// Sets the mode and attributes of an old file that has got the name of `entry`.
  func finish(moved entry: DirectoryEntry) throws(FileError) {
    try disk.noteChange(of: entry.path)
    guard entry.attributes == nil else {
      return try restore(entry.record, of: entry.path, on: tree.handle(entry.path))
    }
    let mode = entry.record.restorable(withPrivileges: false).mode
    if try !tree.file(entry.path).setMode(mode, path: tree.display(entry.path)) {
      withoutMode.insert(entry.path)
    }
  }

  /// Tries a new file, once for each file system. On FAT, for example, a rewrite would not change the mode either.
  private func storesModes(beside path: [UInt8], on device: dev_t) throws(FileError) -> Bool {
    if let known = storesModes[device] { return known }
    let probe = try partialFiles.makeFile(beside: path)
    defer { partialFiles.remove(probe.number, of: path) }
    let file = probe.file
    _ = try file.setMode(0o601, path: tree.display(path))
    let isStored = try file.status(path: tree.display(path)).st_mode & 0o777 == 0o601
    storesModes[device] = isStored
    return isStored
  }

  /// Sets an archive's attributes on `file`, which has or will get the name `path`.
  func restore(_ record: DirectoryRecord, of path: [UInt8], on file: OpenFile) throws(FileError) {
    guard record.attributes != nil else { return }
    let failures = try Inode(file: file, name: tree.display(path)).restore(
      record, withPrivileges: withPrivileges)
    guard !failures.isEmpty else { return }
    unrestored.add(DirectoryKey.listed(path), "could not restore \(failures.joined(separator: ", "))")
  }

  /// Creates a symbolic link or special file under a temporary name.
  /// - Returns: the number in that name.
  func create(_ record: DirectoryRecord, beside path: [UInt8]) throws(FileError) -> UInt64 {
    let special = record.attributes?.special
    let type = special?.fileType ?? S_IFLNK
    let number = try partialFiles.make(beside: path) { parent, name in
      if case .link(let target) = record.content {
        return withCString(target) { symlinkat($0, parent, name) }
      }
      return mknodat(parent, name, type | 0o600, dev_t(special?.device ?? 0))
    }.number
    guard record.attributes != nil else { return number }
    let file = try tree.handle(BytePath(path).parent + TemporaryName.make(number))
    let status = try file.status(path: tree.display(path))
    guard status.st_mode & S_IFMT == type, status.st_nlink == 1 else { throw tree.changed(path) }
    try restore(record, of: path, on: file)
    return number
  }

  /// Sets the mode and attributes of a directory whose entries are final.
  func finish(directory entry: DirectoryEntry) throws(FileError) {
    guard entry.attributes != nil else {
      if try !disk.setMode(entry.mode, of: entry.path) { withoutMode.insert(entry.path) }
      return
    }
    try disk.noteChange(of: entry.path)
    try restore(entry.record, of: entry.path, on: tree.handle(entry.path))
  }

  /// Makes the names of each hard link share one inode. It links only pulled entries whose records agree, so a record
  /// cannot reach any other file.
  /// - Returns: the paths that it replaced.
  func joinHardLinks(in content: DirectoryContent) throws(FileError) -> [[UInt8]] {
    var joined: [[UInt8]] = []
    // Stand-ins for first names that are excluded, skipped or of another version.
    var substitutes: [[UInt8]: DirectoryEntry] = [:]
    for entry in content.entries {
      guard let first = entry.attributes?.firstName else { continue }
      let original = [content.entry(first), substitutes[first]].compactMap(\.self).first {
        $0.isFirstName(of: entry.record)
      }
      guard let original else {
        substitutes[first] = entry
        continue
      }
      do throws(FileError) {
        if try link(entry, to: original) { joined.append(entry.path) }
      } catch {
        guard error.concernsOneEntry(entry.path) else { throw error }
        unrestored.add(
          entry.path, "could not restore the hard link to \(printable(original.path)) (\(error.detail))")
      }
    }
    return joined
  }

  /// - Returns: false if both names have the same inode already.
  private func link(_ entry: DirectoryEntry, to first: DirectoryEntry) throws(FileError) -> Bool {
    let path = entry.path
    let original = first.path
    guard try FileStamp(tree.status(of: path)) != FileStamp(tree.status(of: original)) else { return false }
    try disk.edits?.check(original, holds: first)
    let number = try partialFiles.link(original, beside: path)
    defer { partialFiles.remove(number, of: path) }
    guard try disk.rename(TemporaryName.make(number), to: path, replacing: entry) == nil else {
      throw tree.changed(path)
    }
    return true
  }
}
