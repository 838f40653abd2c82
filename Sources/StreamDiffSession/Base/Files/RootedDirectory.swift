package import Glibc
import StreamDiffCore

/// Opens files and directories below a root directory, one path component at a time and never through a symbolic link,
/// so that neither a hostile record nor a race can lead outside. The parent directories of the last path stay open,
/// because paths come in order. Not thread-safe.
///
/// Only a source with `TreeLocation.copiedLinks` is read through its links, and then seems to have none.
package final class RootedDirectory {
  /// The most parent directories that stay open; deeper trees open some of them again.
  private static let maximumOpen = 64
  /// O_PATH, which Swift does not import.
  package static let pathOnly: Int32 = 0o10_000_000

  package let root: OpenFile
  /// The root's path as the user wrote it, for messages.
  package let name: String
  package let singleFile: TreeLocation.SingleFile?
  package let secrets: SecretSearch?
  package let isReleased: Bool
  package let asksForWriters: Bool
  private let links: LinkResolver?
  /// Open directories, each in the one before, with the lengths of their paths.
  private var chain: [(end: Int, directory: OpenFile)] = []
  /// Begins with the path of each directory in `chain`.
  private var chainPath: ArraySlice<UInt8> = []

  package init(root: OpenFile, at location: TreeLocation) {
    self.root = root
    name = location.path
    singleFile = location.file
    secrets = location.secrets
    isReleased = location.isReleased
    asksForWriters = location.asksForWriters
    links = location.copiedLinks.map(LinkResolver.init)
  }

  package var followsLinks: Bool { links != nil }
  private var noFollow: Int32 { followsLinks ? 0 : O_NOFOLLOW }

  /// Opens the root directory. The last component of its path may be a link, as a user expects.
  package convenience init(opening location: TreeLocation) throws(FileError) {
    self.init(root: try location.openDirectory(location.file == nil ? O_RDONLY : Self.pathOnly), at: location)
  }

  package convenience init(directory: String) throws(FileError) {
    try self.init(opening: TreeLocation(directory: directory))
  }

  /// Makes a path printable, for messages.
  package func display(_ path: [UInt8]) -> String { "\(name)/\(printable(local(path)))" }

  private func local(_ path: [UInt8]) -> [UInt8] {
    if let singleFile, path == singleFile.name { return singleFile.localName }
    return path.isEmpty ? [UInt8(ascii: ".")] : path
  }

  /// Opens the directory that holds `path`.
  ///
  /// - Returns: that directory, and the last component of `path` without a directory's "/".
  /// - Throws: `.refused` where a parent directory is something else, such as a link; `.changed` where it is gone;
  ///   `.io`.
  package func parent(of path: [UInt8]) throws(FileError) -> (directory: OpenFile, name: ArraySlice<UInt8>) {
    let path = local(path)
    let trimmed = DirectoryKey.isDirectory(path) ? path.dropLast() : path[...]
    guard let slash = trimmed.lastIndex(of: UInt8(ascii: "/")) else { return (root, trimmed) }
    return (try directory(trimmed[..<slash], for: path), trimmed[(slash + 1)...])
  }

  /// Returns the status of what is at `path`, which may be a link.
  package func status(of path: [UInt8]) throws(FileError) -> stat {
    let (parent, name) = try parent(of: path)
    return try status(of: path, named: name, in: parent)
  }

  package func status(of path: [UInt8], named name: ArraySlice<UInt8>, in parent: OpenFile) throws(FileError)
    -> stat
  {
    if let links {
      guard let status = try links.status(of: name, in: parent, path: display(path)) else { throw gone(path) }
      return status
    }
    guard let status = parent.status(ofEntry: name) else {
      throw errno == ENOENT ? gone(path) : .system("stat", path: display(path))
    }
    return status
  }

  /// As `status(of:)`, but with one system call, which follows a link in place of a parent directory. The caller must
  /// therefore check the parents too, or compare the result with a known stamp.
  package func directStatus(of path: [UInt8]) throws(FileError) -> stat {
    guard !followsLinks, singleFile == nil,
      let status = root.status(ofEntry: DirectoryKey.isDirectory(path) ? path.dropLast() : local(path)[...])
    else { return try status(of: path) }
    return status
  }

  package func isFollowedLink(_ name: ArraySlice<UInt8>, in parent: OpenFile) -> Bool {
    followsLinks && LinkResolver.target(of: name, in: parent) != nil
  }

  /// Opens the file at `path` for reading.
  ///
  /// - Throws: `.changed` when it is gone or is a link; what `parent(of:)` throws.
  package func file(_ path: [UInt8]) throws(FileError) -> OpenFile {
    // O_NONBLOCK: the file may have become a pipe meanwhile.
    try openEntry(path, O_RDONLY | O_NONBLOCK)
  }

  /// Opens an entry of any type for `Inode`, without access to its content.
  package func handle(_ path: [UInt8]) throws(FileError) -> OpenFile {
    try openEntry(path, Self.pathOnly | (DirectoryKey.isDirectory(path) ? O_DIRECTORY : 0))
  }

  package func openEntry(_ path: [UInt8], _ flags: Int32) throws(FileError) -> OpenFile {
    let (parent, name) = try parent(of: path)
    guard let file = parent.openEntry(name, flags | noFollow) else {
      if errno == ENOENT { throw gone(path) }
      if errno == ELOOP { throw changed(path) }
      throw .system("open", path: display(path))
    }
    try links?.check(file, path: display(path))
    return file
  }

  /// Lists the names in `directory` ("" or ending in "/"), "." and ".." excepted.
  package func names(in directory: [UInt8]) throws(FileError) -> [[UInt8]] {
    let (parent, name) = try parent(of: directory)
    return try Self.names(
      in: parent, name: name, followsLink: followsLinks, path: display(directory))
  }

  /// Lists a directory without a system call for each entry, if the file system reports types.
  /// - Returns: paths, which end in "/" for directories.
  package func entries(in directory: [UInt8]) throws(FileError) -> [(path: [UInt8], inode: UInt64)] {
    let (parent, name) = try parent(of: directory)
    return try Self.list(parent, name: name, followsLink: false, path: display(directory)) {
      name, type, inode in
      let path = directory + name
      let isDirectory =
        type == DT_UNKNOWN ? ((try? status(of: path))?.st_mode ?? 0) & S_IFMT == S_IFDIR : type == DT_DIR
      return (isDirectory ? path + [UInt8(ascii: "/")] : path, inode)
    }
  }

  /// Lists the names in the directory `name` of `parent`, "." and ".." excepted.
  ///
  /// - Parameter path: for messages.
  package static func names(
    in parent: OpenFile, name: ArraySlice<UInt8> = [UInt8(ascii: ".")], followsLink: Bool = false,
    path: @autoclosure () -> String
  ) throws(FileError) -> [[UInt8]] {
    try list(parent, name: name, followsLink: followsLink, path: path()) { name, _, _ in name }
  }

  /// Lists a directory as `names` does, with the type and the inode number of each `dirent`.
  static func list<Entry>(
    _ parent: OpenFile, name: ArraySlice<UInt8>, followsLink: Bool, path: @autoclosure () -> String,
    as make: (_ name: [UInt8], _ type: UInt8, _ inode: UInt64) -> Entry
  ) throws(FileError) -> [Entry] {
    let descriptor = withCString(name) {
      openat(parent.descriptor, $0, O_RDONLY | O_DIRECTORY | (followsLink ? 0 : O_NOFOLLOW) | O_CLOEXEC)
    }
    guard descriptor >= 0 else { throw .system("open", path: path()) }
    guard let stream = fdopendir(descriptor) else {
      defer { close(descriptor) }
      throw .system("open", path: path())
    }
    defer { closedir(stream) }
    var names: [Entry] = []
    while true {
      errno = 0
      guard let entry = readdir(stream) else {
        guard errno == 0 else { throw .system("list", path: path()) }
        return names
      }
      let start = MemoryLayout<dirent>.offset(of: \.d_name)!
      let text = (UnsafeRawPointer(entry) + start).assumingMemoryBound(to: UInt8.self)
      let name = Array(UnsafeBufferPointer(start: text, count: strlen(UnsafePointer(OpaquePointer(text)))))
      if name.count > 2 || name.contains(where: { $0 != UInt8(ascii: ".") }) {
        names.append(make(name, entry.pointee.d_type, UInt64(entry.pointee.d_ino)))
      }
    }
  }

  package func changed(_ path: [UInt8]) -> FileError {
    FileError(.changed, path: display(path), "changed while it was read; try again when it rests")
  }

  private func gone(_ path: [UInt8]) -> FileError {
    FileError(.changed, path: display(path), "is gone; it was there a moment ago")
  }

  /// Closes the parent directories: some were renamed or replaced, and must be opened again.
  package func forget() { chain.removeAll() }

  /// - Parameter path: a prefix of `fullPath`.
  private func directory(_ path: ArraySlice<UInt8>, for fullPath: [UInt8]) throws(FileError) -> OpenFile {
    let slash = UInt8(ascii: "/")
    var shared = 0
    while shared < min(path.count, chainPath.count), path[shared] == chainPath[shared] { shared += 1 }
    while let end = chain.last?.end, end > shared || fullPath[end] != slash { chain.removeLast() }
    chainPath = path
    var current = chain.last?.directory ?? root
    for component in path[(chain.last?.end ?? 0)...].split(separator: slash) {
      guard let next = current.openEntry(component, O_RDONLY | O_DIRECTORY | noFollow) else {
        if errno == ENOTDIR || errno == ELOOP {
          var error = FileError(
            .refused, path: display(fullPath), "refused: \(printable(component)) on its way is no directory")
          error.errorNumber = ENOTDIR
          throw error
        }
        if errno == ENOENT { throw FileError(.changed, path: display(fullPath), "its directory is gone") }
        throw .system("open \(printable(component)) on the way", path: display(fullPath))
      }
      current = next
      // Beyond the limit a directory is open only until its child is.
      if chain.count < Self.maximumOpen { chain.append((component.endIndex, current)) }
    }
    return current
  }
}
