package import StreamDiffCore
package import StreamDiffFiles
import Synchronization

/// One keyspace of one version. Records come from the indexes on this machine, and values from the storage. Calls that are
/// not `async` block.
///
/// A root does not state the size of its content. If a reader trusts only a root, the storage can therefore make it
/// fill memory or `TMPDIR` before the check fails.
package struct RepositoryContent: SyncSource, DeltaBase {
  /// A checked entry, with its `EntryDigest`.
  package typealias Entry = (key: [UInt8], value: ArraySlice<UInt8>, digest: Digest)

  private final class FileCount: Sendable {
    let value = Mutex<Int?>(nil)
  }

  package let kind: KeyspaceKind
  package let tree: MerkleTree
  package internal(set) var pushState = PushState.finished
  private let merged: MergedIndex
  private let values: ValueReader
  private let fileCount = FileCount()
  private(set) var localCopy: LocalCopy?

  package init(emptyOf kind: KeyspaceKind) { self.init(kind, MergedIndex(readers: []), tree: MerkleTree()) }

  private init(_ kind: KeyspaceKind, _ merged: MergedIndex, tree: MerkleTree) {
    (self.kind, self.merged, self.tree) = (kind, merged, tree)
    values = ValueReader(merged.readers)
  }

  package var position: KeyspacePosition { tree.position }
  /// The base first.
  package var layers: [RepositoryManifest.Layer] { merged.readers.map(\.layer) }
  package var readers: [LayerReader] { merged.readers }

  // MARK: Other layers

  /// Costs as much as the new layer's keys, and makes no request. Its values are readable once they have been uploaded.
  package func adding(_ layer: WrittenLayer) async throws -> RepositoryContent {
    try await changed(to: readers + [layer.reader], kind: kind)
  }

  package func changed(to readers: [LayerReader], kind: KeyspaceKind) async throws -> RepositoryContent {
    let next = MergedIndex(readers: readers)
    return RepositoryContent(
      kind, next, tree: try await CodecThreads.pool.run { try next.tree(from: tree, of: merged) })
  }

  // MARK: Records

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  )
    throws
  {
    guard limit > 0 else { return }
    var hash = SHA256()
    var left = limit
    try merged.scan(from: lower, to: upper) { key, place in
      let digest = place.value.entryDigest(key: key, using: &hash)
      records.append(DigestRecord(key: Array(key), digest: digest, valueBytes: place.value.bytes))
      left -= 1
      return left > 0
    }
  }

  package var countedEntries: Int {
    guard kind == .directory else { return tree.count }
    return fileCount.value.withLock { known in
      if let known { return known }
      var files = 0
      // An unreadable index fails the transfer elsewhere. Until then, a count that is too low only makes guards stricter.
      try? merged.scan(from: [], to: nil) { key, _ in
        let isRecord = key.count > 1 && key.firstIndex(of: 0) == key.count - 1
        if isRecord, key[key.count - 2] != UInt8(ascii: "/") { files += 1 }
        return true
      }
      known = files
      return files
    }
  }

  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    sorter(of: kind, rules)
  }

  package func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }

  // MARK: Values

  /// Returns this content with its values read from a local copy, if one of `copies` has the same root.
  func reading(from copies: [LocalCopy]) -> RepositoryContent {
    var content = self
    content.localCopy = copies.first { $0.root == tree.root }
    return content
  }

  /// Takes keys in any order.
  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    let places = try zip(keys, merged.places(of: keys)).map { key, place in
      guard let place else { throw SyncLocalError(.sourceFailed, "the repository lacks \(printable(key))") }
      return place
    }
    let local = values.isCancelled ? nil : localCopy?.values(at: places, keys: keys)
    for (index, value) in try (local ?? values.values(at: places, keys: keys)).enumerated() {
      try visit(index, value.span.bytes)
    }
  }

  /// Announces keys that will be read, so that requests can be joined across calls of `readValues`.
  package func expect(_ keys: [[UInt8]]) throws {
    values.expect(try merged.places(of: keys).compactMap(\.self))
  }

  /// Makes present and later calls of `readValues` throw `CancellationError`, also on copies of this value.
  package func cancelReads() { values.cancel() }

  /// Visits every entry once, in batches of a few MiB: layer by layer, in the order in which the values were written. The next
  /// batches are fetched and checked meanwhile.
  /// - Parameter keys: `nil` for all entries.
  package func forEachEntry(
    among keys: Set<[UInt8]>? = nil, isolation: isolated (any Actor)? = #isolation,
    _ visit: ([Entry]) async throws -> Void
  ) async throws {
    let order = try await CodecThreads.pool.run { try StorageOrder(merged, keys: keys) }
    try await CodecThreads.pipeline(order.batches, { try await order.read($0) }, consume: visit)
  }
}

extension RepositoryContent: DigestReader {
  package func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws {
    try merged.forEachRecord(from: lower, to: upper, body)
  }

  package func disagreement(from lower: [UInt8]) -> any Error { merged.disagreement(from: lower) }
}
