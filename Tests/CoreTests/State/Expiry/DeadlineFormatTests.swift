import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Deadlines as bytes and text")
struct DeadlineFormatTests {
  private static let name = SessionState.name
  private static let deadline = KeyDeadline(clamping: 0x01_0203_0405)
  private static let deadlineBytes: [UInt8] = [0, 0, 0, 1, 2, 3, 4, 5]

  private static func command(_ name: KeyspaceName, _ operations: [Operation]) throws -> Command {
    .operations(OperationBatch(keyspace: name, kind: .plain, operations: try EncodedOperations(operations)))
  }

  @Test(
    "a deadline prints as RFC 3339",
    arguments: [
      (1, "1970-01-01T00:00:00.001Z"), (951_868_799_999, "2000-02-29T23:59:59.999Z"),
      (1_735_603_200_000, "2024-12-31T00:00:00.000Z"), (4_107_542_400_050, "2100-03-01T00:00:00.050Z"),
      (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
    ] as [(UInt64, String)])
  func text(milliseconds: UInt64, text: String) {
    #expect(KeyDeadline(unixMilliseconds: milliseconds)?.description == text)
  }

  @Test("deadlines end with the year 9999, and arithmetic saturates")
  func bounds() {
    #expect(KeyDeadline(unixMilliseconds: 0) == nil)
    #expect(KeyDeadline(unixMilliseconds: KeyDeadline.latest.unixMilliseconds + 1) == nil)
    #expect(KeyDeadline(bytes: [1, 2]) == nil && KeyDeadline(bytes: Array(repeating: 255, count: 8)) == nil)
    #expect(Self.deadline + .seconds(Int64.max) == .latest)
    #expect((Self.deadline + .seconds(-Int64.max)).unixMilliseconds == 1)
    #expect(Self.deadline - (Self.deadline + .milliseconds(7)) == .milliseconds(-7))
  }

  @Test("queue entries sort by deadline, fit the limit on keys, and name their key")
  func queue() {
    var random = SplitMix64(seed: 1)
    let lengths = [1, 32, Limits.keyBytes - 9, Limits.keyBytes - 8, Limits.keyBytes]
    let pairs = (0..<100).map { number in
      let key = [UInt8](
        repeating: .random(in: 0...255, using: &random), count: lengths[number % lengths.count])
      return (key: key, deadline: KeyDeadline(clamping: random.next() >> UInt64(17 + number % 40)))
    }
    let entries = pairs.map { DeadlineIndex.expiry(of: $0.key, at: $0.deadline) }
    for (pair, entry) in zip(pairs, entries) {
      #expect(entry.key.count <= Limits.keyBytes)
      #expect(DeadlineIndex.decode(expiry: entry).map { $0 == pair } == true)
      #expect(DeadlineIndex.decode(expiry: (entry.key, entry.value + [1])) == nil)
    }
    let order = entries.sorted { KeyOrder.precedes($0.key, $1.key) }
    #expect(order.compactMap { DeadlineIndex.decode(expiry: $0)?.deadline } == pairs.map(\.deadline).sorted())
  }

  @Test("the bytes of operations and queue entries are fixed")
  func layout() throws {
    let put = Operation(key: [7], value: [8], deadline: Self.deadline)
    #expect(try put.encode() == [4, 1, 7, 0] + Self.deadlineBytes + [1, 8])
    #expect(try Operation(expiring: [7], at: Self.deadline).encode() == [5, 1, 7, 0] + Self.deadlineBytes)
    #expect(try Operation(key: [7], value: [8], deadline: nil).encode() == [1, 1, 7, 0, 1, 8])
    #expect(DeadlineIndex.expiry(of: [7], at: Self.deadline) == (Self.deadlineBytes + [0, 7], []))
    #expect(throws: OperationError.self) { try EncodedOperations([5, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0]) }
  }

  @Test("exactly the commands with deadlines have log kind 19, which older members do not support")
  func wrapping() throws {
    let large = [UInt8](repeating: 1, count: EncodedCommand.sharedBytes)
    let commands = [
      try Self.command(Self.name, [Operation(key: [7], value: large, deadline: Self.deadline)]),
      try Self.command(Self.name, [Operation(expiring: [7], at: Self.deadline)]),
      try Self.command(Self.name.deadlines, [Operation(settingDeadline: nil, of: [7])]),
      .seal(Self.name.deadlines),
    ]
    for command in commands {
      let bytes = command.encode()
      #expect(bytes.starts(with: [2, 19]) && command.requiredLevel == .deadlines)
      #expect(try Command(decoding: bytes) == command)
      #expect(try Command(decoding: EncodedCommand(copying: bytes.span)) == command)
      #expect(throws: CommandError.self) { try Command(decoding: [2] + bytes.dropFirst(2)) }
      #expect(throws: CommandError.self) { try Command(decoding: [2, 19] + bytes.dropFirst()) }
    }
    let shared = commands[0].encode()
    #expect(EncodedCommand(copying: shared.span).operations != nil)
    let plain = try Self.command(Self.name, [Operation(key: [7], value: [], deadline: nil)]).encode()
    #expect(plain.starts(with: [2, 2]))
    #expect(throws: CommandError.self) { try Command(decoding: [2, 19] + plain.dropFirst()) }
    #expect(!FeatureLevel.deadlines.isSupported(newestKind: 18))
  }

  @Test("no log entry can write the queue or a history directly")
  func hiddenNames() throws {
    for name in [Self.name.expiries, Self.name.history] {
      let bytes = try Self.command(name, [Operation(key: [7], change: .delete)]).encode()
      #expect(throws: CommandError.self) { try Command(decoding: bytes) }
    }
    #expect(KeyspaceName("k@deadlines") == nil && KeyspaceName(stored: "k@deadlines@expiries") == nil)
  }

  @Test("the largest head of a batch fits its allowance")
  func overhead() throws {
    let name = try #require(KeyspaceName(String(repeating: "n", count: KeyspaceName.maximumBytes)))
    var batch = OperationBatch(
      keyspace: name.deadlines, kind: .plain, session: SessionID(high: 1, low: 1), operations: .none)
    batch.mirrorPosition = MirrorPosition(index: LogIndex(1), time: 1)
    let bytes = Command.operations(batch).encode()
    #expect(bytes.count <= Command.overheadBytes)
    #expect(try Command(decoding: bytes) == .operations(batch))
  }
}
