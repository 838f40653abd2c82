import Glibc

extension OpenFile {
  /// IOV_MAX.
  private static let maximumParts = 1024

  /// Writes all of `parts`, one after the other, with few system calls.
  func write(
    gathering parts: [UnsafeRawBufferPointer], at offset: UInt64, path: @autoclosure () -> String
  ) throws(FileError) {
    var (next, offset) = (0, offset)
    while next < parts.count {
      let vectors = parts[next..<min(next + Self.maximumParts, parts.count)].map {
        iovec(iov_base: UnsafeMutableRawPointer(mutating: $0.baseAddress), iov_len: $0.count)
      }
      var written = pwritev(descriptor, vectors, Int32(vectors.count), off_t(offset))
      if written < 0 {
        if errno == EINTR { continue }
        throw .system("write", path: path())
      }
      for part in parts[next..<next + vectors.count] {
        (next, offset, written) = (next + 1, offset + UInt64(part.count), written - part.count)
        guard written < 0 else { continue }
        // The call has ended before or within this part.
        let rest = UnsafeRawBufferPointer(rebasing: part.suffix(-written))
        try write(rest, at: offset - UInt64(rest.count), path: path())
        break
      }
    }
  }
}
