import StreamDiffCore
import Testing

@Suite("Migration: what a leader leaves its successor")
struct MigrationJournalTests {
  private static func digest(_ key: UInt8, _ version: UInt8) -> Digest { SHA256.digest([key, version]) }

  @Test("a fingerprint holds after any part of a batch, and not after a direct write", arguments: 0..<8)
  func fingerprint(appliedParts: Int) throws {
    // The batch replaces key 0, deletes key 1 and creates key 2.
    let batch: [(old: Digest?, new: Digest?)] = [
      (Self.digest(0, 0), Self.digest(0, 1)), (Self.digest(1, 0), nil), (nil, Self.digest(2, 1)),
    ]
    let keys = UInt8(0)...200
    var announced = StoreFingerprint()
    for key in keys where key != 2 { announced.replace(nil, with: Self.digest(key, 0), for: [key]) }
    for (key, write) in zip(keys, batch) {
      announced.allow(replacing: write.old, with: write.new, for: [key])
    }
    let recorded = try #require(StoreFingerprint(decoding: announced.encode()))

    var found = StoreFingerprint(toCompareWith: recorded)
    var content: [Digest?] = keys.map { Self.digest($0, 0) }
    for (part, write) in batch.enumerated() {
      content[part] = appliedParts >> part & 1 == 1 ? write.new : write.old
    }
    for (key, entry) in zip(keys, content) { found.replace(nil, with: entry, for: [key]) }
    #expect(found == recorded)
    for (key, entry) in zip(keys, content) {
      var changed = found
      changed.replace(entry, with: Self.digest(key, 9), for: [key])
      #expect(!changed.agrees(with: recorded, on: [key]))
      #expect(keys.count { !changed.agrees(with: recorded, on: [$0]) } < 8)
    }
  }

  @Test("a snapshot precedes each run of deletions, and the start of a long run stays held")
  func runs() {
    var snapshots = DeletionSnapshots()
    func delete(at second: Int, entries: Int) -> [UInt64] {
      if snapshots.isDue(entries: entries, now: .seconds(second)) {
        snapshots.took(LogIndex(UInt64(second)), entries: entries, now: .seconds(second))
      }
      return snapshots.held.map(\.index.rawValue)
    }
    #expect(delete(at: 1, entries: 1000) == [1])
    #expect(delete(at: 2, entries: 1100) == [1])
    #expect(delete(at: 3, entries: 5000) == [1, 3])
    #expect(delete(at: 100, entries: 900) == [3, 100])
    for second in 101..<400 { _ = delete(at: second, entries: 1000 - second) }
    #expect(delete(at: 400, entries: 600) == [3, 100, 340, 400])
    #expect(DeletionSnapshots(decoding: snapshots.encode()).held == snapshots.held)
  }

  @Test("a held snapshot does not rotate, and is the last that the budget releases")
  func retention() {
    var settings = SnapshotSettings()
    var kept = (1...5).map { SnapshotRetention.Candidate(index: LogIndex($0), pinned: [$0: 10 << 20]) }
    kept[0].isHeld = true
    kept[0].deletedBytes = 10 << 20
    func releases() -> [UInt64] {
      var released: [UInt64] = []
      let retention = SnapshotRetention(settings, diskBytes: 1 << 30, headroom: 1 << 30)
      while let next = retention.next(of: kept) {
        released.append(next.index.rawValue)
        kept.removeAll { $0.index == next.index }
      }
      return released
    }
    #expect(releases() == [2])
    settings.budget = 1 << 20
    #expect(releases() == [3, 4, 5, 1])
  }
}
