import Glibc

/// A file of this machine.
final class PosixFile: File {
  let path: String
  private let descriptor: Descriptor

  init(opening path: String, _ mode: FileMode) throws(StorageError) {
    let flags: CInt
    switch mode {
    case .read: flags = O_RDONLY | O_NONBLOCK
    case .write: flags = O_RDWR | O_NONBLOCK
    case .replace: flags = O_RDWR | O_NONBLOCK | O_CREAT | O_TRUNC
    }
    self.path = path
    // Checked before it is opened, since opening a device may have effects, and again afterwards, since the path may
    // have changed. O_NONBLOCK keeps `open` from waiting; regular files ignore it.
    var status = stat()
    if stat(path, &status) == 0 { try Self.requireRegular(status, path) }
    guard let descriptor = Descriptor(path, flags) else {
      throw StorageError(errno: errno, creating: flags & O_CREAT != 0, path: path, "open")
    }
    self.descriptor = descriptor
    guard fstat(self.descriptor.number, &status) == 0 else {
      throw StorageError(errno: errno, path: path, "fstat")
    }
    try Self.requireRegular(status, path)
  }

  private static func requireRegular(_ status: stat, _ path: String) throws(StorageError) {
    let kind: String
    switch status.st_mode & S_IFMT {
    case S_IFREG: return
    case S_IFDIR: kind = "directory"
    case S_IFIFO: kind = "FIFO"
    case S_IFSOCK: kind = "socket"
    default: kind = "device"
    }
    throw StorageError(.io, path: path, "is a \(kind), and must be a regular file")
  }

  func size() throws(StorageError) -> UInt64 {
    var status = stat()
    guard fstat(descriptor.number, &status) == 0 else {
      throw StorageError(errno: errno, path: path, "fstat")
    }
    return UInt64(status.st_size)
  }

  func read(into buffer: UnsafeMutableRawBufferPointer, at offset: UInt64) throws(StorageError) -> Int {
    var done = 0
    while done < buffer.count {
      let rest = UnsafeMutableRawBufferPointer(rebasing: buffer[done...])
      let count = pread(descriptor.number, rest.baseAddress, rest.count, off_t(offset) + off_t(done))
      if count == 0 { break }
      if count < 0 && errno == EINTR { continue }
      guard count > 0 else {
        let code = errno
        var error = StorageError(errno: code, path: path, offset: offset + UInt64(done), "read")
        // A bad sector, or a checksum of the file system: these bytes are lost.
        if code == EIO { error.code = .damaged }
        throw error
      }
      done += count
    }
    return done
  }

  func write(_ bytes: UnsafeRawBufferPointer, at offset: UInt64, _ point: ChangePoint) throws(StorageError) {
    var done = 0
    while done < bytes.count {
      let rest = UnsafeRawBufferPointer(rebasing: bytes[done...])
      let count = pwrite(descriptor.number, rest.baseAddress, rest.count, off_t(offset) + off_t(done))
      if count < 0 && errno == EINTR { continue }
      guard count > 0 else {
        throw StorageError(
          errno: errno, path: path, offset: offset + UInt64(done), "write (\(point.rawValue))")
      }
      done += count
    }
  }

  func write(gathering parts: [UnsafeRawBufferPointer], at offset: UInt64, _ point: ChangePoint)
    throws(StorageError)
  {
    var rest = parts[...]
    var position = offset
    while !rest.isEmpty {
      let vectors = rest.prefix(Int(UIO_MAXIOV)).map {
        iovec(iov_base: UnsafeMutableRawPointer(mutating: $0.baseAddress), iov_len: $0.count)
      }
      var written = pwritev(descriptor.number, vectors, CInt(vectors.count), off_t(position))
      if written < 0 && errno == EINTR { continue }
      guard written >= 0 else {
        throw StorageError(errno: errno, path: path, offset: position, "write (\(point.rawValue))")
      }
      // After a short call, `write` completes the parts, or reports the cause.
      for part in rest.prefix(vectors.count) {
        let done = min(written, part.count)
        try write(UnsafeRawBufferPointer(rebasing: part[done...]), at: position + UInt64(done), point)
        written -= done
        position += UInt64(part.count)
      }
      rest = rest.dropFirst(vectors.count)
    }
  }

  func allocate(_ bytes: UInt64, _ point: ChangePoint) throws(StorageError) {
    var code: CInt
    repeat { code = posix_fallocate(descriptor.number, 0, off_t(bytes)) } while code == EINTR
    guard code == 0 else {
      throw StorageError(errno: code, path: path, "allocate \(bytes) bytes (\(point.rawValue))")
    }
  }

  func sync(_ point: SyncPoint) throws(StorageError) {
    // Never repeated after a failure other than EINTR: the kernel drops pages that it could not write.
    while fdatasync(descriptor.number) != 0 {
      guard errno == EINTR else { throw StorageError(errno: errno, path: path, "sync (\(point.rawValue))") }
    }
  }
}

extension File {
  /// The default for files in memory joins the parts.
  public func write(gathering parts: [UnsafeRawBufferPointer], at offset: UInt64, _ point: ChangePoint)
    throws(StorageError)
  {
    var joined: [UInt8] = []
    for part in parts { joined.append(contentsOf: part) }
    try joined.withBytes { (bytes) throws(StorageError) in try write(bytes, at: offset, point) }
  }
}

/// An open file descriptor, closed with its owner, also if the owner's initializer throws.
struct Descriptor: ~Copyable {
  let number: CInt

  /// - Returns: `nil` when `open` failed; errno says why.
  init?(_ path: String, _ flags: CInt) {
    number = Glibc.open(path, flags | O_CLOEXEC, 0o666)
    if number < 0 { return nil }
  }

  deinit { if number >= 0 { close(number) } }
}
