import Simulator
import StreamDiffCore
import StreamDiffStorage
import Synchronization
import Testing

@Suite("Dropped keyspaces in the store")
struct DroppedKeyspaceTests {
  private let directory = TemporaryDirectory()
  private let other = KeyspaceName("other")!

  private func put(_ key: String, in name: KeyspaceName) throws -> Command {
    let operation = Operation(key: bytes(key), change: .put(value: [UInt8](repeating: 7, count: 100)))
    return .operations(
      OperationBatch(keyspace: name, kind: .plain, operations: try EncodedOperations([operation])))
  }

  /// Applies the commands in one batch.
  private func apply(_ commands: [Command], to store: StateStore) throws {
    var machine = StateMachine()
    var transaction = try store.transaction()
    var index = store.appliedIndex
    for command in commands {
      index = index + 1
      _ = try machine.apply(command, at: index, to: &transaction)
    }
    try store.commit(transaction, appliedIndex: index, term: Term(1))
  }

  @Test(
    "a drop leaves no record, even from its own batch or a refresh in progress",
    arguments: EngineKind.allCases)
  func noRecords(kind: EngineKind) throws {
    let engine = try kind.make(in: directory).open()
    let store = try StateStore.open(on: engine)
    try apply([put("a", in: .default)], to: store)
    let refresh = try store.beginRefresh()
    try apply([put("b", in: .default), .dropKeyspace(.default, id: 1), put("c", in: .default)], to: store)
    #expect(refresh.run().isEmpty)
    #expect(try !store.adopt(refresh))
    var summary = StateInspection.Summary()
    let findings = Findings()
    try StateInspection.run(on: engine, &summary, findings: findings, meter: InspectionMeter())
    #expect(findings.damageCount == 0)
    #expect(summary.keyspaces.map(\.record.id) == [2])
    #expect(summary.keyspaces.first?.position?.entries == 1)
  }

  @Test("the feature level and the drops are part of the group root")
  func root() throws {
    let histories: [[Command]] = [
      [.noop, .noop], [.noop, .featureLevel(.drop)],
      [.createKeyspace(other, .plain), .dropKeyspace(other, id: 1)],
    ]
    let roots = try histories.map { commands in
      let store = try StateStore.open(on: EngineKind.memory.make(in: directory).open())
      try apply(commands, to: store)
      return try store.view().groupRoot()
    }
    #expect(Set(roots).count == 3)
  }

  @Test("a compaction keeps what a view can read, and reclaims it afterwards")
  func views() throws {
    let store = try StateStore.open(directory.path + "/state")
    let files = try #require(StateFiles(of: store))
    try apply((0..<2000).map { try put("\($0)", in: other) }, to: store)
    let keyspace = try #require(store.keyspace(named: other))
    var view: StateView? = try store.view()
    try apply([.dropKeyspace(other, id: 1)], to: store)
    try files.compact([1])
    let pinned = files.tableBytes
    #expect(files.hasView(before: files.sequence))
    #expect(try view?.position(of: keyspace).entries == 2000)
    view = nil
    #expect(!files.hasView(before: files.sequence))
    try files.compact([1])
    #expect(files.tableBytes < pinned / 10)
  }

  @Test("a drop still counts as garbage after the engine has compacted it by itself")
  func compactedEarly() throws {
    let store = try StateStore.open(directory.path + "/state")
    let files = try #require(StateFiles(of: store))
    var random = SplitMix64(seed: 1)
    let value = (0..<1 << 17).flatMap { _ in [UInt8](littleEndian: random.next()) }
    let puts = try (0..<10).map { number -> Command in
      let operations = try EncodedOperations([Operation(key: bytes("\(number)"), change: .put(value: value))])
      return .operations(OperationBatch(keyspace: other, kind: .plain, operations: operations))
    }
    try apply(puts, to: store)
    _ = try store.flush()
    try apply([.dropKeyspace(other, id: 1)], to: store)
    try files.compact(nil)
    #expect(files.totalBytes < 1 << 20)
    #expect(CompactionPolicy(isBelowFloor: false).select(from: files.garbage).map(\.keyspace) == [1])
  }

  @Test("scans and refreshes read no record of the next keyspace")
  func bounds() throws {
    let foreign = Atomic(0)
    var faults = EngineFaults()
    faults.onRead = { key in
      if key.dropFirst().starts(with: [0, 0, 0, 2]) { foreign.add(1, ordering: .relaxed) }
    }
    let store = try StateStore.open(on: MemoryEngine("memory", opening: EngineImage(), faults: faults))
    try apply([put("a", in: .default), put("a", in: other)], to: store)
    let view = try store.refreshedView(of: [.default])
    let keyspace = try #require(view.keyspace(named: .default))
    #expect(try view.scan(in: keyspace, maximumEntries: .max, maximumBytes: .max).entries.count == 1)
    let count = foreign.load(ordering: .relaxed)
    #expect(count == 0)
  }
}
