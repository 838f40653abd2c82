import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct SnapshotPolicyTests {
  private var random = SplitMix64(seed: 1)
  private var reading = SnapshotTrigger.Reading()
  private var tunables = AdaptationSettings()

  /// The first second at which a new trigger fires.
  private mutating func firstSnapshot(loadEnds: Int = 0) -> Int? {
    var trigger = SnapshotTrigger(now: .zero)
    for second in 0..<200 {
      reading.isUnderLoad = second < loadEnds
      if trigger.decide(reading, tunables.server.snapshots, now: .seconds(second), using: &random) == .take {
        return second
      }
    }
    return nil
  }

  @Test(
    "a profile sets the number of entries",
    arguments: [("throughput", 4000), ("edge", 1000), ("strict", 9000)])
  mutating func profiles(name: String, entries: Int) throws {
    try tunables.set(.snapshotProfile, to: name)
    reading.entries = UInt64(entries - 1)
    let early = firstSnapshot()
    reading.entries += 1
    let due = firstSnapshot()
    #expect(early == nil && due == 10)
  }

  @Test(
    "by default, entries and sizes in MiB decide together",
    arguments: [
      (10_000, 15, 500, false), (10_000, 16, 500, true), (9, 63, 500, false), (9, 64, 500, true),
      (9, 20, 20, true),
      (9, 15, 1, false),
    ] as [(UInt64, UInt64, UInt64, Bool)])
  mutating func sizes(entries: UInt64, logged: UInt64, state: UInt64, isDue: Bool) throws {
    reading.entries = entries
    reading.loggedBytes = logged << 20
    reading.stateBytes = state << 20
    let first = firstSnapshot()
    try tunables.set(.snapshotProfile, to: "off")
    let whenOff = firstSnapshot()
    #expect((first != nil) == isDue && whenOff == nil)
  }

  @Test("a running push postpones a snapshot by at most a minute")
  mutating func runningPush() {
    reading.loggedBytes = 1 << 30
    reading.isPushRunning = true
    let first = firstSnapshot()
    #expect(first == 70)
  }

  @Test("load and unapplied entries postpone a snapshot by at most a minute")
  mutating func backOff() {
    reading.loggedBytes = 1 << 30
    let brief = firstSnapshot(loadEnds: 20) ?? 0
    let endless = firstSnapshot(loadEnds: .max)
    reading.appliedGap = 5001
    let behind = firstSnapshot()
    #expect((20...30).contains(brief))
    #expect(endless == 70 && behind == 70)
  }

  @Test(
    "the breaker opens after three failures in a row or above 60 %",
    arguments: [
      ("FF", false), ("FFF", true), ("FFsF", false), ("FsFsF", false), ("FFsFF", true), ("FFFsFF", false),
    ])
  func opening(history: String, isOpen: Bool) {
    var breaker = SnapshotBreaker()
    for attempt in history {
      if attempt == "F" { breaker.failed("EIO", now: .zero) } else { breaker.succeeded(now: .zero) }
    }
    #expect((breaker.refusal(now: .zero) != nil) == isOpen)
  }

  @Test("the breaker allows a trial each minute, and locks at the fifth failure")
  func locking() {
    var breaker = SnapshotBreaker()
    for _ in 1...3 { breaker.failed("EIO", now: .zero) }
    for second in [60, 120] {
      #expect(breaker.state(now: .seconds(second - 1)) == .open)
      #expect(breaker.state(now: .seconds(second)) == .halfOpen)
      breaker.failed("EIO", now: .seconds(second))
    }
    #expect(breaker.state(now: .seconds(86_400)) == .locked)
  }

  @Test("progress renews a lease, and an expired one stays lost")
  mutating func leases() {
    var table = LeaseTable()
    let index = LogIndex(7)
    let id = table.grant(index, to: "reader", now: .zero, using: &random)?.id ?? ""
    #expect(table.renew(id, on: LogIndex(8), progress: .zero, now: .zero) != nil)
    let holds = [(29, 29), (29, 58), (59, 59), (60, 60)].map { (progress: Int, now: Int) in
      table.renew(id, on: index, progress: .seconds(progress), now: .seconds(now)) == nil
    }
    #expect(holds == [true, true, false, false])
    let granted = (0...LeaseTable.capacity).compactMap { _ in
      table.grant(index, to: "", now: .seconds(60), using: &random)
    }
    #expect(granted.count == LeaseTable.capacity)
  }

  @Test("the budget counts a shared file once, and only a disk shortage overrides a lease")
  func retention() {
    var settings = SnapshotSettings()
    var kept = [1, 2, 3].map { SnapshotRetention.Candidate(index: LogIndex($0), pinned: [9: 100 << 20]) }
    func next(headroom: UInt64 = 1 << 30) -> String? {
      SnapshotRetention(settings, diskBytes: 1 << 30, headroom: headroom).next(of: kept).map {
        "\($0.index.rawValue) \($0.reason)"
      }
    }
    #expect(next() == nil)
    settings.budget = 99 << 20
    #expect(next() == "1 budget")
    kept[1].deletedBytes = 50 << 20
    #expect(next() == "2 deletedData")
    settings.keep = 3
    #expect(next() == "1 budget", "a count that the operator has set yields to the budget")
    settings.budget = nil
    #expect(next() == nil, "but not to deleted data")
    settings.keep = 2
    #expect(next() == "1 count")
    for position in kept.indices { kept[position].isLeased = true }
    #expect(next() == nil)
    #expect(next(headroom: 255 << 20) == "1 diskSpace")
  }

  @Test("a mark needs no feature level", arguments: 0..<3)
  func marks(number: Int) throws {
    let mark = [SnapshotMark.manual, .automatic, .delete(.maximum)][number]
    #expect(SnapshotMark(try Command(decoding: mark.command.encode())) == mark)
    #expect(mark.command.requiredLevel == .base)
  }

  @Test("a proof holds for its entry and root only", arguments: [1, 64, 65, 500])
  func proofs(count: Int) {
    var hash = SHA256()
    var builder = MerkleTreeBuilder()
    let keys = (0..<count).map { Array("key\(1000 + $0)".utf8) }
    let digests = keys.map { EntryDigest.of(key: $0, value: [1], using: &hash) }
    for (key, digest) in zip(keys, digests) { builder.append(key: key, digest: digest, valueBytes: 1) }
    let tree = builder.finish()
    for key in keys {
      let proof = MerkleProof(of: key, in: tree) { range in
        zip(keys, digests).filter { range.contains($0.0) }.map(\.1)
      }
      #expect(proof.proves(key: key, value: [1], root: tree.root))
      #expect(!proof.proves(key: key, value: [2], root: tree.root))
      let forged = MerkleProof(
        leaf: proof.leaf + [EntryDigest.of(key: key, value: [2], using: &hash)], path: proof.path)
      #expect(!forged.proves(key: key, value: [2], root: tree.root))
    }
  }

  @Test("the space of deadlines is no deleted data, and that of expired keys is")
  func deadlinesInFiles() {
    let position = KeyspacePosition(root: KeyspacePosition.empty.root, entries: 1000, bytes: 80_000)
    let manifest = SnapshotManifest(
      index: LogIndex(1), kind: .automatic, created: 0,
      keyspaces: [.init(name: .default, kind: .plain, position: position)])
    func deleted(live: Int, expiring: Set<KeyspaceName>) -> UInt64 {
      SnapshotRetention.deletedBytes(
        in: manifest, fileBytes: 450_000, live: [.default: live], expiring: expiring)
    }
    #expect(deleted(live: 80_000, expiring: []) == 250_000)
    #expect(deleted(live: 80_000, expiring: [.default]) == 0)
    #expect(deleted(live: 0, expiring: [.default]) == 80_000)
  }
}
