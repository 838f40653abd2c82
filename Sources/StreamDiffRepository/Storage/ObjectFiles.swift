import CLinux
import Glibc
import StreamDiffCore
package import StreamDiffFiles

/// The blocking file operations of a `DirectoryStore`.
package struct ObjectFiles: Sendable {
  /// A synced file that does not have its final name yet. Its lock shows that the writer is alive.
  package struct Upload: Sendable {
    package let name: String
    package let file: OpenFile
  }

  private static let lockName = "tmp/lock"
  /// A repository has two levels. The bound keeps a listing of the wrong directory from exhausting the stack.
  private static let deepestLevel = 32

  let address: RepositoryAddress
  let root: String

  package init(address: RepositoryAddress, root: String) { (self.address, self.root) = (address, root) }

  // MARK: Reading

  /// - Returns: `nil` if the object does not exist.
  func status(of name: String) throws -> stat? {
    var status = stat()
    if stat(path(name), &status) == 0 { return status }
    guard errno == ENOENT else { throw failure("read", name) }
    return nil
  }

  func read(_ name: String, limit: Int) throws -> [UInt8] {
    let (file, size) = try openObject(name)
    guard size <= limit else { throw address.tooLarge(name, limit: limit) }
    return try read(0..<size, of: file, name)
  }

  func read(_ name: String, range: Range<Int>) throws -> [UInt8] {
    let (file, size) = try openObject(name)
    guard range.upperBound <= size else { throw address.truncated(name, range: range) }
    return try read(range, of: file, name)
  }

  private func openObject(_ name: String) throws -> (OpenFile, size: Int) {
    // O_NONBLOCK keeps a FIFO from blocking the open.
    let descriptor = open(path(name), O_RDONLY | O_NONBLOCK | O_CLOEXEC)
    guard descriptor >= 0 else { throw errno == ENOENT ? address.missing(name) : failure("read", name) }
    let file = OpenFile(owning: descriptor)
    var status = stat()
    guard fstat(descriptor, &status) == 0 else { throw failure("read", name) }
    guard status.st_mode & S_IFMT == S_IFREG else {
      throw ObjectStoreError(.missing, "\(address.describe(name)) is not a regular file")
    }
    return (file, status.st_size)
  }

  private func read(_ range: Range<Int>, of file: OpenFile, _ name: String) throws -> [UInt8] {
    let bytes = try [UInt8](unsafeUninitializedCapacity: range.count) { buffer, count in
      count = try file.read(
        into: UnsafeMutableRawBufferPointer(start: buffer.baseAddress, count: range.count),
        at: UInt64(range.lowerBound), path: address.describe(name))
    }
    guard bytes.count == range.count else { throw address.truncated(name, range: range) }
    return bytes
  }

  // MARK: Writing

  package func stage(_ bytes: [UInt8], for name: String) throws -> Upload {
    try createDirectory(Self.parent(of: "\(root)/\(name)"))
    try createDirectory("\(root)/tmp")
    let upload = try createUpload()
    do {
      try bytes.withUnsafeBytes { try upload.file.write($0, at: 0, path: address.describe(name)) }
      guard fsync(upload.file.descriptor) == 0 else { throw failure("sync", name) }
    } catch {
      discard(upload)
      throw error
    }
    return upload
  }

  private func createUpload() throws -> Upload {
    while true {
      let name = ObjectName.uploadPrefix + String(UInt64.random(in: 0 ... .max), radix: 16)
      let descriptor = open(path(name), O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o666)
      guard descriptor >= 0 else { throw failure("create", name) }
      let upload = Upload(name: name, file: OpenFile(owning: descriptor))
      // Until the file is locked, a prune may take it for a leftover and delete it.
      let isLocked = flock(descriptor, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK
      if isLocked, try status(of: name) != nil { return upload }
      discard(upload)
    }
  }

  func publish(_ upload: Upload, as name: String) throws {
    if ObjectName.isMutable(name), let former = try status(of: name) { advanceTime(of: upload, past: former) }
    guard rename(path(upload.name), path(name)) == 0 else { throw failure("write", name) }
    try sync(directory: Self.parent(of: "\(root)/\(name)"))
  }

  /// Removes an upload unless it was published.
  func discard(_ upload: Upload) { unlink(path(upload.name)) }

  /// nginx derives a tag from a file's size and its time in whole seconds. Two heads with the same tag would hide the second
  /// from a reader that polls.
  private func advanceTime(of upload: Upload, past former: stat) {
    var status = stat()
    guard fstat(upload.file.descriptor, &status) == 0, status.st_mtim.tv_sec <= former.st_mtim.tv_sec else {
      return
    }
    let later = timespec(tv_sec: former.st_mtim.tv_sec &+ 1, tv_nsec: 0)
    futimens(upload.file.descriptor, [later, later])
  }

  /// - Returns: `nil` while another writer holds the lock.
  func tryLock() throws -> OpenFile? {
    // NFS needs a writable file for an exclusive lock. Locally, another user's read-only file will do.
    var descriptor = open(path(Self.lockName), O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o666)
    if descriptor < 0, errno == EACCES {
      descriptor = open(path(Self.lockName), O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC)
    }
    guard descriptor >= 0 else { throw failure("lock", Self.lockName) }
    let file = OpenFile(owning: descriptor)
    if flock(descriptor, LOCK_EX | LOCK_NB) == 0 { return file }
    guard errno == EWOULDBLOCK else { throw failure("lock", Self.lockName) }
    return nil
  }

  func delete(_ name: String) throws {
    if ObjectName.isLeftover(name) {
      try withAbandonedUpload(name) { try remove(name) }
    } else {
      try remove(name)
    }
  }

  private func remove(_ name: String) throws {
    guard unlink(path(name)) == 0 || errno == ENOENT else { throw failure("delete", name) }
  }

  /// Runs `body` unless the upload's writer is alive.
  private func withAbandonedUpload(_ name: String, _ body: () throws -> Void) rethrows {
    guard let (file, _) = try? openObject(name), flock(file.descriptor, LOCK_SH | LOCK_NB) == 0 else {
      return
    }
    defer { flock(file.descriptor, LOCK_UN) }
    try body()
  }

  /// Creates a directory and its missing parents, durably.
  private func createDirectory(_ directory: String) throws {
    let path = PathText.cString(directory)
    if access(path, F_OK) == 0 { return }
    let parent = Self.parent(of: directory)
    if errno == ENOENT, parent != directory { try createDirectory(parent) }
    guard mkdir(path, 0o777) == 0 || errno == EEXIST else { throw failure("create", path: directory) }
    try sync(directory: parent)
  }

  private func sync(directory: String) throws {
    let descriptor = open(PathText.cString(directory), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard descriptor >= 0 else { throw failure("open", path: directory) }
    defer { close(descriptor) }
    // Some network file systems cannot sync a directory, and commit a rename before they acknowledge it.
    guard fsync(descriptor) == 0 || errno == EINVAL else { throw failure("sync", path: directory) }
  }

  // MARK: Listing

  /// Lists regular files, except the lock and the uploads of running writers. It follows no symbolic link.
  func list(prefix: String) throws -> [ListedObject] {
    var objects: [ListedObject] = []
    try collect(in: "", level: 0, prefix: prefix, into: &objects)
    return objects
  }

  private func collect(in folder: String, level: Int, prefix: String, into objects: inout [ListedObject])
    throws
  {
    guard level < Self.deepestLevel else { return }
    guard let stream = opendir(path(folder)) else {
      // Only root may read `lost+found`, which is there if the repository has a file system to itself.
      if errno == ENOENT || folder == "lost+found/" { return }
      throw failure("list", folder)
    }
    defer { closedir(stream) }
    while let entry = try nextEntry(of: stream, folder) {
      let name = folder + entry
      var status = stat()
      guard lstat(path(name), &status) == 0 else {
        if errno == ENOENT { continue }
        throw failure("list", name)
      }
      if status.st_mode & S_IFMT == S_IFDIR {
        guard name.utf8.starts(with: prefix.utf8) || prefix.utf8.starts(with: "\(name)/".utf8) else {
          continue
        }
        try collect(in: name + "/", level: level + 1, prefix: prefix, into: &objects)
      } else if status.st_mode & S_IFMT == S_IFREG, name.utf8.starts(with: prefix.utf8), name != Self.lockName
      {
        guard objects.count < StorageLimits.listedObjects else { throw address.tooManyObjects }
        let object = ListedObject(name: name, size: status.st_size)
        if ObjectName.isLeftover(name) {
          withAbandonedUpload(name) { objects.append(object) }
        } else {
          objects.append(object)
        }
      }
    }
  }

  private func nextEntry(of stream: OpaquePointer, _ folder: String) throws -> String? {
    while true {
      errno = 0
      guard let entry = readdir(stream) else {
        guard errno == 0 else { throw failure("list", folder) }
        return nil
      }
      let start = UnsafeRawPointer(entry) + MemoryLayout<dirent>.offset(of: \.d_name)!
      let name = PathText.string(cString: start.assumingMemoryBound(to: CChar.self))
      if name != ".", name != ".." { return name }
    }
  }

  // MARK: Paths and errors

  private func path(_ name: String) -> [CChar] { PathText.cString("\(root)/\(name)") }

  private static func parent(of path: String) -> String {
    let bytes = Array(path.utf8)
    return bytes.lastIndex(of: UInt8(ascii: "/")).map {
      String(decoding: bytes[..<max(1, $0)], as: UTF8.self)
    } ?? "."
  }

  private func failure(_ action: String, _ name: String) -> ObjectStoreError {
    failure(action, path: "\(root)/\(name)")
  }

  /// Describes the system call that has just failed.
  private func failure(_ action: String, path: @autoclosure () -> String) -> ObjectStoreError {
    let number = errno
    let detail = "cannot \(action) \(printable(PathText.bytes(path()))): \(String(cString: strerror(number)))"
    if number == ENOSPC || number == EDQUOT { return .full(detail) }
    return ObjectStoreError([EACCES, EPERM, EROFS].contains(number) ? .denied : .failed, detail)
  }
}
