import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Packs of the log")
struct LogPackTests {
  private static let segmentBytes = 64 << 10
  private let disk = VirtualDisk()

  private func open(on disk: VirtualDisk? = nil) throws -> WriteAheadLog {
    try WriteAheadLog(
      opening: "wal", fileSystem: disk ?? self.disk, segmentBytes: Self.segmentBytes, preparesSpares: false)
  }

  private var packs: [String] { disk.files(in: "wal").filter { $0.hasSuffix(".pack") } }

  /// Four pieces of 5000 bytes, one of which shrinks, between operations that stay in the log.
  private func batch(_ number: Int) throws -> OperationBatch {
    var random = SeededRandom(seed: UInt64(number))
    var operations = (0..<4).map { piece in
      let value = piece == 1 ? Array(repeating: 7, count: 5000) : random.bytes(5000)
      return Operation(key: pieceKey(4 * number + piece), change: .put(value: value))
    }
    operations.insert(
      Operation(key: bytes("record"), change: .put(value: random.bytes(50))), at: random.below(5))
    operations.insert(Operation(key: pieceKey(-1), change: .delete), at: random.below(6))
    return OperationBatch(keyspace: .default, kind: .directory, operations: try EncodedOperations(operations))
  }

  private func entry(_ number: Int, placedBy log: WriteAheadLog) throws -> LogEntry {
    let batch = try batch(number)
    let encoded = Command.operations(batch).encodeSharing().with(try #require(log.packs.place(batch)))
    return LogEntry(index: LogIndex(UInt64(number)), term: Term(1), encoded: encoded)
  }

  private func fill(_ log: WriteAheadLog, _ numbers: ClosedRange<Int>) throws -> [LogEntry] {
    try numbers.map { number in
      let entry = try entry(number, placedBy: log)
      try log.append([entry])
      try log.sync()
      return entry
    }
  }

  private func all(of log: WriteAheadLog) throws -> [LogEntry] {
    try log.entries(log.firstIndex..<log.lastIndex + 1, maximumBytes: .max)
  }

  @Test("the log stores places, and its readers get the identical entries after a power cut")
  func roundTrip() throws {
    let entries = try fill(open(), 1...10)
    #expect(disk.largestSync(of: .logRecord) <= 4096)
    disk.losePower()
    let log = try open()
    #expect(try all(of: log) == entries)
    let section = try #require(log.section(from: LogIndex(3), maximumBytes: 30_000))
    #expect(try LogSectionReader().read(section.whole) == Array(entries[2...3]))
  }

  @Test("pieces count towards the log's size, end its segments, and go with them")
  func limits() throws {
    let log = try open()
    let entries = try fill(log, 1...20)
    #expect(log.retainedBytes(from: LogIndex(11)) >= 10 * 20_000)
    #expect(log.retainedBytes(from: LogIndex(20)) < 21_000)
    let before = packs
    try log.drop(through: LogIndex(18))
    #expect(log.firstIndex == LogIndex(17) && packs.count <= 2 && before.count >= 4)
    try log.endPacks()
    #expect(try all(of: log) == Array(entries[16...]))
    try log.drop(through: LogIndex(20))
    #expect(packs.isEmpty && log.retainedBytes < 10_000)
  }

  @Test(
    "an entry is logged whole if its places are another log's, or their pack is gone",
    arguments: [true, false])
  func uselessPlaces(isForeign: Bool) throws {
    let log = try open()
    _ = try entry(2, placedBy: log)
    let entry = try entry(1, placedBy: isForeign ? open(on: VirtualDisk()) : log)
    if !isForeign { try log.endPacks() }
    try log.append([entry])
    try log.sync()
    disk.losePower()
    #expect(try all(of: open()) == [entry] && packs.isEmpty)
  }

  @Test("many entries share one sync of their pack and one of the log, although they exceed a record")
  func sharedSync() throws {
    func open() throws -> WriteAheadLog {
      try WriteAheadLog(opening: "wal", fileSystem: disk, segmentBytes: 32 << 20, preparesSpares: false)
    }
    let (log, shared) = (try open(), SharedSync())
    let earlier = disk.calls.count
    var random = SeededRandom(seed: 1)
    let value = random.bytes(900_000)
    let entries: [LogEntry] = try (1...6).map { number in
      let operations = try EncodedOperations([Operation(key: pieceKey(number), change: .put(value: value))])
      let batch = OperationBatch(keyspace: .default, kind: .directory, operations: operations)
      let places = try #require(log.packs.place(batch, shared: shared))
      return LogEntry(
        index: LogIndex(UInt64(number)), term: Term(1),
        encoded: Command.operations(batch).encodeSharing().with(places))
    }
    #expect(log.packs.complete(shared))
    try log.append(entries)
    try log.sync()
    let calls = disk.calls.dropFirst(earlier)
    #expect(calls.count { $0 == .sync(.packData) } == packs.count)
    #expect(calls.count { $0 == .sync(.logRecord) } == 1)
    disk.losePower()
    let isEqual = try all(of: open()) == entries
    #expect(isEqual)
  }

  @Test("a shared sync that fails is reported, and its pack takes nothing more")
  func failedSharedSync() throws {
    let (log, shared) = (try open(), SharedSync())
    let lost = try #require(log.packs.place(try batch(1), shared: shared))
    disk.fail(.sync(.packData))
    #expect(!log.packs.complete(shared) && log.packs.takeWriteFailure() != nil)
    let next = try #require(log.packs.place(try batch(2), shared: SharedSync()))
    #expect(next.pack != lost.pack)
  }

  @Test("a damaged pack fails the reads that need it, and the check names the entry")
  func damage() throws {
    let entries = try fill(open(), 1...3)
    let pack = try #require(packs.first)
    disk.mutate(pack) { $0[100] ^= 1 }
    disk.kill()
    let log = try open()
    let error = #expect(throws: StorageError.self) { try log.checkPacks(after: .zero) }
    #expect(error?.isPackDamage == true && error?.path == pack)
    try log.checkPacks(after: LogIndex(1))
    #expect(try log.entries(LogIndex(2)..<LogIndex(4), maximumBytes: .max) == Array(entries[1...]))
    let summary = try LogInspection.run(
      "wal", fileSystem: disk, findings: Findings(), meter: InspectionMeter())
    #expect(summary.unreadable.map(\.index) == [LogIndex(1)] && summary.entries == 3)
  }

  @Test("a changed table of places is refused, or read within the size of a command")
  func fuzzedPlaces() throws {
    let log = try open()
    let encoded = try entry(1, placedBy: log).encoded
    let places = try #require(encoded.places)
    let intact = PlacedEntry.encode(places, head: encoded.head, operations: try #require(encoded.operations))
    var outcomes: Set<String> = []
    var random = SeededRandom(seed: 1)
    for _ in 0..<testSize(20_000, sample: 2000) {
      var bytes = intact
      for _ in 0...random.below(3) {
        bytes[random.below(88)] = UInt8(random.below(random.oneIn(2) ? 4 : 256))
      }
      if random.oneIn(5) { bytes.removeLast(random.below(bytes.count)) }
      guard let entry = PlacedEntry(decoding: bytes, pack: places.pack) else {
        outcomes.insert("refused")
        continue
      }
      let loaded = try? log.packs.load(entry)
      #expect(loaded?.count ?? 0 <= Limits.commandBytes)
      outcomes.insert(loaded == nil ? "damaged" : "read")
    }
    #expect(outcomes == ["refused", "damaged", "read"])
  }

  @Test("a pack of the log survives a collection between an entry's offer and its commit")
  func collectionDuringApply() throws {
    let log = try open()
    try disk.createDirectory("state")
    let store = try StateStore.open(on: PackedEngine(over: disk.engine("state"), on: disk))
    let collector = try #require(PackCollector(of: store))
    let batch = try batch(1)
    var transaction = try store.transaction()
    transaction.offer(try #require(log.packs.place(batch)), in: batch.operations, of: log.packs)
    var machine = StateMachine()
    _ = try machine.apply(.operations(batch), at: LogIndex(1), to: &transaction)
    _ = try collector.survey()
    try collector.removeRetired()
    try store.commit(transaction, appliedIndex: LogIndex(1), term: Term(1))
    #expect(disk.calls.count { $0 == .change(.packWrite) } == 1 && disk.calls.contains(.change(.packLink)))
    #expect(try store.view().agreedContent(candidates: (4..<8).map(pieceKey))?.count == 5)
  }
}
