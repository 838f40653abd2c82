import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Shortcuts in writes to the state change no result")
struct WriteShortcutTests {
  private let directory = TemporaryDirectory()

  @Test("a write buffer orders keys and their versions as a table file does")
  func order() throws {
    let database = try Database(
      opening: directory.path + "/state",
      Database.Configuration(writeBufferBytes: 8 << 20, cacheBytes: 1 << 20))
    var random = SplitMix64(seed: 1)
    // The encoded length of a key grows at 120 and at 16,376 bytes.
    let keys = [0, 1, 7, 118, 119, 120, 16_374, 16_375, 16_376].flatMap { length in
      [[], [0], [0x7f], [0x80], [0xff], [0xff, 0]].map { [UInt8](repeating: 0, count: length) + $0 }
    }
    var model: [[UInt8]: [UInt8]] = [:]
    var views: [(any EngineReads, [[UInt8]: [UInt8]])] = []
    // More than 256 changes, so that sequence numbers differ in several bytes.
    for round in UInt8(0)..<8 {
      let batch = database.makeBatch()
      for change in UInt8(0)..<60 {
        let key = try #require(keys.randomElement(using: &random))
        model[key] = change % 4 == 0 ? nil : [round, change]
        if let value = model[key] { batch.put(key, value) } else { batch.delete(key) }
      }
      try database.write(batch, .stateBatch)
      views.append((database.readView(), model))
    }
    for _ in 0..<2 {
      for (view, expected) in views {
        let iterator = view.iterator()
        [UInt8]().withUnsafeBytes { iterator.seek($0) }
        for key in expected.keys.sorted(by: { $0.lexicographicallyPrecedes($1) }) {
          try #require(iterator.isValid)
          #expect(Array(iterator.key) == key && Array(iterator.value) == expected[key])
          iterator.next()
        }
        #expect(!iterator.isValid)
        for key in keys {
          var found: [UInt8]?
          _ = try key.withUnsafeBytes { try view.read($0) { found = Array($0) } }
          #expect(found == expected[key])
        }
      }
      try database.flush(.stateFlush)
    }
  }

  @Test("lookups are exact across new keyspaces, abandoned transactions, flushes and restarts")
  func lookups() throws {
    let path = directory.path + "/state"
    var random = SplitMix64(seed: 2)
    var model: [KeyspaceName: [UInt8: Digest]] = [:]
    for _ in 0..<3 {
      let store = try StateStore.open(path)
      for round in 0..<80 {
        let transaction = try store.transaction()
        var changed = model
        let name = try #require(KeyspaceName("k\(Int.random(in: 0..<6, using: &random))"))
        let keyspace = try transaction.keyspace(named: name) ?? transaction.createKeyspace(name, kind: .plain)
        for _ in 0..<30 {
          let key = [UInt8.random(in: 0..<100, using: &random)]
          #expect(try transaction.digest(of: key.span, in: keyspace) == changed[name]?[key[0]])
          let digest = Int.random(in: 0..<4, using: &random) == 0 ? nil : SHA256.digest([UInt8(round)])
          changed[name, default: [:]][key[0]] = digest
          if let digest {
            try transaction.put(key: key.span, value: key.span, digest: digest, in: keyspace)
          } else {
            try transaction.delete(key: key.span, in: keyspace)
          }
        }
        switch Int.random(in: 0..<8, using: &random) {
        case 0, 1: continue
        case 2:
          // Without an entry in the history of drops, the next keyspace can get the same id.
          try transaction.removeKeyspace(keyspace)
          changed[name] = nil
        default: break
        }
        try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
        model = changed
        if round == 40 { _ = try store.flush() }
      }
      try store.close()
    }
  }

  @Test("a full filter forgets its keyspaces, and excludes none of their keys")
  func fullFilter() {
    let filter = WrittenKeys(capacity: 1000)
    var random = SplitMix64(seed: 3)
    let hashes = (0..<1000).map { _ in Int(truncatingIfNeeded: random.next()) }
    filter.begin(1)
    #expect(hashes.allSatisfy { filter.excludes(hash: $0, in: 1) && !filter.excludes(hash: $0, in: 2) })
    for hash in hashes { filter.insert(hash: hash, in: 1) }
    #expect(!filter.excludes(hash: 0, in: 1))
    filter.begin(2)
    #expect(hashes.allSatisfy { !filter.excludes(hash: $0, in: 1) && filter.excludes(hash: $0, in: 2) })
  }
}
