import CLinux
import Glibc

/// Reading a hole makes the kernel fill its page cache with zeros, and evicts what other programs need.
extension OpenFile {
  private static let seekData: Int32 = 3
  private static let seekHole: Int32 = 4
  private static let leastHoleBytes: Int64 = 16 << 20
  private static let zfsMagic: UInt32 = 0x2fc1_2fc1
  private static let zfsSettleSeconds: Int = 60

  /// OpenZFS before 2.1.14 and 2.2.2 can report data that it has not written out yet as a hole (CVE-2023-49298).
  func hasLargeHoles(_ status: stat) -> Bool {
    guard Int64(status.st_size) - Int64(status.st_blocks) * 512 >= Self.leastHoleBytes else { return false }
    return streamdiff_file_system_type(descriptor) != Self.zfsMagic
      || time(nil) - status.st_ctim.tv_sec > Self.zfsSettleSeconds
  }

  /// As `read(into:at:path:)`, but a file that has become shorter gives zeros. The caller must compare its status afterwards.
  func readAroundHoles(into buffer: UnsafeMutableRawBufferPointer, at offset: UInt64, path: String)
    throws(FileError) -> Int
  {
    let (first, last) = (off_t(offset), off_t(offset) + off_t(buffer.count))
    func part(_ range: Range<off_t>) -> UnsafeMutableRawBufferPointer {
      UnsafeMutableRawBufferPointer(
        rebasing: buffer[Int(range.lowerBound - first)..<Int(range.upperBound - first)])
    }
    var position = first
    while position < last {
      let found = lseek(descriptor, position, Self.seekData)
      // ENXIO says that no data follows. After any other error, the rest is read.
      let start = found >= 0 ? min(max(found, position), last) : errno == ENXIO ? last : position
      part(position..<start).initializeMemory(as: UInt8.self, repeating: 0)
      guard start < last else { break }
      let hole = lseek(descriptor, start, Self.seekHole)
      let end = hole > start ? min(hole, last) : last
      let count = try read(into: part(start..<end), at: UInt64(start), path: path)
      guard count == end - start else { return Int(start - first) + count }
      position = end
    }
    return buffer.count
  }
}
