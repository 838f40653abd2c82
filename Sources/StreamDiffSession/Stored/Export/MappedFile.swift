import CLinux
import Glibc

/// The bytes of an export: a mapped file, or an array.
package protocol ExportBytes: Sendable {
  var count: Int { get }
  /// - Parameter range: within `count`, and not empty.
  func lend<Value>(_ range: Range<Int>, to body: (UnsafeRawBufferPointer) throws -> Value) throws -> Value
}

extension [UInt8]: ExportBytes {
  package func lend<Value>(_ range: Range<Int>, to body: (UnsafeRawBufferPointer) throws -> Value) throws
    -> Value
  {
    try self[range].withUnsafeBytes { try body($0) }
  }
}

/// A read-only mapping of a regular file.
package final class MappedFile: ExportBytes, @unchecked Sendable {  // the mapping is never written
  /// MADV_POPULATE_READ, from Linux 5.14 on.
  private static let populate: Int32 = 22

  package let count: Int
  private let path: String
  private let start: UnsafeMutableRawPointer

  convenience init(_ path: String) throws {
    // Without O_NONBLOCK, opening a pipe would wait for a writer.
    let descriptor = open(PathText.cString(path), O_RDONLY | O_CLOEXEC | O_NONBLOCK)
    guard descriptor >= 0 else { throw FileError.system("open", path: path) }
    try self.init(OpenFile(owning: descriptor), path: path)
  }

  package init(_ file: OpenFile, path: String) throws {
    defer { withExtendedLifetime(file) {} }
    let status = try file.status(path: path)
    guard status.isFile else {
      throw FileError(.io, path: path, "is not a regular file")
    }
    guard let start = mmap(nil, max(1, Int(status.st_size)), PROT_READ, MAP_SHARED, file.descriptor, 0),
      Int(bitPattern: start) != -1
    else { throw FileError.system("mmap", path: path) }
    count = Int(status.st_size)
    self.path = path
    self.start = start
  }

  deinit { munmap(start, max(1, count)) }

  package func lend<Value>(_ range: Range<Int>, to body: (UnsafeRawBufferPointer) throws -> Value) throws
    -> Value
  {
    let first = range.lowerBound - range.lowerBound % Int(getpagesize())
    // Reading the pages in first turns a bad sector or a truncation into an error instead of SIGBUS.
    if madvise(start + first, range.upperBound - first, Self.populate) != 0, errno == EFAULT || errno == EIO {
      throw ExportDamage(path: path, offset: range.lowerBound, detail: "the file cannot be read")
    }
    defer { madvise(start + first, range.upperBound - first, MADV_DONTNEED) }
    return try body(UnsafeRawBufferPointer(start: start + range.lowerBound, count: range.count))
  }
}
