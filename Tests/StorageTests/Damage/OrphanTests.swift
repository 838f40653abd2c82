import Simulator
import StreamDiffCore
import StreamDiffStorage
import Synchronization
import Testing

@Suite("An entry that loses its digest record stays in the root")
struct OrphanTests {
  /// A state that another program edits between two starts, and the content that it should have.
  private struct State {
    let image = EngineImage()
    var store: StateStore
    var content: [[UInt8]: [UInt8]] = [:]

    /// Every seventh value is large enough for a blob file, if `hasBlobs`.
    init(count: Int = 300, hasBlobs: Bool = true) throws {
      store = try StateStore.open(on: MemoryEngine("memory", opening: image))
      try write(0..<count) { Array(repeating: 1, count: hasBlobs && $0 % 7 == 0 ? 3000 : 10) }
    }

    mutating func write(_ numbers: some Sequence<Int>, value: (Int) -> [UInt8]? = { _ in [2] }) throws {
      let transaction = try store.transaction()
      let keyspace = try store.keyspace(named: .default) ?? transaction.createKeyspace(.default, kind: .plain)
      for number in numbers {
        content[key(number)] = value(number)
        if let value = content[key(number)] {
          try transaction.put(key(number), value, in: keyspace)
        } else {
          try transaction.delete(key(number), in: keyspace)
        }
      }
      try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
    }

    mutating func restart(losing lost: [Int] = [], faults: EngineFaults = EngineFaults()) throws {
      try store.close()
      try MemoryEngine("memory", opening: image).alter(lost.map { ([2, 0, 0, 0, 1] + key($0), nil) })
      store = try StateStore.open(on: MemoryEngine("memory", opening: image, faults: faults))
    }

    func refreshError() throws -> StorageError? { try store.beginRefresh().run()[.default] }

    func search(_ range: KeyRange, in view: StateView) throws -> StorageError? {
      try view.searchForLostDigests(in: range, of: #require(view.keyspace(named: .default)))
    }

    func scrub() throws -> [Finding] {
      var scrub = StateScrub()
      while !scrub.isComplete { scrub.read(try store.view(), maximumBytes: 20_000) }
      return scrub.findings.damages
    }

    func hasRootOfContent() throws -> Bool {
      let keyspace = try #require(store.keyspace(named: .default))
      return try store.refreshedView().position(of: keyspace) == expectedPosition(content)
    }
  }

  private static func key(_ number: Int) -> [UInt8] { bytes("key \(100_000 + number)") }

  @Test(
    "one refresh reports the loss, and the next restores the record", arguments: [0, 139, 140, 141, 299],
    [false, true])
  func restores(lost: Int, wasClean: Bool) throws {
    var state = try State()
    if wasClean { try #require(try state.hasRootOfContent()) }
    try state.restart(losing: [lost])
    try state.write([lost - 1, lost + 1])
    let error = try #require(try state.refreshError())
    #expect(error.code == .damaged && error.detail.contains("key \(100_000 + lost)"))
    #expect(try state.refreshError() == nil)
    try state.restart()
    #expect(try state.scrub().isEmpty)
    #expect(try state.hasRootOfContent())
  }

  @Test("a restart after the report does not hide the loss")
  func restart() throws {
    var state = try State()
    try state.restart(losing: [5])
    #expect(try state.refreshError() != nil)
    try state.restart()
    #expect(try state.refreshError() != nil)
    #expect(try state.hasRootOfContent())
  }

  @Test("any number of records is restored at once", arguments: [Array(0..<1100), [1024, 1026, 1099]])
  func many(lost: [Int]) throws {
    var state = try State(count: 1100, hasBlobs: false)
    try state.restart(losing: lost)
    #expect(try state.refreshError() != nil)
    #expect(try state.refreshError() == nil)
    #expect(try state.hasRootOfContent())
  }

  @Test("a write after the report is not undone")
  func laterWrites() throws {
    var state = try State()
    try state.restart(losing: [5, 6, 8])
    #expect(try state.refreshError() != nil)
    try state.write([5, 6]) { $0 == 5 ? nil : [3] }
    #expect(try state.hasRootOfContent())
    #expect(try state.scrub().isEmpty)
  }

  @Test("a condition finds the entry, also among keys that should be absent", arguments: [false, true])
  func conditions(expectsAbsence: Bool) throws {
    var state = try State()
    try state.restart(losing: [299])
    let transaction = try state.store.transaction()
    let keyspace = try #require(state.store.keyspace(named: .default))
    let (lost, absent) = (Self.key(299), Self.key(300))
    if expectsAbsence { transaction.expectAbsence(from: lost, through: absent, in: keyspace) }
    #expect(try transaction.valueBytes(of: lost, in: keyspace) == 10)
    #expect(try transaction.valueBytes(of: absent, in: keyspace) == nil)
  }

  @Test("a loss that the scrub finds in a clean leaf is restored too")
  func scrubbed() throws {
    var state = try State()
    try #require(try state.hasRootOfContent())
    try state.restart(losing: [5])
    #expect(try state.scrub().contains { $0.key == Self.key(5) })
    #expect(try state.hasRootOfContent())
    #expect(try state.scrub().isEmpty)
  }

  @Test("the search reads each small value once after a start, and no large one")
  func cost() throws {
    final class Reads: Sendable { let keys = Mutex<[[UInt8]]>([]) }
    let reads = Reads()
    var faults = EngineFaults()
    faults.onRead = { key in
      if key.first == 1 { reads.keys.withLock { $0.append(Array(key.dropFirst(5))) } }
    }
    var state = try State()
    try state.restart(faults: faults)
    #expect(try state.hasRootOfContent())
    try state.write([1, 100, 400])
    #expect(try state.hasRootOfContent())
    let keys = reads.keys.withLock { $0 }
    #expect(keys == (0..<300).filter { $0 % 7 != 0 }.map(Self.key))
  }

  @Test("unreadable values do not take the root away")
  func unreadableValues() throws {
    var faults = EngineFaults()
    faults.onRead = { key throws(StorageError) in
      if key.first == 1 { throw StorageError(.damaged, path: "000007.sst", "checksum") }
    }
    var state = try State()
    try state.restart(faults: faults)
    #expect(try state.hasRootOfContent())
    #expect(try !state.scrub().isEmpty)
  }

  /// Restarts with a lost record behind an entry that cannot be read, or without a loss.
  private static func restart(_ state: inout State, losing lost: [Int], _ code: StorageError.Code = .io)
    throws
    -> UnreadableRecord
  {
    let unreadable = UnreadableRecord([1, 0, 0, 0, 1] + key(3), code)
    try state.restart(losing: lost, faults: unreadable.faults)
    return unreadable
  }

  @Test(
    "a root from a failed search serves no transfer, and the search is repeated", arguments: [false, true])
  func failedSearch(restarts: Bool) throws {
    var state = try State()
    let unreadable = try Self.restart(&state, losing: [5])
    for _ in 0..<2 {
      let view = try state.store.refreshedView()
      #expect(throws: unreadable.error) { try view.checkRoot(of: .default) }
      #expect(try state.search(.all, in: view) == unreadable.error)
      #expect(try state.search(KeyRange(from: Self.key(7), to: nil), in: view) == nil)
    }
    if restarts { try state.restart() } else { unreadable.heal() }
    #expect(try state.refreshError()?.detail.contains("key 100005") == true)
    #expect(try state.hasRootOfContent())
    try state.store.refreshedView().checkRoot(of: .default)
  }

  @Test("a clean leaf tells whether a record is missing behind an unreadable value", arguments: [[], [5]])
  func cleanLeaf(lost: [Int]) throws {
    var state = try State()
    try #require(try state.hasRootOfContent())
    let unreadable = try Self.restart(&state, losing: lost, .damaged)
    let error = try state.search(.all, in: state.store.view())
    #expect(unreadable.failures > 0)
    #expect(error == (lost.isEmpty ? nil : unreadable.error))

    try state.write([3])
    let view = try state.store.refreshedView()
    #expect(((try? view.checkRoot(of: .default)) != nil) == lost.isEmpty)
  }

  @Test("a condition does not take an unreadable entry for an absent one", arguments: [false, true])
  func unreadableCondition(expectsAbsence: Bool) throws {
    for code in [StorageError.Code.io, .damaged] {
      var state = try State()
      let unreadable = try Self.restart(&state, losing: [3], code)
      let transaction = try state.store.transaction()
      let keyspace = try #require(state.store.keyspace(named: .default))
      let key = Self.key(3)
      if expectsAbsence { transaction.expectAbsence(from: key, through: key, in: keyspace) }
      for _ in 0..<2 {
        let found = Result { try transaction.digest(of: key.span, in: keyspace) }
        if code == .io {
          #expect(throws: unreadable.error) { try found.get() }
        } else {
          #expect(try found.get() != nil, "a single server fails the condition, and stays writable")
        }
      }
      try state.write([3])
      #expect(try state.hasRootOfContent())
    }
  }
}

/// Makes the reads of one stored key fail, until it is healed.
final class UnreadableRecord: Sendable {
  let error: StorageError
  private let key: [UInt8]
  private let state = Mutex((isHealed: false, failures: 0))

  init(_ key: [UInt8], _ code: StorageError.Code) {
    self.key = key
    error = StorageError(code, path: "000007.sst", "a test says so")
  }

  var failures: Int { state.withLock { $0.failures } }

  func heal() { state.withLock { $0.isHealed = true } }

  var faults: EngineFaults {
    var faults = EngineFaults()
    faults.onRead = { [self] read throws(StorageError) in
      guard read == key, !state.withLock({ $0.isHealed }) else { return }
      state.withLock { $0.failures += 1 }
      throw error
    }
    return faults
  }
}
