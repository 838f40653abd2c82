import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Histories of one replica")
struct HistoryTests {
  @Test(
    "nothing acknowledged is lost, applied in part or applied twice, whatever call the crash cuts off",
    arguments: 0..<8)
  func crashes(part: Int) throws {
    for seed in Seed.chosen(count: 500) where seed.number % 8 == UInt64(part) {
      do {
        var history = ReplicaHistory(seed: seed)
        try history.run(lives: 5)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("HistoryTests"))")
        return
      }
    }
  }

  @Test("power cuts meet drained zones, mirrors, and migrations that are frozen or have switched")
  func controls() throws {
    var missing: Set = ["zones", "mirror", "cutover", "switched"]
    for number in 0..<3000 as Range<UInt64> where !missing.isEmpty {
      var history = ReplicaHistory(seed: Seed(number))
      try history.run(lives: 5)
      for controls in history.controlsAfterPowerCuts {
        missing.subtract(controls.migrations.map(\.record.phase.rawValue))
        if !controls.records(of: .mirror).isEmpty { missing.remove("mirror") }
        if !controls.records(of: .zones).isEmpty { missing.remove("zones") }
      }
    }
    #expect(missing.isEmpty)
  }

  @Test("each sync is needed: without it some run loses data, or waits", arguments: SyncPoint.withoutPacks)
  func everySyncCounts(point: SyncPoint) throws {
    for number in 0..<3000 as Range<UInt64> {
      var history = ReplicaHistory(seed: Seed(number))
      history.disk.ignore(point)
      do { try history.run(lives: 5) } catch { return }
      guard try Self.keepsSmallFile(seed: number, without: point) else { return }
    }
    Issue.record("no seed notices that \(point.rawValue) is missing")
  }

  /// Whether a replaced small file has its new content after a loss of power.
  private static func keepsSmallFile(seed: UInt64, without point: SyncPoint) throws -> Bool {
    let disk = VirtualDisk(seed: seed)
    disk.plant("file", [1])
    disk.ignore(point)
    try disk.replaceFile("./file", with: [2, 3])
    disk.losePower()
    return disk.contents("file") == [2, 3]
  }

  @Test(
    "a failed sync is final: the replica stops, names file and call, and does not retry; a restart has everything",
    arguments: SyncPoint.withoutPacks, [StorageError.Code.io, .noSpace])
  func failedSync(point: SyncPoint, code: StorageError.Code) throws {
    try fail(.sync(point), with: code, times: testSize(5, sample: 1))
  }

  @Test(
    "a full or broken disk at any labelled write loses nothing that was acknowledged",
    // One replica alone takes no copies.
    arguments: ChangePoint.withoutPacks.filter { $0 != .stateCopyBatch }, [StorageError.Code.io, .noSpace])
  func failedChange(point: ChangePoint, code: StorageError.Code) throws {
    try fail(.change(point), with: code, times: testSize(5, sample: 1))
  }

  private func fail(_ call: DiskCall, with code: StorageError.Code, times: Int) throws {
    var times = times
    for number in 0..<3000 as Range<UInt64> where times > 0 {
      var history = ReplicaHistory(seed: Seed(number))
      history.disk.fail(call, with: code)
      // Nothing is abandoned unless something else failed.
      if call == .change(.spareAbandon) { history.disk.fail(.change(.spareAppear), with: code) }
      do {
        try history.run(lives: 5)
      } catch {
        Issue.record("seed \(number): \(error)")
        return
      }
      if history.disk.isHealed { times -= 1 }
    }
    #expect(times == 0, "\(call.name) never came")
  }
}
