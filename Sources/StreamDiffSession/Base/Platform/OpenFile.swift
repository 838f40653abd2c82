import CLinux
package import Glibc
import StreamDiffCore

/// An open file descriptor, closed when its last owner goes.
package final class OpenFile: Sendable {
  package let descriptor: Int32
  package init(owning descriptor: Int32) { self.descriptor = descriptor }
  deinit { close(descriptor) }

  /// - Parameter path: for the error message, as in the other functions.
  package func status(path: @autoclosure () -> String) throws(FileError) -> stat {
    var status = stat()
    guard fstat(descriptor, &status) == 0 else { throw .system("fstat", path: path()) }
    return status
  }

  /// - Returns: false where the file system does not keep such a mode.
  package func setMode(_ mode: UInt16, path: @autoclosure () -> String) throws(FileError) -> Bool {
    if fchmod(descriptor, mode_t(mode)) == 0 { return true }
    guard errno == EPERM || errno == ENOTSUP || errno == ENOSYS else { throw .system("chmod", path: path()) }
    return false
  }

  /// Reads until `buffer` is full or the file ends.
  ///
  /// - Returns: the number of bytes read; less than `buffer` holds only at the end of the file.
  package func read(
    into buffer: UnsafeMutableRawBufferPointer, at offset: UInt64, path: @autoclosure () -> String
  ) throws(FileError) -> Int {
    var done = 0
    while done < buffer.count {
      let count = pread(
        descriptor, buffer.baseAddress! + done, buffer.count - done, off_t(offset) + off_t(done))
      if count < 0 {
        if errno == EINTR { continue }
        throw .system("read", path: path())
      }
      if count == 0 { break }
      done += count
    }
    return done
  }

  /// Writes all of `bytes`.
  package func write(
    _ bytes: UnsafeRawBufferPointer, at offset: UInt64, path: @autoclosure () -> String
  ) throws(FileError) {
    var done = 0
    while done < bytes.count {
      let count = pwrite(
        descriptor, bytes.baseAddress! + done, bytes.count - done, off_t(offset) + off_t(done))
      if count < 0 {
        if errno == EINTR { continue }
        throw .system("write", path: path())
      }
      done += count
    }
  }
}

/// Identifies one version of a file: every write and every replacement makes another stamp.
package struct FileStamp: Hashable {
  package struct Identity: Hashable {
    let device: UInt64
    package let inode: UInt64
  }

  /// Valid until the file system is unmounted. A cache file has a name in its place; see `StoredDevices`.
  package var device: UInt64
  private let inode: UInt64
  package let size: UInt64
  /// The number of the inode's names.
  package let links: UInt64
  /// In nanoseconds, modulo 2^64.
  package let modified: UInt64
  package let changed: UInt64

  package init(_ status: stat) {
    func nanoseconds(_ time: timespec) -> UInt64 {
      UInt64(truncatingIfNeeded: time.tv_sec &* 1_000_000_000 &+ time.tv_nsec)
    }
    device = UInt64(status.st_dev)
    inode = UInt64(status.st_ino)
    size = UInt64(status.st_size)
    links = UInt64(status.st_nlink)
    modified = nanoseconds(status.st_mtim)
    changed = nanoseconds(status.st_ctim)
  }

  package init?(from reader: inout LittleEndianReader) {
    guard let device = reader.u64(), let inode = reader.u64(), let size = reader.u64(),
      let links = reader.u64(),
      let modified = reader.u64(), let changed = reader.u64()
    else { return nil }
    self.device = device
    self.inode = inode
    self.size = size
    self.links = links
    self.modified = modified
    self.changed = changed
  }

  package func append(to bytes: inout [UInt8]) {
    for number in [device, inode, size, links, modified, changed] { bytes.append(littleEndian: number) }
  }

  package var identity: Identity { Identity(device: device, inode: inode) }

  /// Whether `status` shows the same inode without a write since. Its names may have changed.
  package func hasSameData(as status: stat) -> Bool { hasSameData(as: FileStamp(status)) }

  package func hasSameData(as other: FileStamp) -> Bool {
    identity == other.identity && size == other.size && modified == other.modified
  }

  package func hash(into hasher: inout Hasher) { hasher.combine(inode) }
}

/// Pauses before the second, third and last attempt to read a file that changes: most writers are done soon.
package let pausesWhileChanging: [Duration] = [.milliseconds(20), .milliseconds(100), .milliseconds(400)]

/// Calls `read` again, up to three times, while it fails with `FileError.Code.changed`. Suspends during the pauses.
package func retryWhileChanging<Value: Sendable>(_ read: () async throws -> Value) async throws -> Value {
  for pause in pausesWhileChanging {
    do {
      return try await read()
    } catch let error as FileError where error.code == .changed {
      try await Task.sleep(for: pause)
    }
  }
  return try await read()
}

/// Lends a path or name to a C function, with a NUL at its end.
package func withCString<Result>(
  _ bytes: some Collection<UInt8>, _ body: (UnsafePointer<CChar>) -> Result
) -> Result {
  withCString(ArraySlice(bytes), body)
}

/// Other modules would run the loop of a generic function unspecialized.
package func withCString<Result>(_ bytes: ArraySlice<UInt8>, _ body: (UnsafePointer<CChar>) -> Result)
  -> Result
{
  withUnsafeTemporaryAllocation(of: CChar.self, capacity: bytes.count + 1) { buffer in
    var end = 0
    for byte in bytes {
      buffer.initializeElement(at: end, to: CChar(bitPattern: byte))
      end += 1
    }
    buffer.initializeElement(at: end, to: 0)
    return body(UnsafePointer(buffer.baseAddress!))
  }
}

/// The limit of `ulimit -f`, or `.max` without one. A write beyond it would kill the process.
package var fileSizeLimit: UInt {
  var limit = rlimit()
  getrlimit(__rlimit_resource_t(RLIMIT_FSIZE.rawValue), &limit)
  return limit.rlim_cur
}

extension OpenFile {
  /// - Returns: fewer than `count` bytes only at the end of the file.
  package func bytes(at offset: UInt64, count: Int, path: @autoclosure () -> String = "") throws(FileError)
    -> [UInt8]
  {
    var bytes = [UInt8](repeating: 0, count: count)
    let length = try bytes.withUnsafeMutableBufferPointer { buffer throws(FileError) in
      try read(into: UnsafeMutableRawBufferPointer(buffer), at: offset, path: path())
    }
    bytes.removeLast(count - length)
    return bytes
  }

  package func write(_ bytes: [UInt8], at offset: UInt64, path: @autoclosure () -> String) throws(FileError) {
    try bytes.withUnsafeBufferPointer { buffer throws(FileError) in
      try write(UnsafeRawBufferPointer(buffer), at: offset, path: path())
    }
  }
}

/// System calls that take a name. After a failure, `errno` has the reason. A file that they create is private.
extension OpenFile {
  package static func opening(_ path: String, _ flags: Int32) -> OpenFile? {
    let descriptor = open(PathText.cString(path), flags | O_CLOEXEC, 0o600)
    return descriptor < 0 ? nil : OpenFile(owning: descriptor)
  }

  /// Opens an entry of this directory.
  package func openEntry(_ name: ArraySlice<UInt8>, _ flags: Int32) -> OpenFile? {
    let entry = withCString(name) { openat(descriptor, $0, flags | O_CLOEXEC, 0o600) }
    return entry < 0 ? nil : OpenFile(owning: entry)
  }

  /// The status of an entry of this directory. It does not follow a link.
  package func status(ofEntry name: ArraySlice<UInt8>) -> stat? {
    var status = stat()
    return withCString(name) { fstatat(descriptor, $0, &status, AT_SYMLINK_NOFOLLOW) } == 0 ? status : nil
  }

  /// Removes a file or link from this directory, and ignores a failure.
  package func removeEntry(_ name: [UInt8]) { _ = withCString(name) { unlinkat(descriptor, $0, 0) } }

  /// `nil` unless this is a regular file of the present user. Anybody may have left another file under a known name.
  package var ownStatus: stat? {
    guard let status = try? status(path: ""), status.isFile, status.st_uid == geteuid() else { return nil }
    return status
  }
}

extension stat {
  /// Whether it is a regular file.
  package var isFile: Bool { st_mode & S_IFMT == S_IFREG }
  package var isDirectory: Bool { st_mode & S_IFMT == S_IFDIR }
}
