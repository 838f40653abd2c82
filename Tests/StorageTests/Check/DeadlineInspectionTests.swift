import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Stored deadlines")
struct DeadlineInspectionTests {
  private static let name = KeyspaceName.default
  private static let deadline = KeyDeadline(clamping: 1000)

  private let engine: MemoryEngine
  private let store: StateStore

  /// The keys 1 and 2 and a long one have deadlines.
  init() throws {
    engine = try MemoryEngine("state", opening: EngineImage())
    store = try StateStore.open(on: engine)
    let keys = [[1], [2], [UInt8](repeating: 3, count: Limits.keyBytes)]
    let puts = try EncodedOperations(keys.map { Operation(key: $0, value: [0], deadline: Self.deadline) })
    var machine = StateMachine()
    var transaction = try store.transaction()
    _ = try machine.apply(.featureLevel(.deadlines), at: LogIndex(1), to: &transaction)
    let batch = OperationBatch(keyspace: Self.name, kind: .plain, operations: puts)
    _ = try machine.apply(.operations(batch), at: LogIndex(2), to: &transaction)
    try store.commit(transaction, appliedIndex: LogIndex(2), term: Term(1))
  }

  /// Changes the state as no command could.
  private func alter(_ name: KeyspaceName, _ change: (StateStoreTransaction, KeyspaceRecord) throws -> Void)
    throws
  {
    let transaction = try store.transaction()
    try change(transaction, try #require(store.keyspace(named: name)))
    try store.commit(transaction, appliedIndex: LogIndex(3), term: Term(1))
  }

  private func inspect() throws -> (names: [KeyspaceName], damages: [String]) {
    let findings = Findings()
    var summary = StateInspection.Summary()
    try StateInspection.run(on: engine, &summary, findings: findings, meter: InspectionMeter())
    return (summary.keyspaces.map(\.record.name), findings.damages.map(\.detail))
  }

  @Test("a check accepts them, and lists no hidden keyspace")
  func sound() throws { #expect(try inspect() == ([Self.name], [])) }

  @Test(
    "a check finds an entry that is missing from one of the three keyspaces",
    arguments: [
      (name, [1], "the key has a deadline, but no value"),
      (name.deadlines, [1], "entries that are queued to expire without that deadline: 1"),
      (
        name.expiries, DeadlineIndex.expiry(of: [1], at: deadline).key,
        "the key has the deadline \(deadline), but is not queued to expire"
      ),
    ] as [(KeyspaceName, [UInt8], String)])
  func missingEntry(name: KeyspaceName, key: [UInt8], damage: String) throws {
    try alter(name) { try $0.delete(key: key.span, in: $1) }
    #expect(try inspect().damages == [damage])
  }

  @Test("a check finds an index that has lost one of its keyspaces")
  func missingKeyspace() throws {
    try alter(Self.name.expiries) { try $0.removeKeyspace($1) }
    #expect(
      try inspect().damages == ["keyspace default@deadlines belongs to no keyspace that can have deadlines"])
  }

  @Test("the refresh of a keyspace keeps the tree of its deadlines for later readers")
  func refresh() throws {
    _ = try store.refreshedView(of: [Self.name])
    #expect(try !store.beginRefresh(of: [Self.name.deadlines]).isNeeded)
    #expect(try store.beginRefresh(of: [Self.name.expiries]).isNeeded)
  }
}
