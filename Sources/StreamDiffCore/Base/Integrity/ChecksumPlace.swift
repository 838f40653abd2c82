/// Where a file or a message keeps the CRC32C of its other bytes, as a little-endian integer. New formats use `last`.
package enum ChecksumPlace {
  case first, last

  package func adding(to content: consuming [UInt8]) -> [UInt8] {
    var bytes = consume content
    let checksum = [UInt8](littleEndian: CRC32C(bytes).rawValue)
    bytes.insert(contentsOf: checksum, at: self == .first ? 0 : bytes.count)
    return bytes
  }

  /// - Returns: the bytes without their checksum; `nil` if it does not match.
  package func content(of bytes: [UInt8]) -> ArraySlice<UInt8>? {
    let (content, stored) =
      self == .first ? (bytes.dropFirst(4), bytes.prefix(4)) : (bytes.dropLast(4), bytes.suffix(4))
    let computed = unsafe CRC32C(content.span.bytes)
    return stored.elementsEqual([UInt8](littleEndian: computed.rawValue)) ? content : nil
  }
}

extension String {
  /// The content of a text file: this text, the separator, the text's CRC32C in hexadecimal, and a newline.
  package func addingChecksum(after separator: String = " ") -> [UInt8] {
    Array("\(self)\(separator)\(String(CRC32C(Array(utf8)).rawValue, radix: 16))\n".utf8)
  }
}

extension LittleEndianReader {
  /// Reads the fields of a file with the layout `magic | fields | CRC32C`.
  /// - Returns: `nil` if the file is damaged, or has another format.
  package init?(file bytes: [UInt8], magic: [UInt8] = []) {
    guard bytes.starts(with: magic), let content = ChecksumPlace.last.content(of: bytes) else { return nil }
    self.init(content.dropFirst(magic.count))
  }
}
