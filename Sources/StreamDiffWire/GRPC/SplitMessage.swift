package import NIOCore

/// A received message whose first field may lie in an array of its own.
///
/// A message that spans several reads must be copied together. If its bulk is a leading `bytes` field, the deframer can
/// copy that field straight into the array that the decoded message keeps.
package struct SplitMessage: Sendable {
  /// The value of field 1; `nil` if the message is in one piece.
  package private(set) var leadingField: [UInt8]?
  /// The bytes after `leadingField`, or the complete message.
  package let rest: ByteBuffer

  package init(_ bytes: ByteBuffer) { rest = bytes }

  init(leadingField: [UInt8], rest: ByteBuffer) {
    self.leadingField = leadingField
    self.rest = rest
  }

  /// The size of the complete message.
  package var byteCount: Int {
    guard let leadingField else { return rest.readableBytes }
    return LeadingField.keyBytes + leadingField.count + rest.readableBytes
  }

  /// Returns the message as it arrived. This copies a message that was split.
  package func joined() -> ByteBuffer {
    guard let leadingField else { return rest }
    var bytes = ByteBufferAllocator().buffer(capacity: byteCount)
    bytes.writeInteger(LeadingField.key(length: leadingField.count), endianness: .little)
    bytes.writeBytes(leadingField)
    bytes.writeImmutableBuffer(rest)
    return bytes
  }
}

/// The start of a message that is worth splitting: the tag of a length-delimited field 1, and a length of three bytes.
enum LeadingField {
  static let tag: UInt8 = 1 << 3 | 2
  /// The size of tag and length.
  static let keyBytes = 4
  /// Shorter values are cheap to copy twice. The upper bound limits what a peer can have allocated by announcing it.
  static let lengths = (16 << 10)...(1 << 20)

  /// Returns tag and length as a little-endian number.
  static func key(length: Int) -> UInt32 {
    let (low, middle, high) = (length & 0x7f | 0x80, length >> 7 & 0x7f | 0x80, length >> 14)
    let varint: Int = low | middle << 8 | high << 16
    return UInt32(varint) << 8 | UInt32(tag)
  }

  /// - Returns: the length of the field that `bytes` begin with; `nil` unless they begin with such a key.
  static func length(atStartOf bytes: ByteBuffer) -> Int? {
    guard let found = bytes.getInteger(at: bytes.readerIndex, endianness: .little, as: UInt32.self) else {
      return nil
    }
    let bits = Int(found)
    let (low, middle, high) = (bits >> 8 & 0x7f, bits >> 16 & 0x7f, bits >> 24)
    let length = low | middle << 7 | high << 14
    return lengths.contains(length) && found == key(length: length) ? length : nil
  }
}
