import StreamDiffCore

/// The only piece of a small file, as an entry of a directory keyspace.
package struct FilePiece: Sendable {
  /// `path | 0 | 2 | SHA-256 of the value`
  package let key: [UInt8]
  package let value: [UInt8]

  /// By default the piece is just large enough for a pack. One in three is compressible.
  package init(ofFile file: Int, bytes: Int = 2048, using random: inout SeededRandom) {
    let count = bytes + random.below(400)
    let noise = random.oneIn(3) ? count / 8 : count
    value = random.bytes(noise) + Array(repeating: 7, count: count - noise)
    key = Array("file\(file)".utf8) + [0, 2] + SHA256.digest(value).bytes
  }

  /// Whether two keys of pieces have the same path.
  package static func shareFile(_ key: [UInt8], _ other: [UInt8]) -> Bool {
    key.dropLast(Digest.byteCount) == other.dropLast(Digest.byteCount)
  }
}
