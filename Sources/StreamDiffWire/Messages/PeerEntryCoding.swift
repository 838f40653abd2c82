import NIOCore
import StreamDiffCore

// Entries are most of what replicas say. protobuf-c would copy each payload once more, both ways; it still reads appends that
// others encoded in another order.

/// A field's number and type, in one byte.
private enum Tag {
  static let append: UInt8 = 10 << 3 | 2
  static let entry: UInt8 = 15 << 3 | 2
  static let term: UInt8 = 1 << 3
  static let payload: UInt8 = 2 << 3 | 2
}

extension ByteBuffer {
  /// Appends the field `entries` of a `PeerMessage`.
  mutating func write(_ entries: [LogEntry]) {
    // Tags, lengths and the term take at most 23 bytes of each.
    let limit = entries.reduce(0) { $0 + $1.encoded.count + 23 }
    writeWithUnsafeMutableBytes(minimumWritableBytes: limit) { bytes in
      var writer = EntryWriter(bytes: bytes)
      for entry in entries { writer.write(entry) }
      return writer.position
    }
  }

  /// Splits an append whose head comes first into that and the rest; `nil` for other messages.
  func splitAppend() -> (head: ByteBuffer, rest: ByteBuffer)? {
    let end: Int? = withUnsafeReadableBytes { bytes in
      var reader = EntryReader(bytes: bytes)
      return reader.length(after: Tag.append).map { reader.position + $0 }
    }
    var rest = self
    guard let end, let head = rest.readSlice(length: end) else { return nil }
    return (head, rest)
  }

  /// - Returns: `nil` unless these bytes are nothing but valid entries, as `write` encodes them.
  func entries(after previous: EntryID) -> [LogEntry]? {
    withUnsafeReadableBytes { bytes in
      var (reader, last) = (EntryReader(bytes: bytes), previous.index)
      var entries: [LogEntry] = []
      while reader.position < bytes.count {
        guard last < .maximum, let entry = reader.entry(at: last + 1) else { return nil }
        entries.append(entry)
        last = entry.index
      }
      return entries
    }
  }
}

/// Writes fields into memory that has room for them.
private struct EntryWriter {
  let bytes: UnsafeMutableRawBufferPointer
  var position = 0

  mutating func write(_ entry: LogEntry) {
    let (term, count) = (entry.term.rawValue, UInt64(entry.encoded.count))
    write(Tag.entry, 2 + Self.varintBytes(term) + Self.varintBytes(count) + count)
    write(Tag.term, term)
    write(Tag.payload, count)
    write(entry.encoded.head)
    if let operations = entry.encoded.operations { write(operations) }
  }

  private static func varintBytes(_ value: UInt64) -> UInt64 {
    UInt64(max(1, (UInt64.bitWidth - value.leadingZeroBitCount + 6) / 7))
  }

  private mutating func write(_ tag: UInt8, _ varint: UInt64) {
    write(byte: tag)
    var rest = varint
    while rest >= 0x80 {
      write(byte: UInt8(truncatingIfNeeded: rest) | 0x80)
      rest >>= 7
    }
    write(byte: UInt8(rest))
  }

  private mutating func write(byte: UInt8) {
    precondition(position < bytes.count, "no room for a field")
    bytes[position] = byte
    position += 1
  }

  private mutating func write(_ part: [UInt8]) {
    precondition(part.count <= bytes.count - position, "no room for a payload")
    part.withUnsafeBytes { UnsafeMutableRawBufferPointer(rebasing: bytes[position...]).copyMemory(from: $0) }
    position += part.count
  }
}

/// Reads fields in order. Each function returns `nil` if the bytes are something else, or end early.
private struct EntryReader {
  let bytes: UnsafeRawBufferPointer
  var position = 0

  mutating func entry(at index: LogIndex) -> LogEntry? {
    guard let size = length(after: Tag.entry) else { return nil }
    let end = position + size
    guard let term = varint(after: Tag.term), term <= Term.maximum.rawValue,
      let count = length(after: Tag.payload), position + count == end, count <= Limits.commandBytes
    else { return nil }
    let encoded = UnsafeRawBufferPointer(rebasing: bytes[position..<end]).withMemoryRebound(to: UInt8.self) {
      EncodedCommand(copying: $0.span)
    }
    position = end
    return LogEntry(index: index, term: Term(term), encoded: encoded)
  }

  mutating func length(after tag: UInt8) -> Int? {
    guard let value = varint(after: tag), value <= bytes.count - position else { return nil }
    return Int(value)
  }

  private mutating func varint(after tag: UInt8) -> UInt64? {
    guard byte() == tag else { return nil }
    var value: UInt64 = 0
    for shift in stride(from: UInt64(0), to: 64, by: 7) {
      guard let byte = byte() else { return nil }
      value |= UInt64(byte & 0x7f) << shift
      if byte < 0x80 { return value }
    }
    return nil
  }

  private mutating func byte() -> UInt8? {
    guard position < bytes.count else { return nil }
    defer { position += 1 }
    return bytes[position]
  }
}
