import Foundation
import StreamDiffCore
import Testing

/// A keyspace whose version n has the root n, and which saves each step as soon as it is due.
private struct Releases {
  static let note = VersionNote(session: SessionID(high: 1, low: 1), time: 0, writer: "")

  let keep: Int
  var records: [VersionRecord] = []
  var index = LogIndex(1)
  var history: PatchHistory

  init(keep: Int, count: UInt8) {
    self.keep = keep
    history = PatchHistory(keyspace: 7, stateNumber: 0, startingAt: .init([], keep: keep, at: index))
    for number in 1...count { publish(number) }
  }

  var versions: PatchHistory.Versions { .init(records, keep: keep, at: index) }
  var starts: [Digest] { history.steps.map(\.header.from) }

  static func root(_ number: UInt8) -> Digest { SHA256.digest([number]) }

  mutating func publish(_ number: UInt8, content: UInt8? = nil) {
    let position = KeyspacePosition(root: Self.root(content ?? number), entries: 1, bytes: 1)
    let record = VersionRecord(
      number: VersionNumber(UInt64(number)), position: position, index: index + 1, note: Self.note)
    apply(
      .finish(job: index, position), .published(record, isNew: true),
      leaving: (records + [record]).suffix(keep))
  }

  mutating func move(_ tag: VersionTag, to position: Int) {
    let moved = records.moving(tag, to: records[position].number)
    apply(
      .move(TagChange(tag, to: nil, note: Self.note)), .published(records[position], isNew: false),
      leaving: moved)
  }

  mutating func apply(
    _ action: VersionCommand.Action, _ outcome: StateMachine.Outcome = .none, leaving: [VersionRecord]? = nil
  ) {
    let before = versions
    index = index + 1
    records = leaving ?? records
    for (old, new) in history.apply([.init(action, outcome, at: index)], from: before, to: versions) {
      let header = RootPatchHeader(
        kind: .directory, from: old.root, to: new.position, totals: RootPatchTotals())
      var sample = ChangeSample()
      sample.add(from: nil, to: DigestRecord(key: [1], digest: new.root, valueBytes: 9), in: .plain)
      let patch = RootPatch(header: header, bytes: header.encoded, sample: sample)
      history.add(
        .of(patch, at: new.index, footprint: PatchFootprint([.init(path: [97], before: 5, oldBytes: 6)])))
    }
  }

  func steps(from start: UInt8, to target: UInt8) -> Int? {
    history.route(
      from: Self.root(start), to: Self.root(target), retained: Set(records.map(\.root)))?
      .count
  }
}

@Suite struct PatchHistoryTests {
  @Test(
    "a step is saved before its version is forgotten, and no sooner than needed",
    arguments: [(1, 11), (2, 11), (10, 3), (13, 0)])
  func due(keep: Int, steps: Int) {
    #expect(Releases(keep: keep, count: 12).starts == (1...12).prefix(steps).map(Releases.root))
  }

  @Test("the last 16 steps lead to the target, or to the first retained version") func routes() {
    let low = Releases(keep: 2, count: 20)
    #expect(
      low.steps(from: 4, to: 20) == 16 && low.steps(from: 3, to: 20) == nil
        && low.steps(from: 17, to: 19) == 2)
    #expect(Releases(keep: 10, count: 12).steps(from: 1, to: 12) == 2)
  }

  @Test(
    "a withdrawal clears the steps, and no later step leads to a version from before it", arguments: 0..<5)
  func withdrawal(way: Int) throws {
    let tag = try #require(VersionTag("stable"))
    var releases = Releases(keep: 4, count: 6)
    releases.move(tag, to: 1)
    releases.move(tag, to: 2)
    releases.apply(.untag(tag), .refused(.sessionUnknown))
    #expect(releases.starts.count == 3)
    releases.publish(7, content: way == 0 ? 1 : 7)
    switch way {
    case 1: releases.apply(.keep(4))
    case 2: releases.apply(.untag(tag))
    case 3: releases.apply(.revert(to: .tag(tag), .any, Releases.note))
    case 4: releases.move(tag, to: 0)
    default: break
    }
    #expect(releases.starts.isEmpty)
    for number in UInt8(8)...11 { releases.publish(number) }
    #expect(releases.history.steps.map(\.header.to.root) == [8, 9].map(Releases.root))
  }

  @Test("a replay of the log keeps the steps that followed a withdrawal") func replay() {
    func run(_ releases: inout Releases) {
      releases.apply(.keep(2))
      for number in UInt8(3)...5 { releases.publish(number) }
    }
    var first = Releases(keep: 2, count: 2)
    var replayed = first
    run(&first)
    replayed.history = first.history
    #expect(first.history.fits(replayed.versions, stateNumber: 0, lastLogIndex: first.index))
    #expect(!first.history.fits(replayed.versions, stateNumber: 0, lastLogIndex: replayed.index))
    run(&replayed)
    #expect(first.starts.count == 3 && replayed.history.encoded == first.history.encoded)
  }

  @Test("a history is void after a repair, and after a change that it has not seen") func foreignChange() {
    var releases = Releases(keep: 2, count: 4)
    let saved = releases.history
    #expect(saved.fits(releases.versions, stateNumber: 0, lastLogIndex: releases.index))
    #expect(!saved.fits(releases.versions, stateNumber: 1, lastLogIndex: releases.index))
    releases.publish(5)
    #expect(!saved.fits(releases.versions, stateNumber: 0, lastLogIndex: releases.index))
    releases.history = saved
    releases.publish(6)
    #expect(releases.starts == [Releases.root(5)])
  }

  @Test("a stored step claims every feature, because release 0.9.0 gives it to any receiver that has those")
  func storedFeatures() throws {
    let history = Releases(keep: 2, count: 3).history
    let step = try #require(history.steps.first)
    let header = try #require(history.encoded.firstRange(of: step.header.encoded))
    // The size and the checksum follow the header. The checksum is a varint, whose last byte is below 128.
    let rest = history.encoded[(header.upperBound + 8)...].drop { $0 >= 128 }
    #expect(rest.dropFirst().first == 31)
  }

  @Test("a stored history still opens, and a damaged one does not") func fixture() throws {
    let releases = Releases(keep: 2, count: 3)
    let path = URL(filePath: #filePath).appending(
      path: "../../../../Fixtures/patch-history-1/two-steps.history"
    )
    .standardized
    if ProcessInfo.processInfo.environment["REWRITE"] == "1" {
      try Data(releases.history.encoded).write(to: path)
    }
    var bytes = Array(try Data(contentsOf: path))
    #expect(try PatchHistory(decoding: bytes).encoded == releases.history.encoded)
    bytes[100] ^= 1
    #expect(throws: SyncProtocolError.self) { try PatchHistory(decoding: bytes) }
  }
}
