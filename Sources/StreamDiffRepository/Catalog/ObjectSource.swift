package import StreamDiffCore
import StreamDiffSync

/// Fetches immutable objects, and checks them before anything decodes or caches them.
package final class ObjectSource: Sendable {
  /// A block or a page of a layer.
  package struct Key: Hashable {
    /// See `LayerReader.id`.
    let layer: Digest
    let number: Int

    package init(layer: Digest, number: Int) { (self.layer, self.number) = (layer, number) }
  }

  let store: any ObjectStore
  /// Decoded pages and blocks of all layers, so that memory does not grow with the number of keyspaces.
  package let pages = RecentCache<Key, IndexPage>(bytes: 24 << 20)
  let blocks = RecentCache<Key, [UInt8]>(bytes: 40 << 20)
  private let cache: IndexCache?

  init(_ store: any ObjectStore, cacheDirectory: String?) {
    self.store = store
    cache = cacheDirectory.map(IndexCache.init)
  }

  package func object(_ object: ObjectReference) async throws -> [UInt8] {
    let stored = try await request(object) { try await store.get(object.name, limit: object.bytes).bytes }
    try await CodecThreads.pool.run { try object.check(stored) }
    return stored
  }

  /// Prefers the local cache.
  func cachedObject(_ object: ObjectReference) async throws -> [UInt8] {
    guard let cache else { return try await self.object(object) }
    if let stored = try await CodecThreads.pool.run({ cache.load(object) }) { return stored }
    let stored = try await self.object(object)
    try await CodecThreads.pool.run { cache.save(stored, as: object) }
    return stored
  }

  /// The caller checks the blocks in the range.
  func uncheckedRange(_ range: Range<Int>, of object: ObjectReference) async throws -> [UInt8] {
    try await request(object) { try await store.get(object.name, range: range) }
  }

  private func request(_ object: ObjectReference, _ body: () async throws -> [UInt8]) async throws -> [UInt8]
  {
    do {
      return try await body()
    } catch let error as ObjectStoreError {
      switch error.code {
      case .missing:
        throw object.damage("is missing", because: "it was lost or its version has just been pruned")
      case .tooLarge, .truncated: throw object.damage("does not have its \(object.bytes) bytes")
      case .denied: throw try await explain(denial: error, of: object)
      default: throw error
      }
    }
  }

  /// S3 may deny a missing object as it does one that it withholds. Only a listing proves a loss.
  private func explain(denial: ObjectStoreError, of object: ObjectReference) async throws -> any Error {
    // A directory denies single files. Elsewhere, any other denial concerns the credentials.
    guard denial.mayBeMissing || store.address.isDirectory else { return denial }
    do {
      let isListed = try await store.listAll(prefix: object.name).contains { $0.name == object.name }
      guard isListed else { return object.damage("is missing") }
      return ObjectStoreError(
        .unavailable,
        "\(object.name) exists, but the storage denies it: check the rights to it, and to a key that encrypts it (\(denial))"
      )
    } catch let error as ObjectStoreError where [.denied, .unsupported].contains(error.code) {
      guard denial.mayBeMissing else { return denial }
      return ObjectStoreError(
        .unavailable, "\(object.name) is missing or may not be read (\(denial))", mayBeMissing: true)
    }
  }
}
