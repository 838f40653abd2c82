import Foundation
import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Packs beside RocksDB")
struct PackTests {
  private static let pieceBytes = 8000
  private static let count = 400

  private let directory = TemporaryDirectory()
  private let keys = (0..<count).map(pieceKey)
  private var path: String { directory.path + "/state" }

  private static func value(_ number: Int) -> [UInt8] {
    var random = SeededRandom(seed: UInt64(number))
    return random.bytes(pieceBytes)
  }

  private func content(_ numbers: some Sequence<Int>) -> [[UInt8]: [UInt8]] {
    Dictionary(uniqueKeysWithValues: numbers.map { (pieceKey($0), Self.value($0)) })
  }

  private func open(turningOnPacks: Bool = true) throws -> StateStore {
    var options = StateStore.Options()
    options.keepsFormat = !turningOnPacks
    return try StateStore.open(path, options: options)
  }

  private func commit(
    to store: StateStore, kind: KeyspaceKind = .directory, adding: some Sequence<Int>, deleting: [Int] = []
  ) throws {
    let transaction = try store.transaction()
    let keyspace =
      try transaction.keyspace(named: .default) ?? transaction.createKeyspace(.default, kind: kind)
    for number in adding { try transaction.put(pieceKey(number), Self.value(number), in: keyspace) }
    for number in deleting { try transaction.delete(pieceKey(number), in: keyspace) }
    try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
  }

  private func packs(in directory: String) throws -> [String] {
    try FileManager.default.contentsOfDirectory(atPath: directory).filter { $0.hasSuffix(".pack") }.sorted()
  }

  private func collect(_ store: StateStore, isThorough: Bool) throws {
    let collector = try #require(PackCollector(of: store))
    let policy = PackPolicy(isThorough: isThorough, packBytes: collector.packBytes, spareBytes: 4 << 20)
    for step in policy.steps(for: try collector.survey().packs) { try collector.rewrite(step) }
    try collector.removeRetired()
  }

  private func damages(in directory: String) throws -> [Finding] {
    let findings = Findings()
    _ = try StateInspection.run(directory, findings: findings, meter: InspectionMeter())
    return findings.damages
  }

  @Test("a state keeps its old pieces when packs are turned on, and keeps using packs")
  func turningOn() throws {
    for (round, turnsOn) in [false, true, false].enumerated() {
      let store = try open(turningOnPacks: turnsOn)
      // Some of them exist already.
      try commit(to: store, adding: 80 * round..<80 * round + 100)
      #expect(try store.view().agreedContent(candidates: keys) == content(0..<80 * round + 100))
      #expect(try store.usesPacks == (round > 0) && packs(in: path).count == round)
      if round > 0 { #expect(try store.get(pieceKey(170), in: .default, blocking: false) == .wouldBlock) }
      try store.close()
    }
    #expect(try damages(in: path).isEmpty)
  }

  @Test(
    "plain values and small batches stay in RocksDB", arguments: [(KeyspaceKind.plain, 100), (.directory, 3)])
  func unpacked(kind: KeyspaceKind, count: Int) throws {
    let store = try open()
    try commit(to: store, kind: kind, adding: 0..<count)
    #expect(try store.view().agreedContent(candidates: keys) == content(0..<count))
    #expect(try packs(in: path).isEmpty)
  }

  @Test("a piece is compressed unless all of it looks random", arguments: [0, 2000, 6000])
  func compression(start: Int) throws {
    let store = try open()
    let transaction = try store.transaction()
    let keyspace = try transaction.createKeyspace(.default, kind: .directory)
    for number in 0..<100 {
      var value = Self.value(number)
      value.replaceSubrange(start..<start + 2000, with: repeatElement(7, count: 2000))
      try transaction.put(pieceKey(number), value, in: keyspace)
    }
    try store.commit(transaction, appliedIndex: LogIndex(1), term: Term(1))
    #expect(try #require(PackCollector(of: store)).totalBytes < 100 * Self.pieceBytes * 9 / 10)
  }

  @Test("a pull that remembers places reads what its view holds", arguments: 0..<4 as Range<UInt64>)
  func rememberedPlaces(seed: UInt64) throws {
    let unpacked = try open(turningOnPacks: false)
    try commit(to: unpacked, adding: 0..<100)
    try unpacked.close()
    let store = try open()
    try commit(to: store, adding: 100..<1500)
    let view = try store.view()
    try commit(to: store, adding: 1500..<1600, deleting: Array(100..<1000))
    try collect(store, isThorough: true)

    var random = SeededRandom(seed: seed)
    let keyspace = try #require(view.keyspace(named: .default))
    let places = FilePlaces()
    // Each of the three files in turn, with its pieces in any order.
    var waiting = (0..<3).flatMap { stride(from: $0, to: 1600, by: 3).shuffled(using: &random) }[...]
    while !waiting.isEmpty {
      let numbers = Array(waiting.prefix(1 + random.below(150)))
      waiting.removeFirst(numbers.count)
      var values: [[UInt8]?] = []
      try view.visitValues(of: numbers.map(pieceKey), in: keyspace, using: places) {
        values.append($1.map(Array.init))
      }
      #expect(values == numbers.map { $0 < 1500 ? Self.value($0) : nil })
    }
  }

  @Test("garbage stays within its bound while random pieces are replaced")
  func boundedGarbage() throws {
    let store = try open()
    var random = SeededRandom(seed: 1)
    var live = Array(0..<Self.count)
    let liveBytes = UInt64(Self.count * (Self.pieceBytes + 8))
    try commit(to: store, adding: live)
    for round in 1...40 {
      live.shuffle(using: &random)
      let added = 1000 * round..<1000 * round + 100
      try commit(to: store, adding: added, deleting: Array(live.prefix(100)))
      live = Array(live.dropFirst(100)) + Array(added)
      try collect(store, isThorough: false)
      #expect(try #require(PackCollector(of: store)).totalBytes <= liveBytes + 8 << 20)
    }
    try collect(store, isThorough: true)
    #expect(try #require(PackCollector(of: store)).totalBytes <= liveBytes * 16 / 15)
    #expect(try store.view().agreedContent(candidates: live.map(pieceKey)) == content(live))
  }

  @Test("the emptiest packs are rewritten first, until garbage is an eighth of the live bytes")
  func policy() {
    let packs = [60, 10, 64, 50, 30].enumerated().map {
      PackUsage(number: UInt32($0), bytes: 64 << 20, liveBytes: $1 << 20)
    }
    let policy = PackPolicy(isThorough: false, packBytes: 64 << 20, spareBytes: 70 << 20)
    #expect(policy.steps(for: packs).map { $0.map(\.number) } == [[1], [4]])
    #expect(policy.steps(for: [packs[0], packs[2], packs[3]]).isEmpty)
    let small = (0..<65 as Range<UInt32>).map { PackUsage(number: $0, bytes: 1000, liveBytes: 1000) }
    #expect(policy.steps(for: small) == [small] && policy.steps(for: small.dropLast()).isEmpty)
  }

  @Test("with room on the disk, only packs that are half garbage are rewritten, unless an operator asks")
  func policyWithRoom() {
    let packs = [40, 32, 33, 10, 40].enumerated().map {
      PackUsage(number: UInt32($0), bytes: 64 << 20, liveBytes: $1 << 20)
    }
    func selected(isThorough: Bool) -> [UInt32] {
      PackPolicy(isThorough: isThorough, packBytes: 64 << 20, spareBytes: 1 << 40, hasRoom: true)
        .steps(for: packs).joined().map(\.number)
    }
    #expect(selected(isThorough: false) == [3, 1] && selected(isThorough: true).count == packs.count)
  }

  @Test("a snapshot keeps its pieces, also if they are moved or deleted before its files are linked")
  func snapshot() throws {
    let store = try open()
    let snapshots = SnapshotDirectory(in: directory.path)
    try commit(to: store, adding: 0..<200)
    let original = try packs(in: path)
    do {
      let checkpoint = try Checkpoint(of: store)
      try commit(to: store, adding: 200..<250, deleting: Array(0..<150))
      _ = try snapshots.create(from: checkpoint, kind: .manual)
    }
    try collect(store, isThorough: true)
    #expect(try Set(packs(in: path)).isDisjoint(with: original))
    #expect(try snapshots.view(of: LogIndex(1)).agreedContent(candidates: keys) == content(0..<200))
    #expect(try damages(in: snapshots.path(of: LogIndex(1))).isEmpty)
    #expect(try store.view().agreedContent(candidates: keys) == content(150..<250))
  }

  enum Harm: CaseIterable { case flippedBit, truncated, missing }

  @Test(
    "damage is named by reads, checks and collections, and a salvage keeps the other pieces",
    arguments: Harm.allCases)
  func damage(harm: Harm) throws {
    for numbers in [0..<100, 100..<200] {
      let store = try open()
      try commit(to: store, adding: numbers)
      try store.close()
    }
    let pack = path + "/000002.pack"
    var data = try Data(contentsOf: URL(filePath: pack))
    try FileManager.default.removeItem(atPath: pack)
    if harm == .flippedBit { data[data.count - 1] ^= 1 } else { data.removeLast() }
    if harm != .missing { try data.write(to: URL(filePath: pack)) }
    let files = (harm == .missing ? [0, 1, 2] : [1]).map { bytes("file \($0)") }
    let findings = try damages(in: path)
    #expect(findings.map(\.key) == files && findings.allSatisfy { $0.path == pack })

    let store = try open()
    let error = #expect(throws: StorageError.self) { try store.get(pieceKey(199), in: .default) }
    #expect(error?.code == .damaged && error?.path == pack)
    let collector = try #require(PackCollector(of: store))
    let found = #expect(throws: StorageError.self) {
      let survey = try collector.survey()
      if let damage = survey.damage { throw damage }
      try collector.rewrite(survey.packs)
    }
    #expect(found?.path == pack)
    #expect(throws: StorageError.self) { try StateCopy(in: directory.path + "/linked", beginningWith: store) }

    let copy = try StateCopy(in: directory.path + "/copy", beginningWith: nil)
    let salvage = try StateSalvage(from: store, into: copy)
    while try salvage.step() != nil {}
    try copy.add(store.view().commonRecords(after: nil, maximumBytes: .max))
    let salvaged = try copy.open(at: EntryID(LogIndex(2), term: Term(1)), isTrusted: false)
    let intact = harm == .missing ? 100 : 199
    #expect(try salvaged.view().agreedContent(candidates: keys) == content(0..<intact))
    try PackCollector(of: salvaged)?.salvageDamaged()
    #expect(try salvaged.view().agreedContent(candidates: keys) == content(0..<intact))
    #expect(FileManager.default.fileExists(atPath: directory.path + "/copy/000002.pack") == false)
    let first = try FileManager.default.attributesOfItem(atPath: directory.path + "/copy/000001.pack")
    #expect(first[.referenceCount] as? Int == 2)
  }
}
