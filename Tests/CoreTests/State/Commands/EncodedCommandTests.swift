import StreamDiffCore
import Testing

@Suite("Payloads that share their operations with a command")
struct EncodedCommandTests {
  private static func batch(valueBytes: Int, spareCapacity: Int = 0) throws -> OperationBatch {
    let value = (0..<valueBytes).map { UInt8(truncatingIfNeeded: $0 * 7) }
    let encoded = try Operation(key: [1], change: .put(value: value)).encode()
    var bytes: [UInt8] = []
    bytes.reserveCapacity(encoded.count + spareCapacity)
    encoded.withUnsafeBytes { bytes.append(contentsOf: $0) }
    return OperationBatch(
      keyspace: .default, kind: .plain, session: SessionID(high: 1, low: 2), fence: LogIndex(3),
      operations: try EncodedOperations(bytes))
  }

  private static func address(_ bytes: [UInt8]?) -> Int? {
    bytes?.withUnsafeBytes { Int(bitPattern: $0.baseAddress) }
  }

  @Test("an entry takes no more memory because its payload could have two parts")
  func size() { #expect(MemoryLayout<EncodedCommand>.size == MemoryLayout<[UInt8]>.size) }

  @Test("large operations are copied neither by encoding nor by decoding")
  func shared() throws {
    let batch = try Self.batch(valueBytes: 10_000)
    for command in [Command.operations(batch), .draft(batch)] {
      let encoded = command.encodeSharing()
      #expect(Self.address(encoded.operations) == Self.address(batch.operations.bytes))
      #expect(encoded.count == encoded.joined.count)
      #expect(try Command(decoding: encoded) == command)
      #expect(try Command(decoding: encoded.joined) == command)
    }
    let payload = Command.operations(batch).encode()
    let received = EncodedCommand(copying: payload.span)
    let decoded = try #require(try Command(decoding: received).batch)
    #expect(Self.address(decoded.operations.bytes) == Self.address(received.operations))
    #expect(Set([received, EncodedCommand(payload)]).count == 1)
  }

  @Test(
    "small operations are copied, and so are those in a much larger array",
    arguments: [(100, 0), (10_000, 1 << 20)])
  func copied(valueBytes: Int, spareCapacity: Int) throws {
    let command = Command.operations(try Self.batch(valueBytes: valueBytes, spareCapacity: spareCapacity))
    let encoded = command.encodeSharing()
    #expect(encoded.operations == nil)
    #expect(try Command(decoding: encoded) == command)
  }

  @Test("a damaged payload keeps its bytes when it is split, and decodes to the same command or error")
  func damaged() throws {
    let intact = Command.operations(try Self.batch(valueBytes: 5000)).encode()
    var (split, refused) = (0, 0)
    for position in 0..<80 {
      for bit in 0..<8 {
        var payload = intact
        payload[position] ^= 1 << bit
        let encoded = EncodedCommand(copying: payload.span)
        let result = Result { () throws(CommandError) in try Command(decoding: encoded) }
        #expect(encoded.joined == payload)
        #expect(result == Result { () throws(CommandError) in try Command(decoding: payload) })
        guard encoded.operations != nil else { continue }
        split += 1
        if case .failure = result { refused += 1 }
      }
    }
    #expect(0 < refused && refused < split && split < 80 * 8)
  }
}
