package import StreamDiffCore

/// The base of a patch for a publisher that has no copy of it. It has the digests of all entries, but as values only the
/// records and pages of the paths that change. `BlockSignatures` stand in for the pieces that the source lacks.
///
/// The publisher makes two calls. During its scan, it gets a list of the server's paths with fingerprints of their records.
/// Beside the hello of its push, it sends a `Question`, and gets the old pieces of the changed files and their signatures.
///
/// The version's root proves that the digests are right, so the deletion guard can rely on them.
package final class SignatureBase: SyncSource {
  /// What differs between a source and a listing.
  package struct Question: Sendable {
    /// The size of the changed files. A larger patch would take too long to repeat after a broken connection.
    private static let maximumBytes: Int = 128 << 20

    fileprivate let root: Digest
    fileprivate let salt: UInt64 = .random(in: .min ... .max)
    /// The entries of the paths that both sides have alike.
    fileprivate let shared: [DigestRecord]
    /// The pieces of the source's other files.
    fileprivate let pieces: [FileList.Item]
    /// The record keys of the server's other paths, in order.
    fileprivate let keys: [[UInt8]]

    /// Blocks.
    /// - Parameter listing: the server's list of the content with this root.
    /// - Throws: if the push should compare.
    package init(
      about root: Digest, listing: [UInt8], for source: any SyncSource, excluding exclusions: Exclusions
    ) throws {
      var (reader, key, others) = (PackedReader(listing), [UInt8](), [[UInt8]: UInt64]())
      repeat {
        guard DirectoryKey.isRecord(try reader.key(after: &key)), others.count < BaseSigner.maximumEntries
        else { throw Fallback.failed }
        others[key] = try reader.integer(bytes: 4)
      } while !reader.isAtEnd
      var (shared, pieces, isShared, bytes) = ([DigestRecord](), [FileList.Item](), false, 0)
      try RootPatchContent(source: source).forEachRecord(under: []) { record in
        if DirectoryKey.isRecord(record.key) {
          isShared = others[record.key] == record.digest.leadingWord >> 32
          if isShared { others[record.key] = nil }
        }
        if isShared { return shared.append(record) }
        guard ContentID(key: record.key)?.isPiece == true,
          let digest = Digest(bytes: record.key.suffix(Digest.byteCount))
        else { return }
        pieces.append(FileList.Item(digest: digest, length: record.valueBytes))
        bytes += record.valueBytes
        guard bytes <= Self.maximumBytes, pieces.count <= BaseSigner.maximumPieces else {
          throw Fallback.mostlyNew
        }
      }
      (self.root, self.shared, self.pieces) = (root, shared, pieces)
      keys = others.keys.sorted { KeyOrder.precedes($0, $1) }
      guard !keys.contains(where: { exclusions.contains($0.dropLast()) }) else {
        throw Fallback.sparedEntries
      }
    }

    package var encoded: [UInt8] {
      var writer = PackedWriter(bytes: root.bytes)
      writer.append(salt, bytes: 8)
      writer.append(pieces.count)
      for piece in pieces { writer.append(SignatureBase.name(of: piece), bytes: SignatureBase.nameBytes) }
      var previous: [UInt8] = []
      for key in keys { writer.append(key: key, after: &previous) }
      return writer.compressed
    }
  }

  /// The bytes of a digest by which a question names a piece.
  static let nameBytes: Int = 5

  package let tree: MerkleTree
  private let records: [DigestRecord]
  private let values: [[UInt8]: [UInt8]]
  private let signatures: BlockSignatures
  /// Where the base lists each piece with signatures.
  private let places: [(file: FileList, index: Int)]

  static func name(of piece: FileList.Item) -> UInt64 { piece.digest.leadingWord >> (64 - 8 * nameBytes) }

  /// Blocks.
  /// - Throws: if the answer is invalid, or does not lead to the question's root, as after a collision.
  package init(_ question: Question, answer: [UInt8]) throws {
    var reader = PackedReader(answer)
    var known = question.pieces
    var (items, values) = ([[UInt8]: FileList.Item](), [[UInt8]: [UInt8]]())
    var places: [(file: FileList, index: Int)] = []
    var room = BaseSigner.maximumPieces
    for key in question.keys {
      var value = Array(try reader.take(reader.number("size of a record")))
      let count = try reader.number("number of pieces", atMost: room + 1) - 1
      if count >= 0 {
        room -= count
        var file = FileList(path: key.dropLast(), head: value)
        var (pieces, signed) = ([FileList.Item](), [Int]())
        for index in 0..<count {
          let number = try reader.number("number of a piece", atMost: known.count)
          if number == 0 {
            let digest = try reader.digest()
            known.append(.init(digest: digest, length: try reader.number("size", atMost: FastCDC.maximum)))
            signed.append(index)
          }
          pieces.append(known[(number == 0 ? known.count : number) - 1])
          items[file.key(of: pieces[index])] = pieces[index]
        }
        file.pieces = PieceArray(pieces)
        places += signed.map { (file, $0) }
        value = try file.deriveRecord { values[DirectoryKey.page(file.path, $0.digest)] = $1 }
      }
      values[key] = value
    }
    for (key, value) in values { items[key] = FileList.Item(of: value) }
    var hash = SHA256()
    let own = items.map { $1.record(under: $0, using: &hash) }
    records = (question.shared + own).sorted { KeyOrder.precedes($0.key, $1.key) }
    var builder = MerkleTreeBuilder()
    for record in records {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    tree = builder.finish()
    (self.values, self.places) = (values, places)
    signatures = try BlockSignatures(
      ofPiecesWith: known[question.pieces.count...].map(\.length), salt: question.salt, from: &reader)
    guard tree.root == question.root else { throw Fallback.failed }
  }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into page: inout [DigestRecord]
  ) {
    page += records[records.partitioningIndex { !KeyOrder.precedes($0.key, lower) }...].prefix(limit)
      .prefix { record in upper.map { KeyOrder.precedes(record.key, $0) } ?? true }
  }

  package func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      guard let value = values[key] else { throw Fallback.noKnownBase }
      try visit(index, value.span.bytes)
    }
  }

  /// Compresses the data of a frame.
  /// - Parameter references: those of the values that the frame replaces.
  func pack(_ data: [UInt8], pieces: [Range<Int>], adding references: FrameReferences, level: Int32) throws
    -> FramePacker.Packed
  {
    let start = ContinuousClock.now
    let (frame, prefix) = try signatures.compress(
      data, pieces: pieces, prefixBytes: RootPatchLimits.prefixBytes - references.bytes, level: level)
    var references = references
    for number in prefix { try references.add([places[number].index], of: places[number].file) }
    return FramePacker.Packed(frame, references: references, level: level, time: .now - start)
  }
}
