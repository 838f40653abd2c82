import StreamDiffCore
import Testing

@Suite struct TaggedHistoryTests {
  private static let last = LastVersion(number: 12, time: 1000)
  private static let index = LogIndex(500)

  private static func record(_ number: UInt64, tag: String? = nil) -> VersionRecord {
    let note = VersionNote(
      session: SessionID(high: 7, low: number), time: number, writer: "writer", message: "m\(number)")
    return VersionRecord(
      number: VersionNumber(number),
      position: KeyspacePosition(root: SHA256.digest([UInt8(number)]), entries: 1, bytes: 2),
      index: LogIndex(number), note: note, tags: tag.flatMap { VersionTag($0) }.map { [$0] } ?? [])
  }

  @Test(
    "A restore keeps the tagged versions, the former head if it is retained, and adds a head with an unused number",
    arguments: [(10, nil, [3, 12, 60_012]), (1, nil, [3, 60_012]), (1, "canary", [3, 12, 60_012])]
      as [(Int, String?, [UInt64])])
  func numbers(keep: Int, headTag: String?, expected: [UInt64]) throws {
    let retained: [VersionRecord] = [
      Self.record(3, tag: "stable"), Self.record(11), Self.record(12, tag: headTag),
    ]
    let history = try #require(TaggedHistory(of: retained, keep: keep))
    #expect(TaggedHistory(decoding: history.encode()) == history)
    let restored: [VersionRecord] = history.restored(after: Self.last, at: Self.index, now: 0)
    #expect(restored.map(\.number.rawValue) == expected)
    #expect(restored.last?.position == retained[2].position && restored.last?.tags == [])
    #expect(restored[0].note.message == "m3" && restored[0].tags == retained[0].tags)
    #expect(restored.allSatisfy { $0.index == Self.index && $0.note.session.high == 0 })
  }

  @Test("A backup that loses the version of stable keeps the ledger, and gives no other version in its place")
  func lostStable() throws {
    let retained: [VersionRecord] = [
      Self.record(2, tag: "beta"), Self.record(3, tag: "stable"), Self.record(12),
    ]
    var history = try #require(TaggedHistory(of: retained, keep: 10))
    history.ledger.add(.init(of: retained[2].root, from: .stable, by: VersionLog.Move(from: 12, to: 3)))
    #expect(TaggedHistory(decoding: history.encode(), ledger: history.encodeLedger()) == history)
    #expect(history.without([VersionNumber(2)]).ledger == history.ledger)
    #expect(history.without([VersionNumber(3)]).defaultVersion == .removed)
    #expect(history.fallbacks().map(\.defaultVersion) == [.stable, .removed])
  }

  @Test("The added head fits into a history in which every other version is tagged")
  func fullHistory() throws {
    let retained: [VersionRecord] = (1...100).map { Self.record($0, tag: $0 < 100 ? "t\($0)" : nil) }
    let history = try #require(TaggedHistory(of: retained, keep: 10))
    let restored: [VersionRecord] = history.restored(after: Self.last, at: Self.index, now: 0)
    #expect(restored.map(\.number.rawValue) == Array(1...99) + [60_012])
  }

  @Test("No version keeps its number once a filter has changed one of them")
  func filtered() throws {
    let retained: [VersionRecord] = [Self.record(3, tag: "stable"), Self.record(12)]
    var history = try #require(TaggedHistory(of: retained, keep: 10))
    history.filter(VersionNumber(12), to: retained[1].position)
    #expect(!history.isFiltered)
    history.filter(VersionNumber(3), to: .empty)
    let restored: [VersionRecord] = history.restored(after: Self.last, at: Self.index, now: 0)
    #expect(restored.map(\.number.rawValue) == [60_012, 60_013])
    #expect(
      restored.map(\.position) == [.empty, retained[1].position] && restored[0].tags == retained[0].tags)
  }
}
