/// The operations of one log entry, compressed against entries that leader and follower have both stored.
///
/// The values of new pieces are cut out of the operations and joined. The receiver decodes them first and hashes them,
/// so their digests can be part of the prefix for the remaining bytes. Numbers are varints:
///
///     patch:   length | layout, as `PackedWriter.compressed` | length | frame of the pieces | frame of the rest
///     layout:  references | each: 2 × use + is short, key | pieces | each: bytes of the rest before it
///              | each: its length | bytes of the rest
///
/// Both frames are those of `DenseCodec`. A patch does not prove its result. `PatchedAppend` checks the SHA-256 of the rebuilt entry.
package enum EntryPatch {
  /// Why a follower cannot rebuild an entry.
  package struct Miss: Error, CustomStringConvertible {
    package let description: String

    package init(_ description: String) { self.description = description }
  }

  /// Bytes of both prefixes, which bound the memory and the reads for one patch.
  package static let maximumBaseBytes = 8 << 20
  /// References, and also new pieces, of one patch: eight for each operation of a full command.
  static let maximumReferences = 8 * ChunkReader.runOperations
  /// Bytes of the references' keys, which keeps the layout within one message.
  private static let maximumKeyBytes = 2 << 20
  /// Operations that are this many times as large as their base gain more from the link's own compression.
  private static let maximumGrowth = 32
  /// Patches travel on slow links only, where a better search saves more time than it takes.
  private static let level: Int32 = 6

  /// - Parameter candidates: the base. Those that are absent or exceed the limits are left out.
  /// - Returns: `nil` if the base is too small to help, or the patch is no smaller than the operations.
  package static func encode(
    _ operations: EncodedOperations, against candidates: [BaseReference], in base: some EntryPatchBase
  ) throws -> [UInt8]? {
    let entries = try fit(Array(candidates.prefix(maximumReferences)), in: base)
    var prefixes = try EntryPatchPrefixes(entries, from: base)
    let bytes = operations.bytes
    guard !entries.isEmpty, prefixes.byteCount * maximumGrowth >= bytes.count else { return nil }

    let cuts = operations.filter {
      !$0.value.isEmpty && ContentID(key: Array(bytes[$0.key]))?.isPiece == true
    }.prefix(maximumReferences).map(\.value)
    var layout = PackedWriter()
    var previous: [UInt8] = []
    layout.append(entries.count)
    for (reference, _) in entries {
      layout.append(2 * reference.use.rawValue + (reference.isShort ? 1 : 0))
      layout.append(key: reference.key, after: &previous)
    }
    layout.append(cuts.count)
    var (pieces, rest, position) = ([UInt8](), [UInt8](), 0)
    for cut in cuts {
      layout.append(cut.lowerBound - position)
      rest += bytes[position..<cut.lowerBound]
      pieces += bytes[cut]
      prefixes.addItem(for: bytes.span.extracting(cut))
      position = cut.upperBound
    }
    rest += bytes[position...]
    for cut in cuts { layout.append(cut.count) }
    layout.append(rest.count)

    var patch = PackedWriter()
    func compress(_ plain: [UInt8], prefix: [UInt8]) throws -> [UInt8] {
      try DenseCodec.compress(plain, prefix: prefix, level: level).bytes
    }
    let frame = cuts.isEmpty ? [] : try compress(pieces, prefix: prefixes.pieces)
    for part in [layout.compressed, frame] {
      patch.append(part.count)
      patch.bytes += part
    }
    patch.bytes += try compress(rest, prefix: prefixes.operations)
    return patch.bytes.count < bytes.count ? patch.bytes : nil
  }

  private static func fit(_ candidates: [BaseReference], in base: some EntryPatchBase) throws
    -> [(reference: BaseReference, record: DigestRecord)]
  {
    var (room, keyRoom) = (maximumBaseBytes, maximumKeyBytes)
    return zip(candidates, try base.resolve(candidates)).compactMap { reference, record in
      guard let record, reference.prefixBytes(record) <= room, reference.key.count <= keyRoom else {
        return nil
      }
      room -= reference.prefixBytes(record)
      keyRoom -= reference.key.count
      return (reference, record)
    }
  }

  /// Rebuilds the bytes of the operations. The patch may be damaged or hostile.
  /// - Parameters:
  ///   - limit: the maximum size of the result.
  ///   - baseRoom: the bytes of base that several patches may still read together.
  package static func decode(
    _ patch: [UInt8], from base: some EntryPatchBase, limit: Int, baseRoom: inout Int
  ) throws -> [UInt8] {
    var reader = PackedReader(patch)
    let layoutBytes = try reader.take(try reader.number("length of the layout"))
    let frame = try reader.take(try reader.number("length of a frame"))
    var layout = try PackedReader(compressed: Array(layoutBytes))
    let references = try readReferences(&layout)
    let count = try layout.number("number of pieces", atMost: maximumReferences)
    let gaps = try (0..<count).map { _ in try layout.number("offset of a piece", atMost: limit) }
    let lengths = try (0..<count).map { _ in try layout.number("length of a piece", atMost: limit) }
    let (pieceBytes, restBytes) = (lengths.reduce(0, +), try layout.number("length of the operations"))
    guard layout.isAtEnd, gaps.reduce(0, +) <= restBytes, pieceBytes + restBytes <= limit else {
      throw Miss("the layout does not describe at most \(limit) bytes")
    }

    let entries = try find(references, in: base)
    baseRoom -= entries.reduce(0) { $0 + $1.reference.prefixBytes($1.record) }
    guard baseRoom >= 0 else { throw Miss("the bases of the append are too large") }
    var prefixes = try EntryPatchPrefixes(entries, from: base)
    let pieces =
      count == 0
      ? [] : try DenseCodec.decompress(Array(frame), prefix: prefixes.pieces, plainBytes: pieceBytes)
    var end = 0
    let cuts = lengths.map { length in
      end += length
      return end - length..<end
    }
    for cut in cuts { prefixes.addItem(for: pieces.span.extracting(cut)) }
    let rest = try DenseCodec.decompress(
      Array(patch[frame.endIndex...]), prefix: prefixes.operations, plainBytes: restBytes)

    var (bytes, position) = ([UInt8](), 0)
    bytes.reserveCapacity(pieceBytes + restBytes)
    for (gap, cut) in zip(gaps, cuts) {
      bytes += rest[position..<position + gap]
      bytes += pieces[cut]
      position += gap
    }
    bytes += rest[position...]
    return bytes
  }

  private static func readReferences(_ layout: inout PackedReader) throws -> [BaseReference] {
    var (previous, keyRoom) = ([UInt8](), maximumKeyBytes)
    return try (0..<layout.number("number of references", atMost: maximumReferences)).map { _ in
      let form = try layout.number("form of a reference")
      let key = try layout.key(after: &previous)
      let isShort = !form.isMultiple(of: 2)
      keyRoom -= key.count
      guard let use = BaseReference.Use(rawValue: form / 2), keyRoom >= 0, !isShort || ContentID.isShort(key)
      else { throw Miss("a reference is malformed") }
      return BaseReference(key: key, isShort: isShort, use: use)
    }
  }

  private static func find(_ references: [BaseReference], in base: some EntryPatchBase) throws
    -> [(reference: BaseReference, record: DigestRecord)]
  {
    var room = maximumBaseBytes
    return try zip(references, base.resolve(references)).map { reference, record in
      guard let record else { throw Miss("the base lacks \(printable(reference.key))") }
      room -= reference.prefixBytes(record)
      guard room >= 0 else { throw Miss("the base exceeds \(maximumBaseBytes) bytes") }
      return (reference, record)
    }
  }
}
