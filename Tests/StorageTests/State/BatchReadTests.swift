import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Reads of many values")
struct BatchReadTests {
  private let directory = TemporaryDirectory()

  private func store(
    _ kind: EngineKind, _ write: (StateStoreTransaction, KeyspaceRecord) throws -> Void
  ) throws -> (StateStore, KeyspaceRecord) {
    let engine = try kind.make(in: directory).open()
    let store = try StateStore.open(on: engine)
    let transaction = try store.transaction()
    let keyspace = try transaction.createKeyspace(.default, kind: .plain)
    try write(transaction, keyspace)
    try store.commit(transaction, appliedIndex: LogIndex(1), term: Term(1))
    try engine.flush(.stateFlush)
    return (store, keyspace)
  }

  private static func key(_ number: Int) -> [UInt8] { bytes("key \(1000 + number)") }

  @Test("keys in any order get the values of their view", arguments: EngineKind.allCases)
  func anyOrder(kind: EngineKind) throws {
    var random = SeededRandom(seed: 1)
    var content: [[UInt8]: [UInt8]] = [:]
    for number in 0..<400 where number % 7 != 0 {
      let size = number % 100 == 50 ? 200_000 : [0, 1, 2039, 2040, 9000, 30_000][number % 6]
      content[Self.key(number)] = [UInt8](repeating: .random(in: 0...255, using: &random), count: size)
    }
    let (store, keyspace) = try store(kind) { transaction, keyspace in
      for (key, value) in content { try transaction.put(key, value, in: keyspace) }
    }
    let view = try store.view()
    let later = try store.transaction()
    for number in 0..<20 { try later.put(Self.key(number), bytes("later"), in: keyspace) }
    try store.commit(later, appliedIndex: LogIndex(2), term: Term(1))

    let all = (0..<401).map(Self.key)
    let shuffled = all.shuffled(using: &random)
    for keys in [[], [all[1]], all, shuffled, all.reversed(), [all[4], all[4], all[3], all[4]]] {
      #expect(try view.visitedValues(of: keys, in: keyspace) == keys.map { content[$0] })
    }
  }

  @Test(
    "the visit ends before a value that does not match its digest", arguments: EngineKind.allCases,
    [0, 9000, 200_000])
  func alteredValue(kind: EngineKind, size: Int) throws {
    let (store, keyspace) = try store(kind) { transaction, keyspace in
      for number in 0..<300 where number != 200 {
        try transaction.put(Self.key(number), [UInt8](repeating: 1, count: 9000), in: keyspace)
      }
      var hash = SHA256()
      let (key, altered) = (Self.key(200), [UInt8](repeating: 2, count: size))
      let digest = EntryDigest.of(key: key, value: bytes("written"), using: &hash)
      try transaction.put(key: key.span, value: altered.span, digest: digest, in: keyspace)
    }
    let view = try store.view()
    for (numbers, sound) in [(Array(0..<300), 200), ((0..<300).reversed(), 99)] {
      var visited = 0
      let error = #expect(throws: StorageError.self) {
        try view.visitValues(of: numbers.map(Self.key), in: keyspace) { _, _ in visited += 1 }
      }
      #expect(visited == sound && error?.code == .damaged)
      #expect(error?.detail.contains("key 6b65792031323030 (hex)") == true)
    }
  }
}

extension EntryView {
  func visitedValues(of keys: [[UInt8]], in keyspace: KeyspaceRecord) throws -> [[UInt8]?] {
    var values: [[UInt8]?] = []
    try visitValues(of: keys, in: keyspace) { index, value in
      #expect(index == values.count)
      values.append(value.map(Array.init))
    }
    return values
  }
}
