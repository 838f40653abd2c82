import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

enum Protection: CaseIterable {
  case none, signed, encrypted, both

  func keys() -> RepositoryKeys {
    RepositoryKeys(
      signing: self == .signed || self == .both ? .generate() : nil,
      encryption: self == .encrypted || self == .both ? .generate() : nil)
  }
}

/// Writes versions of one plain keyspace, one layer each, and knows what they should hold.
struct LayeredHistory {
  typealias Entries = [[UInt8]: [UInt8]]
  typealias Change = (key: [UInt8], value: [UInt8]?)

  let store: MemoryStore
  let keys: RepositoryKeys
  var catalog: Catalog
  var content = RepositoryContent(emptyOf: .plain)
  var expected: Entries = [:]

  init(_ protection: Protection = .none, store: MemoryStore = MemoryStore()) async throws {
    self.store = store
    keys = protection.keys()
    catalog = try await Repository(store, keys: keys, local: .none).create(isSingleWriter: false)
  }

  var keyspace: RepositoryManifest.Keyspace {
    .init(name: .default, kind: .plain, position: content.position, layers: content.layers)
  }

  func layer(_ changes: [Change]) async throws -> WrittenLayer? {
    try await withUploads(to: store) { uploader in
      let writer = catalog.layerWriter(uploader: uploader)
      for (key, value) in changes {
        if let value { try writer.put(key, value: value.span.bytes) } else { try writer.delete(key) }
        try await writer.drain()
      }
      return try await writer.finish()
    }
  }

  mutating func commit(_ changes: [Change]) async throws {
    for (key, value) in changes { expected[key] = value }
    if let layer = try await layer(changes) { content = try await content.adding(layer) }
    catalog = try await catalog.publish([keyspace], origin: .push, time: 1000, message: "").catalog
  }

  /// Opens the newest version as another process would.
  func reopen(_ store: MemoryStore? = nil, local: LocalState = .none) async throws -> RepositoryContent {
    let catalog = try await Repository(store ?? self.store, keys: keys, local: local).read()
    return try await catalog.content(of: #require(try await catalog.manifest(at: .latest)[.default]))
  }

  static func root(of entries: Entries) -> Digest {
    var builder = MerkleTreeBuilder()
    var hash = SHA256()
    for (key, value) in entries.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
      builder.append(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
    return builder.finish().root
  }

  static func noise(_ count: Int, using random: inout SplitMix64) -> [UInt8] {
    var bytes: [UInt8] = []
    while bytes.count < count { bytes.append(littleEndian: random.next()) }
    return Array(bytes.prefix(count))
  }
}

extension RepositoryContent {
  func valuesByKey(_ keys: [[UInt8]]) throws -> LayeredHistory.Entries {
    var entries: LayeredHistory.Entries = [:]
    try readValues(of: keys) { index, value in entries[keys[index]] = value.withUnsafeBytes { Array($0) } }
    return entries
  }

  func entriesInStorageOrder() async throws -> LayeredHistory.Entries {
    var entries: LayeredHistory.Entries = [:]
    try await forEachEntry { batch in
      var hash = SHA256()
      for (key, value, digest) in batch {
        let isRight = digest == EntryDigest.of(key: key, value: Array(value), using: &hash)
        #expect(isRight)
        #expect(entries.updateValue(Array(value), forKey: key) == nil)
      }
    }
    return entries
  }
}

/// The code of the `RepositoryError` that `body` throws; `nil` if it succeeds.
func repositoryFailure<Value>(_ body: () async throws -> Value) async throws -> RepositoryError.Code? {
  do {
    _ = try await body()
    return nil
  } catch let error as RepositoryError {
    return error.code
  }
}
