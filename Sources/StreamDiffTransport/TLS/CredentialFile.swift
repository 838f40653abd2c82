import Glibc
import StreamDiffCore

/// Reads and creates the small files of TLS. All functions block.
package enum CredentialFile {
  /// Several times the size of a bundle of all public CAs.
  static let maximumBytes = 1 << 20

  package static func read(_ path: String) throws(TLSError) -> [UInt8] {
    guard let bytes = try readIfPresent(path) else { throw failure("read", path, ENOENT) }
    return bytes
  }

  package static func readIfPresent(_ path: String) throws(TLSError) -> [UInt8]? {
    try readIfPresent(path, maximumBytes: maximumBytes)
  }

  package static func readIfPresent(_ path: String, maximumBytes: Int) throws(TLSError) -> [UInt8]? {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
    if descriptor < 0, errno == ENOENT { return nil }
    guard descriptor >= 0 else { throw failure("read", path) }
    defer { close(descriptor) }
    var status = stat()
    guard fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG else {
      throw TLSError("\(path) is not a regular file")
    }
    guard let bytes = readToEnd(descriptor, limit: maximumBytes) else { throw failure("read", path) }
    if bytes.count <= maximumBytes { return bytes }
    throw TLSError("\(path) is larger than \(ByteSize(UInt64(maximumBytes)))")
  }

  /// Fails if anything exists at `path`, even a dangling link.
  package static func create(_ path: String, _ bytes: [UInt8], mode: UInt32) throws(TLSError) {
    let descriptor = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode)
    if descriptor < 0, errno == EEXIST {
      throw TLSError("\(path) already exists and is never overwritten; choose another name or directory")
    }
    guard descriptor >= 0 else { throw failure("create", path) }
    defer { close(descriptor) }
    errno = ENOSPC  // the cause of a short write, which sets no error
    guard write(descriptor, bytes, bytes.count) == bytes.count, fsync(descriptor) == 0 else {
      defer { unlink(path) }
      throw failure("write", path)
    }
  }

  package static func createParents(of path: String) throws(TLSError) {
    for end in path.indices.dropFirst() where path[end] == "/" {
      let parent = String(path[..<end])
      guard mkdir(parent, 0o755) == 0 || errno == EEXIST else { throw failure("create", parent) }
    }
  }

  package static func names(in directory: String) throws(TLSError) -> [String] {
    guard let stream = opendir(directory) else { throw failure("read", directory) }
    defer { closedir(stream) }
    var names: [String] = []
    while let entry = readdir(stream), let name = entry.pointer(to: \.d_name) {
      names.append(String(cString: UnsafeRawPointer(name).assumingMemoryBound(to: CChar.self)))
    }
    return names.sorted()
  }

  static func failure(_ action: String, _ path: String, _ code: CInt = errno) -> TLSError {
    TLSError("cannot \(action) \(path): \(String(cString: strerror(code)))")
  }
}

extension RolesFile {
  init(_ bytes: [UInt8], path: String) throws(TLSError) {
    do { self = try RolesFile(bytes) } catch { throw TLSError("\(path), \(error)") }
  }
}
