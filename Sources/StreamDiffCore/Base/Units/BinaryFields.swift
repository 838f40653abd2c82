/// The little-endian integer that precedes a field of variable size, and counts its bytes or elements.
package enum LengthPrefix { case u8, u16, u32 }

extension [UInt8] {
  /// - Precondition: the length fits the prefix.
  package mutating func append(length: Int, as prefix: LengthPrefix) {
    switch prefix {
    case .u8: append(UInt8(length))
    case .u16: append(littleEndian: UInt16(length))
    case .u32: append(littleEndian: UInt32(length))
    }
  }

  package mutating func append(_ field: [UInt8], prefix: LengthPrefix) {
    append(length: field.count, as: prefix)
    self += field
  }

  /// Appends an LEB128 varint, as protobuf does.
  package mutating func append(varint value: UInt64) {
    var rest = value
    while rest >= 0x80 {
      append(UInt8(truncatingIfNeeded: rest) | 0x80)
      rest >>= 7
    }
    append(UInt8(truncatingIfNeeded: rest))
  }

  mutating func append(flag: Bool) { append(flag ? 1 : 0) }
}

extension String {
  /// `length u16 LE | UTF-8`, of at most 4,096 characters.
  package var encodedText: [UInt8] {
    let bytes = Array(String(unicodeScalars.prefix(4096)).utf8)
    return [UInt8](littleEndian: UInt16(bytes.count)) + bytes
  }
}

extension LittleEndianReader {
  private mutating func length(_ prefix: LengthPrefix) -> Int? {
    switch prefix {
    case .u8: u8().map { Int($0) }
    case .u16: u16().map { Int($0) }
    case .u32: u32().map { Int($0) }
    }
  }

  package mutating func field(_ prefix: LengthPrefix) -> [UInt8]? {
    length(prefix).flatMap { take($0) }.map { Array($0) }
  }

  /// Replaces invalid UTF-8.
  package mutating func text(_ prefix: LengthPrefix) -> String? {
    field(prefix).map { String(decoding: $0, as: UTF8.self) }
  }

  package mutating func varint64() -> UInt64? {
    var value: UInt64 = 0
    for shift in stride(from: 0, to: 64, by: 7) {
      guard let byte = u8() else { return nil }
      value |= UInt64(byte & 0x7f) << shift
      if byte < 0x80 { return value }
    }
    return nil
  }

  /// Accepts only 0 and 1.
  mutating func flag() -> Bool? { u8().flatMap { $0 <= 1 ? $0 == 1 : nil } }

  mutating func id<ID: RandomID>(_: ID.Type) -> ID? { take(ID.byteCount).flatMap { ID(bytes: Array($0)) } }

  mutating func list<Element>(_ prefix: LengthPrefix, _ read: (inout Self) -> Element?) -> [Element]? {
    guard let count = length(prefix) else { return nil }
    var elements: [Element] = []
    for _ in 0..<count {
      guard let element = read(&self) else { return nil }
      elements.append(element)
    }
    return elements
  }
}
