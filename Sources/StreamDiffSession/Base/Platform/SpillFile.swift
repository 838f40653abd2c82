import Glibc
import StreamDiffCore

/// A temporary file for data that does not fit in memory. It has no name, and is gone with its last owner.
package struct SpillFile: Sendable {
  package let file: OpenFile
  /// For error messages.
  package let path: String
  private let isInTMPDIR: Bool

  /// Creates the file in `TMPDIR`, else in /var/tmp, which is made for large files.
  /// - Parameter chosen: another directory.
  package init(in chosen: String? = nil) throws(FileError) {
    let directory = chosen ?? getenv("TMPDIR").map { String(cString: $0) } ?? "/var/tmp"
    isInTMPDIR = chosen == nil
    path = "a temporary file in \(chosen ?? "TMPDIR (\(directory))")"
    var template = PathText.cString("\(directory)/streamdiff-sort-XXXXXX")
    let descriptor = chosen.map(Self.createUnnamed) ?? mkstemp(&template)
    guard descriptor >= 0 else {
      var error = FileError.system("create", path: directory)
      if chosen == nil { error.detail += ": set TMPDIR to a writable directory for temporary files" }
      throw error
    }
    _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
    if chosen == nil { unlink(template) }
    file = OpenFile(owning: descriptor)
  }

  /// Without O_TMPFILE the file has a name for a moment. It is that of a partial file, which scans ignore and pulls remove.
  private static func createUnnamed(in directory: String) -> Int32 {
    let unnamed = open(PathText.cString(directory), 0o20_000_000 | O_DIRECTORY | O_RDWR, 0o600)
    guard unnamed < 0 else { return unnamed }
    let number = String(UInt64.random(in: 1 << 63 ... .max), radix: 16)
    let path = PathText.cString("\(directory)/.streamdiff-\(number).part")
    let descriptor = open(path, O_RDWR | O_CREAT | O_EXCL, 0o600)
    if descriptor >= 0 { unlink(path) }
    return descriptor
  }

  /// The free space of the file's disk; `.max` if it is unknown.
  package var freeBytes: UInt64 {
    var volume = statvfs()
    defer { extendLifetime(file) }
    guard fstatvfs(file.descriptor, &volume) == 0, volume.f_blocks > 0 else { return .max }
    return UInt64(volume.f_bavail) * UInt64(volume.f_frsize)
  }

  package func bytes(in range: Range<Int>) throws -> [UInt8] {
    try [UInt8](unsafeUninitializedCapacity: range.count) { buffer, count in
      let space = UnsafeMutableRawBufferPointer(start: buffer.baseAddress, count: range.count)
      count = try file.read(into: space, at: UInt64(range.lowerBound), path: path)
      guard count == range.count else {
        throw FileError(.changed, path: path, "a temporary file was cut short")
      }
    }
  }

  /// Takes a file that has a name and is written the same way.
  package init(_ file: OpenFile, path: String) { (self.file, self.path, isInTMPDIR) = (file, path, false) }

  func write(_ bytes: UnsafeRawBufferPointer, at offset: UInt64) throws(FileError) {
    do { try file.write(bytes, at: offset, path: path) } catch {
      var failure: FileError = error
      if isInTMPDIR, failure.code == .noSpace {
        failure.detail += ": set TMPDIR to a directory with more free space"
      }
      throw failure
    }
  }
}

/// Appends to a spill file through a buffer.
package struct SpillWriter {
  private static let bufferBytes = 1 << 20

  package let spill: SpillFile
  private(set) var buffer: [UInt8] = []
  private var flushed: UInt64 = 0

  package init(_ spill: SpillFile) {
    self.spill = spill
    buffer.reserveCapacity(Self.bufferBytes + Limits.valueBytes)
  }

  /// The offset in the file at which the next byte is written.
  package var offset: UInt64 { flushed + UInt64(buffer.count) }

  package mutating func append(_ body: (inout [UInt8]) -> Void) throws(FileError) {
    body(&buffer)
    if buffer.count >= Self.bufferBytes { try flush() }
  }

  package mutating func flush() throws(FileError) {
    try buffer.withUnsafeBufferPointer { bytes throws(FileError) in
      try spill.write(UnsafeRawBufferPointer(bytes), at: flushed)
    }
    flushed += UInt64(buffer.count)
    buffer.removeAll(keepingCapacity: true)
  }
}
