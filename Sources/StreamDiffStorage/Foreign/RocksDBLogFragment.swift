import StreamDiffCore

/// The header of a fragment in a RocksDB WAL or MANIFEST. Such a file consists of 32 KiB blocks, and a record of one or more
/// fragments within them:
///
///     masked CRC32C u32 | length u16 | type u8 | in a recycled file: file number u32 | payload
///
/// Types 1 to 4 are a complete record and its first, middle and last fragment. Types 5 to 8 are the same in a recycled file. The
/// checksum covers everything from the type on. The rest of a block that is too short for a header is padding.
struct RocksDBLogFragment {
  static let blockBytes = 32 << 10
  static let headerBytes = 7
  static let recycledHeaderBytes = 11

  let type: UInt8
  /// `nil` if the type has no file number.
  private(set) var fileNumber: UInt32?
  /// By the header's length, so it may end beyond the bytes.
  let payload: Range<Int>
  private let start: Int
  private let checksum: UInt32

  /// - Returns: `nil` if the bytes end within the header.
  init?(in bytes: [UInt8], at start: Int, mayBeRecycled: Bool = true) {
    var reader = LittleEndianReader(bytes[start...])
    guard let checksum = reader.u32(), let length = reader.u16(), let type = reader.u8() else { return nil }
    if mayBeRecycled, (5...8).contains(type) || type == 11 || type == 131 {
      guard let number = reader.u32() else { return nil }
      fileNumber = number
    }
    let first = bytes.count - reader.remaining
    (self.start, self.checksum, self.type, payload) = (start, checksum, type, first..<first + Int(length))
  }

  /// - Parameter end: overrides the length in the header.
  func isValid(in bytes: [UInt8], endingAt end: Int? = nil) -> Bool {
    let end = end ?? payload.upperBound
    return end <= bytes.count && CRC32C(bytes.span.extracting(start + 6..<end).bytes).masked == checksum
  }
}
