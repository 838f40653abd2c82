import Foundation
import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

@Suite("Layers of a repository")
struct LayerTests {
  private static func key(_ number: Int) -> [UInt8] { Array("key/\(100_000 + number)".utf8) }

  @Test("layers read like a dictionary to which the same changes were made", arguments: 0..<4)
  func model(seed: Int) async throws {
    var random = SplitMix64(seed: UInt64(seed))
    var history = try await LayeredHistory(Protection.allCases[seed])
    var follower: RepositoryContent?
    for count in [2200, 40, 1, 600, 25] {
      let changes = (0..<count).map { _ -> LayeredHistory.Change in
        let size =
          Int.random(in: 0..<300, using: &random) == 0 ? 100_000 : Int.random(in: 0..<40, using: &random)
        let value = LayeredHistory.noise(size, using: &random)
        let key = Self.key(.random(in: 0..<1500, using: &random))
        switch Int.random(in: 0..<8, using: &random) {
        case 0, 1: return (key, nil)
        case 2: return (key + [0, 2] + SHA256.digest(value).bytes, value)
        default: return (key, value)
        }
      }
      try await history.commit(changes)
      #expect(history.content.tree.root == LayeredHistory.root(of: history.expected))
      follower = try await history.catalog.content(of: history.keyspace, reusing: follower)
    }
    let content = try await history.reopen()
    #expect(content.readers[0].table.firstKeys.count > 1, "the index has several pages")
    let keys = history.expected.keys.sorted(by: KeyOrder.precedes)
    #expect(try content.valuesByKey(keys.shuffled(using: &random)) == history.expected)
    #expect(try await content.entriesInStorageOrder() == history.expected)
    for _ in 0..<20 {
      let range = KeyRange(
        from: Self.key(.random(in: -5..<1500, using: &random)),
        to: Self.key(.random(in: 0..<1600, using: &random)))
      let limit = Int.random(in: 0..<200, using: &random)
      var records: [DigestRecord] = []
      try content.readRecords(from: range.lower, to: range.upper, limit: limit, into: &records)
      #expect(records.map(\.key) == Array(keys.filter(range.contains).prefix(limit)))
    }
  }

  @Test("keys and values of the largest size fit, and larger ones are refused")
  func limits() async throws {
    var history = try await LayeredHistory(.both)
    let long = [UInt8](repeating: 97, count: Limits.keyBytes - 1)
    let large = [UInt8](repeating: 1, count: Limits.valueBytes)
    var changes: [LayeredHistory.Change] = [
      ([1], Array(large.prefix(RepositoryLimits.blockBytes - 1))), ([2], large),
    ]
    for last in UInt8(0)..<200 { changes.append((long + [last], [])) }
    try await history.commit(changes)
    #expect(try await history.reopen().entriesInStorageOrder() == history.expected)
    for change: LayeredHistory.Change in [([], []), (long + [1, 1], nil), ([1], large + [0])] {
      #expect(try await repositoryFailure { try await history.layer([change]) } == .refused)
    }
  }

  @Test("requests are joined, and no block is fetched twice")
  func requests() async throws {
    var random = SplitMix64(seed: 1)
    var history = try await LayeredHistory()
    let noise = LayeredHistory.noise(64 << 10, using: &random)
    let keys = (0..<320).map(Self.key)
    try await history.commit(keys.map { ($0, $0 + noise) })
    let packs = history.content.readers[0].table.values.all
    let storedBytes = packs.reduce(0) { $0 + $1.object.bytes - $1.salt.count }
    #expect(packs.count == 3)

    func cost(_ read: (RepositoryContent) async throws -> Void) async throws -> StorageCounts {
      let client = history.store.client()
      let content = try await history.reopen(client)
      let before = client.meter.counts
      try await read(content)
      return client.meter.counts - before
    }
    let announced = try await cost { content in
      try content.expect(keys)
      for key in keys { #expect(try content.valuesByKey([key]) == [key: key + noise]) }
    }
    #expect(announced.bytesRead == storedBytes && announced.requests <= 8)
    let unannounced = try await cost { content in for key in keys { _ = try content.valuesByKey([key]) } }
    #expect(unannounced.bytesRead == storedBytes && unannounced.requests < 50, "there are 80 blocks")
    let everything = try await cost { try await $0.forEachEntry { _ in } }
    #expect(everything.bytesRead == storedBytes && everything.requests <= 6)
    let one = try await cost { _ = try $0.valuesByKey([keys[100]]) }
    #expect(one.requests == 1 && one.bytesRead < storedBytes / 50)
  }

  @Test("one more layer costs its own objects, and the pages around its keys")
  func advance() async throws {
    var history = try await LayeredHistory()
    try await history.commit((0..<12_000).map { (Self.key($0), [0]) })
    let earlier = history.content
    try await history.commit([(Self.key(6000), [1]), (Self.key(6001), nil)])

    let client = history.store.client()
    let catalog = try await Repository(client, keys: history.keys, local: .none).read()
    let content = try await catalog.content(of: history.keyspace, reusing: earlier)
    #expect(content.tree.root == LayeredHistory.root(of: history.expected))
    #expect(client.requests.count == 3, "the head, and the new layer's table and index")

    // A new reader has decoded no page yet, so the cache shows what the step reads.
    let source = catalog.repository.source
    let base = try await LayerReader(opening: earlier.layers[0], source, catalog.codec)
    #expect(
      try await earlier.changed(to: [base, content.readers[1]], kind: .plain).position == content.position)
    let pages = base.table.firstKeys.indices
    let decoded = pages.count { source.pages.value(for: .init(layer: base.id, number: $0)) != nil }
    #expect(pages.count > 10 && (1...2).contains(decoded))
  }

  @Test("the lowest layers can be read without the later ones")
  func lowestLayers() async throws {
    var history = try await LayeredHistory()
    try await history.commit((0..<100).map { (Self.key($0), [0]) })
    try await history.commit([(Self.key(1), [1]), (Self.key(2), nil)])
    try await history.commit([(Self.key(1), [2])])
    let lower = try await history.catalog.content(
      of: history.keyspace, lowestLayers: 1, reusing: history.content)
    #expect(lower.tree.count == 100)
  }

  @Test("every flipped byte, cut and missing object is damage", arguments: [Protection.none, .both])
  func damage(protection: Protection) async throws {
    var history = try await LayeredHistory(protection)
    try await history.commit([([1], [1, 2, 3]), ([2], [4])])
    let objects = history.store.objects.filter { $0.key != ObjectName.probe }
    #expect(objects.count == 5)
    for (name, bytes) in objects {
      var variants: [[UInt8]?] = [bytes.dropLast(), []] + (name == ObjectName.head ? [] : [nil])
      for position in bytes.indices {
        var flipped = bytes
        flipped[position] ^= 1 << UInt8(position % 8)
        variants.append(flipped)
      }
      let values = history.content.readers[0].table.values.all[0]
      for variant in variants {
        let store = history.store.copy()
        store.objects[name] = variant
        let code = try await repositoryFailure {
          #expect(try await history.reopen(store).valuesByKey([[1], [2]]) == history.expected)
          // A ranged read takes the salt from the table, so only a check of the whole object sees that copy.
          guard name == values.object.name, variant?.starts(with: values.salt) == false else { return }
          _ = try await Repository(store, keys: history.keys, local: .none).read().object(values.object)
        }
        #expect(code == .damaged, "\(name)")
      }
    }
  }

  @Test("whoever rewrites an unsigned repository cannot keep a root and change a value")
  func forgedLayer() async throws {
    var history = try await LayeredHistory()
    try await history.commit([([1], [1, 2, 3])])
    let honest = history.content.readers[0].table
    let other = try #require(try await history.layer([([1], [6, 6, 6])]))
    var keyspace = history.keyspace
    keyspace.layers = [other.layer]
    #expect(try await repositoryFailure { try await history.catalog.content(of: keyspace) } == .damaged)

    let mixed = LayerTable(
      values: other.reader.table.values.all, index: honest.index.all, firstKeys: honest.firstKeys)
    keyspace.layers[0].table = [ObjectReference(naming: mixed.encoded, generation: 1)]
    history.store.objects[keyspace.layers[0].table[0].name] = mixed.encoded
    let content = try await history.catalog.content(of: keyspace)
    #expect(try await repositoryFailure { try content.valuesByKey([[1]]) } == .damaged)
    #expect(try await repositoryFailure { try await content.entriesInStorageOrder() } == .damaged)
  }

  @Test(
    "the storage sees no key, value, name or root of an encrypted repository", arguments: Protection.allCases)
  func secrecy(protection: Protection) async throws {
    var random = SplitMix64(seed: 2)
    var history = try await LayeredHistory(protection)
    let (key, value, patch) = (
      LayeredHistory.noise(20, using: &random), LayeredHistory.noise(20, using: &random),
      LayeredHistory.noise(20, using: &random)
    )
    try await history.commit([(key, value)])
    let root = history.content.tree.root
    let written = try await withUploads(to: history.store) {
      try await history.catalog.writePatch(patch, from: root, to: root, uploader: $0)
    }
    #expect(try await history.catalog.patchPart(written.parts[0]) == patch)
    #expect(written.parts.map(history.catalog.plainBytes).reduce(0, +) == patch.count)
    let stored = Data(history.store.objects.values.joined())
    for secret in [key, value, patch, root.bytes, Array("default".utf8), SHA256.digest(value).bytes] {
      #expect((stored.range(of: Data(secret)) == nil) == history.catalog.isEncrypted)
    }
  }

  @Test("the cache saves requests, and a damaged copy is fetched again")
  func cache() async throws {
    let directory = try TestDirectory()
    defer { extendLifetime(directory) }
    let local = LocalState(stateDirectory: nil, cacheDirectory: directory.path)
    var history = try await LayeredHistory(.both)
    try await history.commit([([1], [1])])
    func requests() async throws -> Int {
      let client = history.store.client()
      #expect(try await history.reopen(client, local: local).position == history.content.position)
      return client.requests.count
    }
    #expect(try await [requests(), requests()] == [4, 2])
    for name in try FileManager.default.contentsOfDirectory(atPath: directory.path) {
      let file = URL(fileURLWithPath: "\(directory.path)/\(name)")
      try Data(Data(contentsOf: file).reversed()).write(to: file)
    }
    #expect(try await [requests(), requests()] == [4, 2])
  }

  @Test("cancelling ends a read that waits for the storage")
  func cancellation() async throws {
    var history = try await LayeredHistory()
    try await history.commit([([1], [1])])
    let values = history.content.readers[0].table.values.all[0].object.name
    let isWaiting = AsyncCondition(false)
    let client = history.store.client { request in
      guard request.name == values else { return }
      isWaiting.update { $0 = true }
      _ = try await isWaiting.waitUnlessCancelled { _ -> Bool? in nil }
    }
    let content = try await history.reopen(client)
    let read = Task { try await FileThreads.run { try content.valuesByKey([[1]]) } }
    _ = await isWaiting.wait { $0 ? true : nil }
    content.cancelReads()
    await #expect(throws: CancellationError.self) { try await read.value }
  }
}
