import StreamDiffCore
import Testing

/// The keys state the digest of other bytes than their values, which shows whether a value was hashed.
@Suite struct VerifiedPiecesTests {
  private static let stated = [UInt8](repeating: 1, count: 1000)
  private static let value = [UInt8](repeating: 2, count: 1000)
  /// A piece, a page, and a key that only has a piece's tag.
  private static let keys: [[UInt8]] = ([[97, 0, 2], [97, 0, 1], [97, 98, 2]] as [[UInt8]]).map {
    $0 + SHA256.digest(stated).bytes
  }

  private func operations(isVerified: Bool) throws -> EncodedOperations {
    var operations = try EncodedOperations(
      Self.keys.map { StreamDiffCore.Operation(key: $0, change: .put(value: Self.value)) })
    operations.hasVerifiedPieces = isVerified
    return operations
  }

  @Test("only a verified piece takes its digest from its key", arguments: [false, true])
  func digests(isVerified: Bool) throws {
    let operations = try operations(isVerified: isVerified)
    var digests = PutDigests(of: operations)
    var hash = SHA256()
    for (layout, key) in zip(operations, Self.keys) {
      let hashed = isVerified && key == Self.keys[0] ? Self.stated : Self.value
      let digest = digests.digest(of: layout, in: operations.bytes.span, using: &hash)
      #expect(digest == EntryDigest.of(key: key, value: hashed, using: &hash))
    }
  }

  @Test("a table lists the puts of pieces, alone and in joined operations", arguments: 0..<8)
  func table(seed: Int) throws {
    var random = SplitMix64(seed: UInt64(seed))
    let all = (0..<60).map { _ -> StreamDiffCore.Operation in
      let count = Int.random(in: 0...300, using: &random)
      let value = [UInt8](repeating: .random(in: 0...255, using: &random), count: count)
      let key = Self.keys[.random(in: Self.keys.indices, using: &random)]
      return .init(key: key, change: count % 5 == 0 ? .delete : .put(value: value))
    }
    let cut = Int.random(in: 0...all.count, using: &random)
    var parts = try [EncodedOperations(Array(all[..<cut])), EncodedOperations(Array(all[cut...]))]
    parts[0].listPieces()
    if seed % 2 == 0 { parts[1].listPieces() }
    let joined = EncodedOperations(joining: parts)
    #expect(joined.operations == all)
    let puts = all.filter { $0.key == Self.keys[0] && $0.change != .delete }
    #expect(joined.pieces.map { StreamDiffCore.Operation($0.put, in: joined.bytes.span) } == puts)
    for piece in joined.pieces {
      #expect(piece.digest == SHA256.digest(Self.stated))
      #expect(piece.checksum == CRC32C(Array(joined.bytes[piece.put.value])))
    }
  }

  @Test("the mark survives splitting and joining, but not the log") func mark() throws {
    let verified = try operations(isVerified: true)
    let unverified = try operations(isVerified: false)
    #expect(verified == unverified)
    #expect(EncodedOperations(joining: [verified, verified]).hasVerifiedPieces)
    #expect(!EncodedOperations(joining: [verified, unverified]).hasVerifiedPieces)
    let batch = OperationBatch(keyspace: .default, kind: .directory, operations: verified)
    for part in BatchPart(batch).split(into: 2) { #expect(part.batch.operations.hasVerifiedPieces) }
    let replayed = try Command(decoding: Command.operations(batch).encodeSharing())
    #expect(replayed.placeableBatch?.operations.hasVerifiedPieces == false)
  }
}
