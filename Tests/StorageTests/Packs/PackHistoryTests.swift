import Simulator
import StreamDiffStorage
import Testing

@Suite("Histories of a state with packs")
struct PackHistoryTests {
  @Test("crashes, torn writes, full disks and collections change no content, and none of an open view")
  func crashes() throws {
    var events: Set<String> = []
    let seeds = Seed.chosen(count: 200)
    for seed in seeds {
      var history = try PackHistory(seed: seed.number)
      do { try history.run() } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("PackHistoryTests"))")
        return
      }
      events.formUnion(history.events)
    }
    if seeds.count > 1 { #expect(events == ["died", "fell back", "moved", "kept for a reader"]) }
  }

  @Test("without a sync, some history loses pieces", arguments: [SyncPoint.packData, .packName, .stateFlush])
  func everySyncCounts(point: SyncPoint) throws {
    for seed in 0..<200 as Range<UInt64> {
      var history = try PackHistory(seed: seed)
      history.disk.ignore(point)
      do { try history.run() } catch let error as StorageError where error.code == .damaged { return } catch {
      }
    }
    Issue.record("no seed notices that \(point.rawValue) is missing")
  }

  @Test(
    "a failed call loses nothing",
    arguments: [
      DiskCall.change(.packCreate), .change(.packWrite), .change(.packMove), .change(.packRemove),
      .sync(.packData), .sync(.packName),
    ], [StorageError.Code.io, .noSpace])
  func failedCall(call: DiskCall, code: StorageError.Code) throws {
    var failures = 0
    for seed in 0..<testSize(8, sample: 2) as Range<UInt64> {
      var history = try PackHistory(seed: seed)
      history.disk.fail(call, with: code)
      try history.run()
      if history.failedCalls.contains(call) { failures += 1 }
    }
    #expect(failures > 0)
  }
}
