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
        throw object.damage("is missing, because it was lost or its version has just been pruned")
      case .tooLarge, .truncated: throw object.damage("does not have its \(object.bytes) bytes")
      // The head was readable, so a denial most likely stands for a missing object.
      case _ where error.mayBeMissing: throw object.damage("is missing or may not be read (\(error))")
      default: throw error
      }
    }
  }
}
