import StreamDiffCore
import Testing
import StreamDiffSession

@Suite struct ExportLedgerTests {
  private static let page: Int = 4096

  /// One ledger, of the first keyspace, in six bytes: `stable` was removed.
  private static let stored: [UInt8] = [1, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 1, 1, 0, 0, 0, 0]

  private func history(ledger: ReleaseLedger) throws -> TaggedHistory {
    let note = VersionNote(session: SessionID(high: 0, low: 0), time: 3, writer: "writer")
    let head = VersionRecord(number: .first, position: .empty, index: .zero, note: note)
    var history = try #require(TaggedHistory(of: [head], keep: 10))
    history.ledger = ledger
    return history
  }

  private func file(of history: TaggedHistory) -> [UInt8] {
    let manifest = SnapshotManifest(
      index: LogIndex(7), kind: .export, created: 1,
      keyspaces: [.init(name: .default, kind: .plain, position: .empty)])
    var section = ExportVersionWriter(
      index: ExportIndex(.plain).encode(with: manifest, origin: nil), at: Self.page)
    section.add(history, ofKeyspace: 0)
    return ExportFormat.header(.plain) + section.index + section.tail
  }

  @Test("the ledgers follow the list of versions, where the former release expects only zeros")
  func layout() throws {
    var ledger = ReleaseLedger()
    ledger.wasStableRemoved = true
    let (plain, extended) = (try history(ledger: ReleaseLedger()), try history(ledger: ledger))
    let end: Int = 2 * Self.page + 12 + plain.encode().count
    #expect(file(of: extended)[..<end] == file(of: plain)[..<end])
    #expect(Array(file(of: extended)[end...].prefix(Self.stored.count)) == Self.stored)
    for history in [plain, extended] {
      let reader = try ExportReader(file(of: history), path: "export")
      try reader.verify()
      #expect(reader.histories == [.default: history])
    }
  }
}
