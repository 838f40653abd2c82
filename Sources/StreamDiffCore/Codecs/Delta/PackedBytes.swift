import CZstd

/// Writes the varints and keys of which the delta formats consist.
package struct PackedWriter {
  package var bytes: [UInt8]

  package init(bytes: [UInt8] = []) { self.bytes = bytes }

  package mutating func append(_ number: Int) { Varint.append(number, to: &bytes) }

  /// Appends the lowest bytes of an integer, little-endian.
  package mutating func append(_ integer: UInt64, bytes count: Int) {
    bytes.append(littleEndian: integer)
    bytes.removeLast(8 - count)
  }

  /// Appends a number in protobuf's zigzag encoding.
  mutating func append(signed number: Int) { append(number < 0 ? -2 * number - 1 : 2 * number) }

  /// Appends `length shared with previous | length of the rest | rest`.
  package mutating func append(key: [UInt8], after previous: inout [UInt8]) {
    var shared = 0
    while shared < key.count, shared < previous.count, key[shared] == previous[shared] { shared += 1 }
    append(shared)
    append(key.count - shared)
    bytes += key[shared...]
    previous = key
  }

  /// The bytes as a control message carries them: `CRC-32C u32 LE | length varint | zstd frame`.
  package var compressed: [UInt8] {
    var message = [UInt8](littleEndian: CRC32C(bytes).rawValue)
    Varint.append(bytes.count, to: &message)
    let capacity = ZSTD_compressBound(bytes.count)
    var frame = [UInt8](repeating: 0, count: capacity)
    let length = unsafe ZSTD_compress(&frame, capacity, bytes, bytes.count, 3)
    precondition(ZSTD_isError(length) == 0, "no memory to compress \(bytes.count) bytes")
    return message + frame[..<length]
  }
}

/// Reads what a `PackedWriter` wrote. The input may be hostile.
package struct PackedReader {
  private let bytes: [UInt8]
  private var position = 0

  package init(_ bytes: [UInt8]) { self.bytes = bytes }

  /// - Throws: `.dataLoss` for a message that `PackedWriter.compressed` did not return.
  package init(compressed message: [UInt8]) throws(SyncProtocolError) {
    let damage = SyncProtocolError(.dataLoss, "a compressed control message was damaged on the way")
    guard case .value(let length, let start) = Varint.read(message.span, at: 4), length <= Limits.messageBytes
    else { throw damage }
    let frame = Array(message[start...])
    var plain = [UInt8](repeating: 0, count: length)
    let produced = unsafe ZSTD_decompress(&plain, length, frame, frame.count)
    guard produced == length, message.starts(with: [UInt8](littleEndian: CRC32C(plain).rawValue)) else {
      throw damage
    }
    bytes = plain
  }

  package var isAtEnd: Bool { position == bytes.count }
  package var rest: ArraySlice<UInt8> { bytes[position...] }

  /// - Parameter name: what the number is, for the error message.
  package mutating func number(_ name: StaticString, atMost limit: Int = .max) throws(SyncProtocolError)
    -> Int
  {
    guard case .value(let number, let end) = Varint.read(bytes.span, at: position) else {
      throw .violation("delta: the \(name) is truncated or too long")
    }
    guard number <= limit else { throw .violation("delta: the \(name) is \(number); the limit is \(limit)") }
    position = end
    return number
  }

  mutating func signedNumber(_ name: StaticString) throws(SyncProtocolError) -> Int {
    let zigzag = try number(name)
    return zigzag.isMultiple(of: 2) ? zigzag / 2 : -(zigzag + 1) / 2
  }

  /// Reads a little-endian integer of at most eight bytes.
  package mutating func integer(bytes count: Int) throws(SyncProtocolError) -> UInt64 {
    try take(count).reversed().reduce(0) { $0 << 8 | UInt64($1) }
  }

  package mutating func digest() throws(SyncProtocolError) -> Digest {
    let taken = try take(Digest.byteCount)
    return unsafe Digest(copying: taken.span.bytes)
  }

  package mutating func take(_ count: Int) throws(SyncProtocolError) -> ArraySlice<UInt8> {
    guard count <= bytes.count - position else {
      throw .violation("delta: \(count) bytes are announced, but \(bytes.count - position) are left")
    }
    position += count
    return bytes[(position - count)..<position]
  }

  package mutating func key(after previous: inout [UInt8]) throws(SyncProtocolError) -> [UInt8] {
    let shared = try number("shared length of a key", atMost: previous.count)
    let rest = try number("length of a key", atMost: Limits.keyBytes - shared)
    guard shared + rest > 0 else { throw .violation("delta: a key is empty") }
    previous.removeSubrange(shared...)
    previous += try take(rest)
    return previous
  }
}
