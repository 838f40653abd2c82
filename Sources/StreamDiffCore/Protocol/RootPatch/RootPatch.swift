/// The changes that lead from one root of a keyspace to another, compressed against the content at the first root.
/// `Formats.md` specifies the format.
package struct RootPatch: Sendable {
  /// The bits for dense frames, long lists, word frames, deflate frames and held pieces. Any patch may use all five.
  package static let allFeatures: UInt32 = 0b11111

  package let header: RootPatchHeader
  /// The size of the encoded patch, including its header.
  package let byteCount: Int
  /// The CRC-32C of the encoded patch. Two encodings between the same roots may differ.
  package let checksum: CRC32C
  /// What the encoder saw of the changes. It is not part of the format.
  package let sample: ChangeSample
  /// `nil` if the patch is in memory.
  package let file: (any RootPatchFile)?
  /// Whether its encoder had only signatures of the base. Such a patch is several times as large as the server's own, so
  /// only a few machines on fast links get it, and it is never saved. This is not part of the format.
  package var isRough: Bool = false
  private let bytes: [UInt8]

  package init(header: RootPatchHeader, bytes: [UInt8], sample: ChangeSample = ChangeSample()) {
    (self.header, self.sample) = (header, sample)
    (self.bytes, byteCount, checksum) = (bytes, bytes.count, CRC32C(bytes))
    file = nil
  }

  package init(
    header: RootPatchHeader, file: any RootPatchFile, byteCount: Int, checksum: CRC32C,
    sample: ChangeSample = ChangeSample()
  ) {
    (self.header, self.sample) = (header, sample)
    (bytes, self.byteCount, self.checksum) = ([], byteCount, checksum)
    self.file = file
  }

  /// Identifies the bytes of patches in a row, for a receiver that has their beginning.
  package static func identity(of chain: [RootPatch]) -> Digest {
    SHA256.digest(
      chain.flatMap { patch in
        patch.header.encoded + [UInt8](littleEndian: UInt64(patch.byteCount))
          + [UInt8](littleEndian: patch.checksum.rawValue)
      })
  }

  /// Reads at most `count` bytes of the encoded patch. Blocks if it is in a file.
  package func read(from offset: Int = 0, count: Int = .max) throws -> [UInt8] {
    let range = offset..<offset + min(count, byteCount - offset)
    return try file?.read(range) ?? Array(bytes[range])
  }

  /// Visits the encoded patch in parts. Blocks if it is in a file.
  package func forEachPart(_ visit: ([UInt8]) throws -> Void) throws {
    let partBytes = 1 << 20
    for offset in stride(from: 0, to: byteCount, by: partBytes) {
      try visit(read(from: offset, count: partBytes))
    }
  }

  /// Whether the encoded patch still has its checksum. Blocks if it is in a file.
  package func isIntact() throws -> Bool {
    guard file != nil else { return CRC32C(bytes) == checksum }
    var found = CRC32C.empty
    try forEachPart { found = found.extended(over: $0) }
    return found == checksum
  }
}

/// Holds a large patch. Its owner may remove it at any time to free disk space, and reads then fail. A read that finds damage
/// discards the file.
package protocol RootPatchFile: Sendable {
  var exists: Bool { get }
  func read(_ range: Range<Int>) throws -> [UInt8]
  /// Reads without protecting the file from eviction.
  func inspect(_ range: Range<Int>) throws -> [UInt8]
  func remove()
  /// Removes the file because it is damaged, and tells its owner.
  func discard(because symptom: String)
}

/// A patch is damaged, exceeds a limit, or does not fit the base.
package struct RootPatchError: Error, Hashable, Sendable, CustomStringConvertible {
  package var detail: String

  package init(_ detail: String) { self.detail = detail }

  package var description: String { "the patch cannot be used: \(detail)" }
}

/// The start of a patch.
///
///     "SDRP" | version u8 | kind u8 | from | to | entries u64 | bytes u64 | put bytes u64 | checksum of the changes
package struct RootPatchHeader: Hashable, Sendable {
  package static let byteCount = 6 + 3 * Digest.byteCount + 3 * 8
  private static let magic = Array("SDRP".utf8)
  private static let version: UInt8 = 1

  package var kind: KeyspaceKind
  package var from: Digest
  package var to: KeyspacePosition
  package var totals: RootPatchTotals

  /// The keys and values of all entries that the patch writes, in bytes.
  package var putBytes: Int { totals.putBytes }

  package init(kind: KeyspaceKind, from: Digest, to: KeyspacePosition, totals: RootPatchTotals) {
    (self.kind, self.from, self.to, self.totals) = (kind, from, to, totals)
  }

  package var encoded: [UInt8] {
    var bytes = Self.magic + [Self.version, kind.rawValue]
    from.append(to: &bytes)
    to.root.append(to: &bytes)
    for number in [to.entries, to.bytes, putBytes] { bytes.append(littleEndian: UInt64(number)) }
    for word in totals.checksum { bytes.append(littleEndian: word) }
    return bytes
  }

  /// - Parameter bytes: a patch, or at least its first `byteCount` bytes.
  package init(decoding bytes: ArraySlice<UInt8>) throws(RootPatchError) {
    var reader = LittleEndianReader(bytes)
    guard reader.take(Self.magic.count) == Self.magic[...], let version = reader.u8() else {
      throw RootPatchError("it does not start with SDRP")
    }
    guard version == Self.version else {
      throw RootPatchError("format \(version) is unknown here; a newer release may read it")
    }
    guard let kind = reader.u8().flatMap(KeyspaceKind.init), let from = reader.digest(),
      let root = reader.digest(), let entries = reader.u64().flatMap(Int.init(exactly:)),
      let size = reader.u64().flatMap(Int.init(exactly:)),
      let putBytes = reader.u64().flatMap(Int.init(exactly:)), putBytes <= size,
      let checksum = reader.digest()
    else { throw RootPatchError("its header is invalid") }
    var totals = RootPatchTotals()
    totals.putBytes = putBytes
    totals.include(checksum)
    self.init(
      kind: kind, from: from, to: KeyspacePosition(root: root, entries: entries, bytes: size), totals: totals)
  }
}

/// Sums up a set of changes, in any order. The encoder takes them from the two contents, and the decoder from what it
/// has rebuilt. Equal totals rule out accidents; only the root rules out a forgery.
package struct RootPatchTotals: Hashable, Sendable {
  package fileprivate(set) var putBytes = 0
  /// The XOR of the digests of all new entries and of the SHA-256 of all deleted keys.
  fileprivate var checksum: [UInt64] = [0, 0, 0, 0]

  package init() {}

  package mutating func add(put record: DigestRecord) {
    putBytes += record.key.count + record.valueBytes
    include(record.digest)
  }

  package mutating func add(deletionOf key: [UInt8]) { include(SHA256.digest(key)) }

  fileprivate mutating func include(_ digest: Digest) {
    var reader = LittleEndianReader(digest.bytes)
    for index in checksum.indices { checksum[index] ^= reader.u64() ?? 0 }
  }
}

/// One entry that a patch writes or deletes.
package struct RootPatchChange: Sendable {
  package enum Value: Hashable, Sendable {
    case bytes([UInt8])
    /// The value that the base has under this key.
    case copy(of: [UInt8])
  }

  package var key: [UInt8]
  /// `nil` for a deletion.
  package var put: (record: DigestRecord, value: Value)?
  /// For a new piece in the runs of a frame, the offsets in the frame's prefix from which it was made.
  package var origins: [Range<Int>]
  /// Whether the key is that of a piece, with a digest that the decoder has computed from the value.
  package var isHashedPiece: Bool = false
  /// For such a piece, its first position in the list of its file, and its offset in the file.
  package var place: (index: Int, offset: UInt64)?
  /// For a deletion, the size of the value if the decoder knows it, as it does for pieces and pages.
  package var deletedBytes: Int = 0

  package init(key: [UInt8], put: (record: DigestRecord, value: Value)?, origins: [Range<Int>] = []) {
    (self.key, self.put, self.origins) = (key, put, origins)
  }
}
