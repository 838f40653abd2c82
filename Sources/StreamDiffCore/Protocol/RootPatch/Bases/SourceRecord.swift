/// What a push remembers of its source, so that the next push can judge it as a base without reading it.
///
///     format u8 | root | path | file name | bytes u64 | count u16 | count times (path | size u64)
///     | sample bits u8 | words u64…
///
/// Integers are little-endian, and byte strings follow their length as u16. A wrong record only costs a patch.
package struct SourceRecord: Equatable, Sendable {
  package struct File: Equatable, Sendable {
    package let path: [UInt8]
    package let size: UInt64

    package init(path: [UInt8], size: UInt64) { (self.path, self.size) = (path, size) }
  }

  private static let format: UInt8 = 1
  private static let maximumFiles = 256

  package let root: Digest
  /// Absolute and without symbolic links, so that it survives the switch of a link such as `latest`.
  package let path: [UInt8]
  /// The path in the keyspace of a single file; `nil` for a directory.
  package let fileName: [UInt8]?
  /// The size of all files together.
  package let bytes: UInt64
  /// The largest files, among which a renamed one finds its old version.
  package let largeFiles: [File]
  package let pieces: PieceSample

  package init(
    root: Digest, path: [UInt8], fileName: [UInt8]?, bytes: UInt64, largeFiles: [File], pieces: PieceSample
  ) {
    self.root = root
    self.path = path
    self.fileName = fileName
    self.bytes = bytes
    self.largeFiles = Array(largeFiles.sorted { $0.size > $1.size }.prefix(Self.maximumFiles))
    self.pieces = pieces
  }

  package init?(decoding encoded: [UInt8]) {
    var reader = LittleEndianReader(encoded)
    func file(from reader: inout LittleEndianReader) -> File? {
      guard let path = reader.field(.u16), let size = reader.u64() else { return nil }
      return File(path: path, size: size)
    }
    guard reader.u8() == Self.format, let root = reader.digest(), let path = reader.field(.u16),
      let name = reader.field(.u16), let bytes = reader.u64(), let files = reader.list(.u16, file)
    else { return nil }
    guard let bits = reader.u8(), bits <= PieceSample.maximumBits, reader.remaining % 8 == 0 else {
      return nil
    }
    var pieces = PieceSample(bits: Int(bits))
    while let word = reader.u64() { pieces.words.insert(word) }
    self.init(
      root: root, path: path, fileName: name.isEmpty ? nil : name, bytes: bytes, largeFiles: files,
      pieces: pieces)
  }

  package func encode() -> [UInt8] {
    var encoded = [Self.format] + root.bytes
    func append(_ string: [UInt8]) { encoded.append(Array(string.prefix(Int(UInt16.max))), prefix: .u16) }
    append(path)
    append(fileName ?? [])
    encoded.append(littleEndian: bytes)
    encoded.append(littleEndian: UInt16(largeFiles.count))
    for file in largeFiles {
      append(file.path)
      encoded.append(littleEndian: file.size)
    }
    encoded.append(UInt8(pieces.bits))
    for word in pieces.words.sorted() { encoded.append(littleEndian: word) }
    return encoded
  }
}

/// The pieces of a tree whose digests begin with some zero bits. The same rule selects the pieces of a later tree, so those
/// that the sample lacks are a fair sample of what has changed.
package struct PieceSample: Equatable, Sendable {
  fileprivate static let maximumBits = 32
  /// The expected size of a sample is at most this, and over half of it for a large tree.
  private static let capacity = 4096

  fileprivate let bits: Int
  fileprivate var words: Set<UInt64> = []

  fileprivate init(bits: Int) { self.bits = bits }

  /// - Parameter count: the number of the tree's pieces.
  package init(ofPieces count: Int) {
    self.init(bits: (0..<Self.maximumBits).first { count >> $0 <= Self.capacity } ?? Self.maximumBits)
  }

  /// The number of pieces for which each one in the sample stands.
  package var weight: Double { Double(1 << bits) }

  /// - Returns: whether the piece belongs in the sample, and was not in it.
  @discardableResult package mutating func add(_ digest: Digest) -> Bool {
    digest.leadingWord.leadingZeroBitCount >= bits && words.insert(digest.leadingWord).inserted
  }
}
