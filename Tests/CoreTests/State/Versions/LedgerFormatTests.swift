import StreamDiffCore
import Testing

@Suite("The format and the limits of a ledger")
struct LedgerFormatTests {
  private func root(_ number: Int) -> Digest { SHA256.digest([UInt8](littleEndian: UInt64(number))) }

  @Test("a ledger and its log entry have fixed bytes, and need all of them")
  func bytes() throws {
    var move = VersionLog.Move(from: 3, to: 2)
    (move.time, move.writer, move.message) = (9, "w", "m")
    var ledger = ReleaseLedger()
    ledger.wasStableRemoved = true
    ledger.add(.init(of: root(1), from: try #require(VersionTag("a")), by: move))
    ledger.setKeptBack(["x"], by: root(2))
    let numbers: [UInt8] = [1, 3, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0]
    let parts: [[UInt8]] = [
      [1, 1], [1, 0], [1, 0, 0x61], root(1).bytes, numbers, [1, 0, 0x77, 1, 0, 0x6d],
      [1, 0], [1, 0, 1, 0, 0x78], [1, 0], root(2).bytes,
    ]
    let bytes = Array(parts.joined())
    #expect(ledger.encode() == bytes && ReleaseLedger(decoding: bytes) == ledger)
    for length in bytes.indices { #expect(ReleaseLedger(decoding: Array(bytes[..<length])) == nil) }
    #expect(ReleaseLedger(decoding: bytes + [0]) == nil)

    let name = try #require(KeyspaceName("k"))
    let command = Command.version(VersionCommand(name, .amend(LedgerAmendment(ledger))))
    let head: [UInt8] = [2, 23, 1, 0, 0x6b, 0, 0, 0, 0, 0, 0, 0, 0, 14, UInt8(bytes.count), 0, 0, 0]
    #expect(command.encode() == head + bytes && command.requiredLevel == .ledger)
    #expect(try Command(decoding: head + bytes) == command)
    #expect(!FeatureLevel.ledger.isSupported(newestKind: 22))
  }

  @Test("a full ledger fits into one value, and gives up the withdrawals of stable last")
  func limits() throws {
    let channel = try #require(VersionTag(String(repeating: "c", count: VersionTag.maximumBytes)))
    var move = VersionLog.Move(from: 2, to: 1)
    move.writer = String(repeating: "w", count: 5000)
    move.message = String(repeating: "é", count: 5000)
    var ledger = ReleaseLedger()
    ledger.add(.init(of: root(0), from: .stable, by: move))
    for number in 1...300 { ledger.add(.init(of: root(number), from: channel, by: move)) }
    for number in 1...10 {
      ledger.setKeptBack(
        Array(repeating: String(repeating: "\(number % 10)", count: 1000), count: 60), by: root(number))
    }
    #expect(ledger.withdrawals.map(\.root) == ([0] + Array(46...300)).map(root))
    #expect((1...10).filter { !ledger.keptBack(by: root($0)).isEmpty } == [7, 8, 9, 10])
    #expect(ReleaseLedger(decoding: ledger.encode()) == ledger)
    #expect(ReleaseLedger.maximumBytes <= Limits.valueBytes)
  }

  @Test("versions share a list of patterns, and a later list replaces that of the same content")
  func patterns() {
    var ledger = ReleaseLedger()
    ledger.setKeptBack(["a"], by: root(1))
    let size = ledger.encode().count
    ledger.setKeptBack(["a"], by: root(2))
    #expect(ledger.encode().count == size + Digest.byteCount)
    ledger.setKeptBack(["b"], by: root(1))
    ledger.setKeptBack([], by: root(2))
    #expect(ledger.keptBack(by: root(1)) == ["b"] && ledger.keptBack(by: root(2)) == ["a"])
  }
}
