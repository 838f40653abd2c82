import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

/// A signed repository in memory, and what each of its versions must contain.
struct MaintainedRepository {
  typealias Entries = [[UInt8]: [UInt8]]

  var store = MemoryStore()
  var keys = RepositoryKeys(signing: .generate())
  var expected: [UInt64: Entries] = [:]

  /// Versions 1 and 2 share a base, and so do 3 and 4. Version N has the time N.
  static func withFourVersions(isEncrypted: Bool = false) async throws -> Self {
    var fixture = Self()
    if isEncrypted { fixture.keys.encryption = .generate() }
    _ = try await fixture.open().create(isSingleWriter: false)
    for number in 1...4 { try await fixture.publish(isBase: number % 2 == 1) }
    return fixture
  }

  func open(_ client: MemoryStore? = nil) -> Repository {
    Repository(client ?? store, keys: keys, local: .none)
  }

  func copy() -> Self { Self(store: store.copy(), keys: keys, expected: expected) }

  mutating func publish(isBase: Bool) async throws {
    let (number, entries) = try await write(isBase: isBase, through: store)
    expected[number] = entries
  }

  /// Adds a version with one new entry, on top of the latest version or instead of it.
  func write(isBase: Bool, through client: MemoryStore, label: String = "") async throws -> (UInt64, Entries)
  {
    let catalog = try await open(client).readForWriting()
    let number = catalog.head.nextVersion
    var (content, entries) = (RepositoryContent(emptyOf: .plain), Entries())
    if !isBase, let latest = try await catalog.latestManifest() {
      content = try await catalog.content(of: latest.keyspaces[0])
      entries = try #require(expected[latest.version])
    }
    let (key, value) = (Array("key \(number)".utf8), Array("value \(number)\(label)".utf8))
    entries[key] = value
    let layer = try await withUploads(to: client) { uploader in
      let writer = catalog.layerWriter(uploader: uploader)
      try writer.put(key, value: value.span.bytes)
      return try await writer.finish()
    }
    content = try await content.adding(try #require(layer))
    let keyspace = RepositoryManifest.Keyspace(
      name: .default, kind: .plain, position: content.position, layers: content.layers)
    _ = try await catalog.publish([keyspace], origin: .push, time: number, message: "")
    return (number, entries)
  }

  func read(_ version: RepositoryHead.Version, of catalog: Catalog) async throws -> Entries {
    var entries = Entries()
    try await catalog.content(of: catalog.manifest(of: version).keyspaces[0]).forEachEntry { batch in
      for entry in batch { entries[entry.key] = Array(entry.value) }
    }
    return entries
  }

  /// Restores every listed version, and those in their grace period.
  /// - Returns: the numbers of the listed ones.
  @discardableResult
  func expectRestorable(_ comment: Comment? = nil) async throws -> [UInt64] {
    let catalog = try await open().read()
    for version in catalog.head.versions + catalog.head.retired.map(\.version) {
      #expect(try await read(version, of: catalog) == expected[version.number], comment)
    }
    return catalog.head.versions.map(\.number)
  }

  var objectNames: [String] { store.objects.keys.filter { $0.hasPrefix(ObjectReference.prefix) }.sorted() }

  @discardableResult
  func prune(
    last: Int = 1, grace: UInt64 = 0, forget: Set<UInt64> = [], now: UInt64 = 100, isDryRun: Bool = false,
    through client: MemoryStore? = nil
  ) async throws -> PruneResult {
    var policy = RetentionPolicy()
    (policy.last, policy.grace, policy.forgottenVersions) = (last, grace, forget)
    return try await Pruner(policy).prune(open(client).read(), now: now, isDryRun: isDryRun)
  }
}
