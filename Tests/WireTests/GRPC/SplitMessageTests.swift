import NIOCore
import StreamDiffCore
import StreamDiffWire
import Testing

@Suite struct SplitMessageTests {
  /// Passes the messages through a splitting deframer, in pieces of the sizes that `pieceBytes` returns.
  private func deframe(_ messages: [ByteBuffer], pieceBytes: () -> Int) throws -> [SplitMessage] {
    var stream = ByteBuffer()
    for message in messages {
      stream.writeMultipleIntegers(UInt8(0), UInt32(message.readableBytes))
      stream.writeImmutableBuffer(message)
    }
    var deframer = MessageDeframer(limit: Limits.messageBytes)
    var found: [SplitMessage] = []
    var credit = 0
    while stream.readableBytes > 0 {
      let piece = stream.readSlice(length: min(pieceBytes(), stream.readableBytes))
      deframer.append(try #require(piece))
      while let message = try deframer.next(splitting: true) {
        deframer.release(messageBytes: message.byteCount)
        found.append(message)
      }
      credit += deframer.takeCredit()
      #expect(credit == stream.readerIndex)
    }
    #expect(!deframer.isMidMessage)
    #expect(found.map { $0.joined() } == messages)
    return found
  }

  private func chunk(_ count: Int, _ random: inout SplitMix64) -> SyncMessage {
    let header = ChunkHeader(firstOrdinal: Ordinal(7), plainLength: 9, plainCRC: .empty, wireCRC: .empty)
    let pattern = random.bytes(251)
    var payload = ByteBuffer()
    while payload.readableBytes < count { payload.writeImmutableBuffer(pattern) }
    return .chunk(
      Chunk(header: header, sequence: 3, isLast: false, payload: payload.getBytes(at: 0, length: count) ?? [])
    )
  }

  @Test(
    "A payload of 16 KiB to 1 MiB is split off, and the decoded chunk shares its array",
    arguments: [(16_383, false), (16_384, true), (100_000, true), (1 << 20, true), (1 << 20 + 1, false)])
  func sharing(count: Int, isSplit: Bool) throws {
    var random = SplitMix64(seed: 1)
    let sent = chunk(count, &random)
    let received = try #require(try deframe([sent.encode()]) { 10_000 }.first)
    let decoded = try SyncMessage(decoding: received)
    #expect(decoded == sent)
    guard case .chunk(let chunk) = decoded else { return }
    let address = chunk.payload.withUnsafeBufferPointer(\.baseAddress)
    #expect(received.leadingField?.withUnsafeBufferPointer(\.baseAddress) == (isSplit ? address : nil))
  }

  @Test("A message may be cut anywhere in its prefix, its key or its end")
  func cuts() throws {
    var random = SplitMix64(seed: 2)
    let sent = chunk(20_000, &random)
    let bytes = sent.encode()
    for first in Array(1...12) + Array(20_005..<MessagePrefix.size + bytes.readableBytes) {
      var sizes = [first, 1]
      let found = try deframe([bytes, bytes]) { sizes.isEmpty ? 15_000 : sizes.removeFirst() }
      #expect(try found.map { try SyncMessage(decoding: $0) } == [sent, sent])
    }
  }

  @Test("Damaged messages decode to the same result, split or not", arguments: 0..<testSize(20, sample: 4))
  func damage(seed: Int) throws {
    var random = SplitMix64(seed: UInt64(seed))
    let messages = (0..<20).map { _ in
      var bytes = chunk(.random(in: 16_300...40_000, using: &random), &random).encode()
      let byte = UInt8.random(in: 0...255, using: &random)
      switch Int.random(in: 0..<5, using: &random) {
      case 0: bytes.setInteger(byte, at: .random(in: 0..<4, using: &random))
      case 1: bytes.setInteger(byte, at: bytes.writerIndex - .random(in: 1...12, using: &random))
      case 2: bytes.moveWriterIndex(to: bytes.writerIndex - .random(in: 1...20, using: &random))
      // The last occurrence of a field counts.
      case 3: bytes.writeBytes([1 << 3 | 2, 1, byte])
      default: break
      }
      return bytes
    }
    let found = try deframe(messages) { .random(in: 1...20_000, using: &random) }
    #expect(found.contains { $0.leadingField != nil })
    for (split, whole) in zip(found, messages) {
      #expect((try? SyncMessage(decoding: split)) == (try? SyncMessage(decoding: whole)))
    }
  }
}
