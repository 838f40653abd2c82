import StreamDiffCore
import Testing

@Suite struct LastVersionTests {
  @Test(
    "A restored keyspace skips 60,000 numbers, and 100 more for each second since the backup",
    arguments: [(0, 60_012), (1_000_000, 60_012), (1_060_000, 66_012), (.max, 60_012 + 1 << 50)]
      as [(UInt64, UInt64)])
  func firstNumber(now: UInt64, expected: UInt64) {
    let last = LastVersion(number: 12, time: 1000)
    let note = VersionNote(
      session: SessionID(high: 1, low: 1), time: now, writer: "",
      message: last.adoptionMessage(atMilliseconds: now))
    #expect(LastVersion.number(adoptedWith: note) == VersionNumber(expected))
    #expect(last.isContinued(by: VersionNumber(expected)) && !last.isContinued(by: .first))
  }

  @Test(
    "Any number of keyspaces fits the record, and none gets a lower number than its own",
    arguments: [3, 2000])
  func record(count: Int) throws {
    var versions: [KeyspaceName: LastVersion] = [:]
    for number in 1...UInt64(count) {
      versions[try #require(KeyspaceName("k\(number)"))] = LastVersion(number: number, time: 5000 - number)
    }
    var controls = ControlTable()
    let value = RestoredVersions(versions).encode()
    #expect(controls.refusal(toStore: value, for: RestoredVersions.key) == nil)
    controls[RestoredVersions.key] = value
    let restored = RestoredVersions(in: controls)
    for (name, last) in versions {
      let found = try #require(restored[name])
      #expect(count == 3 ? found == last : found.number >= last.number && found.time <= last.time)
    }
    #expect((restored[.default] == nil) == (count == 3))
  }
}
