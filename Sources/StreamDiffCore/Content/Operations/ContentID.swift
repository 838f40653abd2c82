/// A short name for a piece or page within one file of a directory keyspace.
///
/// The key of such an entry is `path | 0 | tag | SHA-256 of the value`. Its *short key* ends after six bytes of the
/// digest, and a `ContentID` is the last seven bytes of that. IDs sort as their keys do.
package struct ContentID: Hashable, Comparable, Sendable {
  static let pageTag: UInt8 = 1
  static let pieceTag: UInt8 = 2
  static let digestBytes = 6
  /// Bytes of a piece or page in a file's list: its SHA-256 and its length.
  static let itemBytes = Digest.byteCount + 4

  let bits: UInt64

  init(bits: UInt64) { self.bits = bits }

  init(tag: UInt8, digest: ArraySlice<UInt8>) {
    bits = digest.prefix(Self.digestBytes).reduce(UInt64(tag)) { $0 << 8 | UInt64($1) }
  }

  package init(_ digest: Digest, isPage: Bool) {
    bits = UInt64(isPage ? Self.pageTag : Self.pieceTag) << 48 | digest.leadingWord >> 16
  }

  /// - Returns: `nil` unless `key` is the full or short key of a piece or page.
  package init?(key: [UInt8]) {
    guard let start = Self.digestStart(in: key) else { return nil }
    self.init(tag: key[start - 1], digest: key[start...])
  }

  package var isPiece: Bool { bits >> 48 == UInt64(Self.pieceTag) }
  /// The value by which a `SignatureRequest` selects this piece.
  var selector: UInt32 { UInt32(truncatingIfNeeded: bits >> 16) }
  package static func selector(of digest: Digest) -> UInt32 { UInt32(digest.leadingWord >> 32) }

  package func shortKey(at path: [UInt8]) -> [UInt8] {
    var key = path
    // The highest byte is 0, and ends the path.
    key.append(littleEndian: bits.byteSwapped)
    return key
  }

  package static func < (lhs: Self, rhs: Self) -> Bool { lhs.bits < rhs.bits }

  /// Shortens the key of a piece or page. Returns other keys as they are.
  package static func shortened(_ key: [UInt8]) -> [UInt8] {
    digestStart(in: key).map { Array(key[..<($0 + digestBytes)]) } ?? key
  }

  static func isShort(_ key: [UInt8]) -> Bool { digestStart(in: key) == key.count - digestBytes }

  static func path(of key: [UInt8]) -> ArraySlice<UInt8> { key[..<(key.firstIndex(of: 0) ?? key.count)] }

  private static func digestStart(in key: [UInt8]) -> Int? {
    let start = path(of: key).count + 2
    guard key.count == start + Digest.byteCount || key.count == start + digestBytes else { return nil }
    return key[start - 1] == pageTag || key[start - 1] == pieceTag ? start : nil
  }
}

extension Digest {
  /// Stands for an entry digest that the receiver left out of a comparison. The receiver fills it in again when an
  /// operation expects it.
  package static let withheld: Digest = {
    let zeros = [UInt8](repeating: 0, count: byteCount)
    return unsafe Digest(copying: zeros.span.bytes)
  }()
}
