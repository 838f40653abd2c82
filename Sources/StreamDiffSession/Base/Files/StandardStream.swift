import Glibc

/// Standard input and output as files of NDJSON.
public enum StandardStream {
  /// The path that stands for them. (A file of that name is `./-`.)
  public static let name = "-"
}

/// Copies standard input, which can be read only once, into a temporary file. It copies in steps, so that its reader can refuse
/// the beginning without waiting for the end. Calls block.
package struct SpooledInput: Sendable {
  /// How long `copy` waits for further input before it asks whether to return.
  private static let patience: Duration = .milliseconds(100)

  package let spill: SpillFile
  /// The bytes that the file has.
  package private(set) var count: UInt64 = 0
  package private(set) var hasEnded: Bool = false

  package init() throws(FileError) { spill = try SpillFile() }

  /// Copies until the file has `size` bytes or the input ends. It also returns, perhaps with nothing, if that takes long.
  package mutating func copy(upTo size: UInt64) throws(FileError) {
    let deadline: ContinuousClock.Instant = .now + Self.patience
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 20, alignment: 16)
    defer { buffer.deallocate() }
    while count < size, !hasEnded, .now < deadline, StandardInput.isReadable(within: Self.patience) {
      let found = read(STDIN_FILENO, buffer.baseAddress, min(buffer.count, Int(clamping: size - count)))
      if found < 0, errno == EINTR || errno == EAGAIN { continue }
      guard found >= 0 else { throw .system("read", path: "standard input") }
      try spill.write(UnsafeRawBufferPointer(rebasing: buffer[..<found]), at: count)
      count += UInt64(found)
      hasEnded = found == 0
    }
  }
}
