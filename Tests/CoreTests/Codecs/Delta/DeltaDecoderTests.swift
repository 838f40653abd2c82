import StreamDiffCore
import Testing

/// Groups written by hand, as streamdiff.proto specifies them. They also pin the format.
@Suite struct DeltaDecoderTests {
  /// A receiver whose keys all have the same value.
  private struct Base: DeltaBase {
    var keys: [[UInt8]] = []
    var value = [UInt8](repeating: 0, count: 100 << 10)

    func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    {
      for key in keys.filter(KeyRange(from: lower, to: upper).contains).prefix(limit) {
        records.append(DigestRecord(key: key, digest: SHA256.digest(key), valueBytes: value.count))
      }
    }

    func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
      let value = value
      for index in keys.indices { try visit(index, value.span.bytes) }
    }

    func expectations(of keys: [[UInt8]]) -> [StreamDiffCore.Expectation] { keys.map { _ in .absent } }
  }

  /// Decodes one operation, after the receiver has signed 100 blocks of 1 KiB of zeros.
  /// - Parameter digested: the fields that the group's SHA-256 covers.
  private func rebuild(
    _ program: [UInt8], literals: [UInt8] = [], digested: [[UInt8]] = [], base: Base = Base()
  ) throws -> [Operation] {
    var memory = DeltaMemory()
    let signed = Base().value
    _ = memory.blocks.sign(signed.span.bytes, of: [7], limit: .max, salt: 0, hashBytes: 5)
    let fields: [UInt8] = digested.flatMap { [UInt8](littleEndian: UInt32($0.count)) + $0 }
    let body = [SHA256.digest(fields).bytes, [UInt8(program.count)], program, literals].flatMap(\.self)
    return try DeltaDecoder.rebuild(DeltaGroup(count: 1, body: body), from: base, memory: &memory).operations
      .operations
  }

  @Test("a value is rebuilt from its base, and refused if the base has changed")
  func changedBase() throws {
    // Put key 7 as compared: two literal bytes, then block 3.
    let program: [UInt8] = [0b11_10, 0, 1, 7, 0b10_001, 0b1_010, 6, 0]
    let value = [8, 9] + [UInt8](repeating: 0, count: 1024)
    let operations = try rebuild(program, literals: [8, 9], digested: [[7], value])
    #expect(operations == [Operation(key: [7], expectation: .absent, change: .put(value: value))])

    var flipped = Base()
    flipped.value[3500] = 1
    for base in [flipped, Base(value: [0])] {
      let error = #expect(throws: SyncProtocolError.self) {
        try rebuild(program, literals: [8, 9], digested: [[7], value], base: base)
      }
      #expect(error?.code == .dataLoss)
    }
  }

  @Test("a piece counts as verified only if the decoder has completed its key", arguments: [false, true])
  func statedKey(isCompleted: Bool) throws {
    let key: [UInt8] = [7, 0, 2] + SHA256.digest([8, 9] as [UInt8]).bytes
    // Put that key as compared: two literal bytes.
    let head: [UInt8] = isCompleted ? [0b11_11, 0, 3, 7, 0, 2] : [0b11_10, 0, 35] + key
    let program: [UInt8] = head + [0b10_001, 0]
    let digest = SHA256.digest([UInt8](littleEndian: UInt32(key.count)) + key)
    let parts: [[UInt8]] = [digest.bytes, [UInt8(program.count)], program, [8, 9]]
    var memory = DeltaMemory()
    let group = DeltaGroup(count: 1, body: parts.flatMap(\.self))
    let rebuilt = try DeltaDecoder.rebuild(group, from: Base(), memory: &memory).operations
    #expect(rebuilt.hasVerifiedPieces == isCompleted)
  }

  @Test("a piece is verified through the digest in its key")
  func changedPiece() throws {
    // Put a piece under 7 and its digest: block 3.
    let program: [UInt8] = [0b11_11, 0, 1, 7, 0b1_010, 6, 0]
    let key = [7] + SHA256.digest([UInt8](repeating: 0, count: 1024)).bytes
    #expect(try rebuild(program, digested: [key]).map(\.key) == [key])

    var flipped = Base()
    flipped.value[3500] = 1
    let error = #expect(throws: SyncProtocolError.self) {
      try rebuild(program, digested: [key], base: flipped)
    }
    #expect(error?.code == .dataLoss)
  }

  private static let malformed: [(instructions: [UInt8], message: String)] = [
    ([0b1_010, 1, 0], "blocks -1..<0 are not among the 100"),
    ([0b1_010, 200, 1, 0], "blocks 100..<101 are not among the 100"),
    ([0b101_001, 0], "5 bytes are announced"),
    ([0b101, 0, 0], "is no piece"),
    ([0b101, 9, 0], "is no piece"),
    ([0b10_111], "unknown instruction"),
    ([0b1_111, 0, 0], "piece 0 is not held"),
    ([0b1_111, 1, 0], "piece -1 is not held"),
    ([0xa2, 6, 0, 0b111, 0], "too many or too large"),
    ([0b1_010], "truncated"),
    ([0, 0], "trailing bytes"),
    // All 100 blocks, 25 times.
    (
      [0xa2, 6, 0] + Array([[UInt8]](repeating: [0xa2, 6, 199, 1], count: 24).joined()),
      "expands to more than"
    ),
  ]

  @Test("bad offsets and oversized output are named", arguments: malformed)
  func refused(instructions: [UInt8], message: String) {
    let error = #expect(throws: SyncProtocolError.self) { try rebuild([2, 0, 1, 7] + instructions) }
    #expect(error?.detail.contains(message) == true)
  }

  @Test("a short key deletes only if it names exactly one entry")
  func shortKeys() throws {
    let short: [UInt8] = [97, 0, 2, 1, 2, 3, 4, 5, 6]
    let keys = [UInt8.min, .max].map { short + [UInt8](repeating: $0, count: 26) }
    let program = [0b11_01, 0, 9] + short
    for key in keys {
      let expected = Operation(key: key, expectation: .digest(SHA256.digest(key)), change: .delete)
      #expect(try rebuild(program, base: Base(keys: [key])) == [expected])
    }
    for base in [Base(), Base(keys: keys)] {
      let error = #expect(throws: SyncProtocolError.self) { try rebuild(program, base: base) }
      #expect(error?.code == .dataLoss)
    }
  }

  @Test("blocks and their hashes stay as other versions compute them")
  func signatures() {
    let value = (UInt8(0)..<32).flatMap { SHA256.digest([$0]).bytes }
    var blocks = BlockTable()
    let hashes = blocks.sign(value.span.bytes, of: [1], limit: .max, hash: .sha256, salt: 7, hashBytes: 5)
    #expect(hashes == [0x4f_5ed7_669c, 0xb9_68a5_b567, 0xde_a5a8_6e92])
    let fast = blocks.sign(value.span.bytes, of: [1], limit: .max, hash: .xxh3, salt: 7, hashBytes: 5)
    #expect(fast == [0x9_0bc2_2f6f, 0xa7_1e25_0485, 0x49_d990_0439])
  }
}
