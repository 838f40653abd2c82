import Simulator
import StreamDiffStorage
import Testing

@Suite("Histories of one replica whose log and state share packs")
struct PackedHistoryTests {
  @Test("crashes, torn writes, replaced log ends, full disks and collections lose nothing", arguments: 0..<2)
  func crashes(part: Int) throws {
    var events: Set<String> = []
    let seeds = Seed.chosen(count: 200).filter { $0.number % 2 == UInt64(part) }
    for seed in seeds {
      var history = ReplicaHistory(seed: seed, usesPacks: true)
      do { try history.run(lives: 5) } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("PackedHistoryTests"))")
        return
      }
      events.formUnion(history.packEvents)
    }
    if seeds.count >= 50 {
      #expect(events == ["placed", "linked", "moved", "removed", "no space to collect"])
    }
  }

  @Test("without a sync, some history loses pieces", arguments: [SyncPoint.packData, .packName])
  func everySyncCounts(point: SyncPoint) throws {
    for number in 0..<200 as Range<UInt64> {
      var history = ReplicaHistory(seed: Seed(number), usesPacks: true)
      history.disk.ignore(point)
      do { try history.run(lives: 5) } catch { return }
    }
    Issue.record("no seed notices that \(point.rawValue) is missing")
  }

  @Test(
    "a pack that cannot be written, linked or removed loses nothing, and the replica keeps serving",
    arguments: [
      DiskCall.change(.packCreate), .change(.packWrite), .change(.packLink), .change(.packRemove),
      .sync(.packData), .sync(.packName),
    ])
  func failedCall(call: DiskCall) throws {
    var times = testSize(5, sample: 1)
    for number in 0..<200 as Range<UInt64> where times > 0 {
      var history = ReplicaHistory(seed: Seed(number), usesPacks: true)
      history.disk.fail(call)
      try history.run(lives: 5)
      if history.disk.isHealed { times -= 1 }
    }
    #expect(times == 0, "\(call.name) never came")
  }
}
