package import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// The memory in which layers are read.
struct ReadMemory {
  static let standard: ReadMemory = ReadMemory(
    pageBytes: 24 << 20, blockBytes: 28 << 20, aheadBlocks: 48, aheadBytes: 16 << 20,
    indexPacks: CodecThreads.count)
  /// A pull may run on a small machine.
  static let pull: ReadMemory = ReadMemory(
    pageBytes: 12 << 20, blockBytes: 4 << 20, aheadBlocks: 32, aheadBytes: 10 << 20, indexPacks: 1)

  /// The cache of decoded index pages.
  let pageBytes: Int
  /// The cache of decoded blocks that have been used.
  let blockBytes: Int
  /// The most blocks that are fetched before their use, and their decoded size.
  let aheadBlocks: Int
  let aheadBytes: Int
  /// The packs of one index that are fetched at once.
  let indexPacks: Int
}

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
  package let pages = RecentCache<Key, IndexPage>(bytes: ReadMemory.standard.pageBytes)
  let blocks = RecentCache<Key, [UInt8]>(bytes: ReadMemory.standard.blockBytes)
  private let cacheDirectory: String?
  private let cache: IndexCache?
  private let downloader: Downloader
  /// `nil` unless a pull reads the repository.
  private let pullSpace: Mutex<PullSpace?> = Mutex(nil)

  init(_ store: any ObjectStore, cacheDirectory: String?, warn: @escaping @Sendable (String) -> Void) {
    self.store = store
    self.cacheDirectory = cacheDirectory
    cache = cacheDirectory.map(IndexCache.init)
    downloader = Downloader(store, warn: warn)
  }

  var memory: ReadMemory { pullSpace.withLock { $0 == nil ? .standard : .pull } }
  var spool: SpoolSpace { pullSpace.withLock { $0?.spool ?? .temporary } }

  /// Prepares for a round of a pull. Blocks.
  func beginRound(in space: PullSpace) {
    pullSpace.withLock { $0 = space }
    pages.resize(bytes: memory.pageBytes)
    blocks.resize(bytes: memory.blockBytes)
    guard downloader.saved == nil, !store.address.isDirectory else { return }
    downloader.saved = space.openDownloads(cacheDirectory: cacheDirectory)
  }

  /// Frees the index pages until the next round. The few cached blocks stay, because a rollback may need them. Blocks.
  func endRound(keepingDownloads: Bool) {
    pages.resize(bytes: 0)
    if !keepingDownloads { downloader.saved.take()?.close() }
  }

  package func object(_ object: ObjectReference) async throws -> [UInt8] {
    try await request(object) {
      try await downloader.fetch(object) { stored in
        try await CodecThreads.pool.run { try object.check(stored) }
        return stored
      }
    }
  }

  /// Prefers the local cache.
  func cachedObject(_ object: ObjectReference) async throws -> [UInt8] {
    downloader.pin(object.digest)
    guard let cache else { return try await self.object(object) }
    if let stored = try await CodecThreads.pool.run({ cache.load(object) }) { return stored }
    let stored = try await self.object(object)
    try await CodecThreads.pool.run { cache.save(stored, as: object) }
    return stored
  }

  /// - Parameters:
  ///   - damagedPart: see `Downloader.fetch`.
  ///   - decode: checks the blocks in the range.
  func range<Value>(
    _ range: Range<Int>, of object: ObjectReference, damagedPart: @escaping ([UInt8]) -> Range<Int>?,
    decode: ([UInt8]) throws -> Value
  ) async throws -> Value {
    try await request(object) {
      try await downloader.fetch(object, range: range, damagedPart: damagedPart, check: { try decode($0) })
    }
  }

  /// The caller checks the blocks in the range.
  func uncheckedRange(_ range: Range<Int>, of object: ObjectReference) async throws -> [UInt8] {
    try await request(object) { try await store.get(object.name, range: range) }
  }

  private func request<Value>(_ object: ObjectReference, _ body: () async throws -> Value) async throws
    -> Value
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
