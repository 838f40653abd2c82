import NIOCore
import StreamDiffCore
import StreamDiffStorage

/// An optional file in the data directory whose content has ages, which keep growing while the server is down.
///
///     CRC32C of the rest u32 | Unix time of the ages in milliseconds u64 | content
///
/// Integers are little-endian.
struct DatedFile: Sendable {
  let path: String
  let files: any FileSystem

  /// Blocks.
  /// - Returns: `nil` if there is no file.
  func read(limit: Int) throws -> (content: ByteBuffer, age: Duration)? {
    guard let bytes = try files.readFile(path, limit: limit) else { return nil }
    var buffer = ByteBuffer(bytes: ChecksumPlace.first.content(of: bytes) ?? [])
    guard let saved: UInt64 = buffer.readInteger(endianness: .little) else {
      throw StorageError(.damaged, path: path, "the checksum does not match")
    }
    let clock = UnixTime.milliseconds
    return (buffer, .milliseconds(clock - min(saved, clock)))
  }

  /// Blocks.
  func write(_ content: ByteBuffer) throws {
    let dated = [UInt8](littleEndian: UnixTime.milliseconds) + content.readableBytesView
    try files.replaceFile(path, with: ChecksumPlace.first.adding(to: dated))
  }
}
