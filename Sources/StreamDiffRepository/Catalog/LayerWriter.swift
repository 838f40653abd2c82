import DequeModule
package import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// A layer that this process has written. Its index is still here, so reading its records takes no request.
package struct WrittenLayer: Sendable {
  package let reader: LayerReader

  package var layer: RepositoryManifest.Layer { reader.layer }
}

/// Writes one layer from puts and deletions in any order. A later change of a key wins. Values are stored in the order of
/// their arrival, and the keys are sorted in temporary files. It serves one caller at a time.
package final class LayerWriter: Sendable {
  private typealias Packing = Task<(pack: Pack, content: Digest, stored: [UInt8]?), any Error>

  private struct State {
    var spool = SortedSpool()
    var isEmpty = true
    var block: [UInt8] = []
    var blockNumber = 0
    var pack = OpenPack()
    var content = PackContent()
    var packing: Deque<Packing> = []
    var uploaded: [Pack] = []
  }

  /// Packs that are compressed while the caller fills the next one.
  private static let packsAhead = 2
  /// The packs of a layer that get the usual effort, unless it is a release.
  private static let thoroughPacks = 9

  private let catalog: Catalog
  private let codec: ObjectCodec
  private let generation: UInt64
  private let uploader: ObjectUploader
  private let isRelease: Bool
  private let state = Mutex(State())

  init(for catalog: Catalog, uploader: ObjectUploader, isRelease: Bool) {
    self.isRelease = isRelease
    (self.catalog, codec, generation, self.uploader) = (
      catalog, catalog.codec, catalog.head.generation, uploader
    )
  }

  /// May block on a temporary file.
  /// - Parameter digest: the value's SHA-256, if the caller has it.
  package func put(_ key: [UInt8], value: RawSpan, digest: Digest? = nil) throws {
    try Self.check(key, valueBytes: value.byteCount)
    var stored = StoredValue(digest: digest ?? SHA256.digest(value), bytes: value.byteCount)
    try value.withUnsafeBytes { value in
      try state.withLock { state in
        if !value.isEmpty {
          (stored.block, stored.offset) = (state.blockNumber, state.block.count)
          state.block.append(contentsOf: value)
          let endsPack = state.content.add(stored)
          if endsPack || state.block.count >= RepositoryLimits.blockBytes { closeBlock(&state) }
          if endsPack || state.pack.isFull { closePack(&state) }
        }
        var record = FieldWriter()
        stored.write(to: &record)
        state.isEmpty = false
        try state.spool.add(key, record.bytes)
      }
    }
  }

  package func delete(_ key: [UInt8]) throws {
    try Self.check(key, valueBytes: 0)
    try state.withLock { state in
      state.isEmpty = false
      try state.spool.add(key, [])
    }
  }

  private static func check(_ key: [UInt8], valueBytes: Int) throws {
    guard (1...Limits.keyBytes).contains(key.count), valueBytes <= Limits.valueBytes else {
      throw RepositoryError(
        .refused, "no keyspace can hold a key of \(key.count) bytes with a value of \(valueBytes)")
    }
  }

  private func closeBlock(_ state: inout State) {
    guard !state.block.isEmpty else { return }
    // The copy has no spare capacity, and the buffer serves the next block.
    state.pack.append(state.block.withUnsafeBufferPointer { Array($0) })
    state.block.removeAll(keepingCapacity: true)
    state.blockNumber += 1
  }

  private func closePack(_ state: inout State) {
    let blocks = state.pack.take()
    guard !blocks.isEmpty else { return }
    let isBulk = state.uploaded.count + state.packing.count >= Self.thoroughPacks
    let effort: ObjectCodec.Effort = isRelease ? .release : isBulk ? .bulk : .usual
    let content = exchange(&state.content, with: PackContent()).digest
    state.packing.append(
      CodecThreads.start { [catalog, codec, generation] in
        if let pack = await catalog.upload?.storedPack(holding: content, for: catalog) {
          return (pack, content, nil)
        }
        let (pack, stored) = try codec.pack(blocks, as: .values, generation: generation, effort: effort)
        return (pack, content, stored)
      })
  }

  /// Waits until the compressors and the uploader have caught up. Calling it every few MiB bounds the writer's memory.
  package func drain() async throws { try await upload(leaving: Self.packsAhead) }

  private func upload(leaving count: Int) async throws {
    while let packing = state.withLock({ $0.packing.count > count ? $0.packing.popFirst() : nil }) {
      let (pack, content, stored) = try await packing.value
      state.withLock { $0.uploaded.append(pack) }
      try await catalog.upload?.willUse(pack, holding: content, for: catalog)
      if let stored { try await uploader.add(pack.object.name, stored) }
    }
  }

  /// Hands the remaining objects to the uploader. Call it once.
  /// - Returns: `nil` if there was no change.
  package func finish() async throws -> WrittenLayer? {
    let spool = state.withLock { state -> SortedSpool? in
      closeBlock(&state)
      closePack(&state)
      return state.isEmpty ? nil : exchange(&state.spool, with: SortedSpool())
    }
    guard let spool else { return nil }
    async let sorted = CodecThreads.pool.run { [codec, generation] in
      try SortedIndex(spool, codec, generation: generation)
    }
    try await upload(leaving: 0)
    let index = try await sorted
    for (pack, copy) in zip(index.packs, index.copies) {
      let stored = try await CodecThreads.pool.run { Array(try copy.read(0..<pack.object.bytes)) }
      try await catalog.upload?.willStore(pack.object, isUnique: true, for: catalog)
      try await uploader.add(pack.object.name, stored)
    }

    let table = LayerTable(
      values: state.withLock { $0.uploaded }, index: index.packs, firstKeys: index.firstKeys)
    let encoded = table.encoded
    guard encoded.count <= RepositoryLimits.tableParts * RepositoryLimits.partBytes else {
      throw RepositoryError(
        .refused, "the keyspace is too large for a repository: one layer holds about a terabyte")
    }
    var parts: [ObjectReference] = []
    for (object, stored) in codec.parts(of: encoded, as: .table, generation: generation) {
      // The first part names the packs.
      try await catalog.upload?.willStore(
        object, isUnique: parts.isEmpty || catalog.isEncrypted, for: catalog)
      try await uploader.add(object.name, stored)
      parts.append(object)
    }
    let layer = RepositoryManifest.Layer(
      table: parts, puts: index.puts, deletions: index.deletions, plainBytes: index.plainBytes,
      storedBytes: (parts + table.objects).reduce(0) { $0 + $1.bytes })
    return WrittenLayer(
      reader: LayerReader(layer, table: table, index: index.copies, catalog.repository.source, codec))
  }
}

/// Identifies the values of a pack, and chooses its end by their content. An upload that starts again after some of its
/// source has changed thus makes most of the same packs.
private struct PackContent {
  private static let leastBytes = 6 << 20
  /// The mean distance between two values at which a pack may end.
  private static let spacing: UInt32 = 1 << 20

  private var digests: [UInt8] = []
  private var bytes = 0

  var digest: Digest { SHA256.digest(digests) }

  /// - Returns: whether the pack should end with this value.
  mutating func add(_ value: StoredValue) -> Bool {
    if digests.count >= 64 << 10 { digests = digest.bytes }
    value.digest.append(to: &digests)
    bytes += value.bytes
    guard bytes >= Self.leastBytes else { return false }
    return digests.suffix(4).reduce(0 as UInt32) { $0 << 8 | UInt32($1) } % Self.spacing < value.bytes
  }
}

/// The blocks of a pack that is being filled.
private struct OpenPack {
  private var blocks: [[UInt8]] = []
  private var bytes = 0

  var isFull: Bool { bytes >= RepositoryLimits.packBytes || blocks.count == Pack.blockLimit }

  mutating func append(_ block: [UInt8]) {
    blocks.append(block)
    bytes += block.count
  }

  mutating func take() -> [[UInt8]] { exchange(&self, with: OpenPack()).blocks }
}

/// The packed index of a new layer.
private struct SortedIndex: Sendable {
  private(set) var packs: [Pack] = []
  private(set) var copies: [IndexPack] = []
  private(set) var firstKeys: [[UInt8]] = []
  private(set) var puts = 0
  private(set) var deletions = 0
  private(set) var plainBytes = 0

  /// Blocks.
  init(_ spool: SortedSpool, _ codec: ObjectCodec, generation: UInt64) throws {
    var (page, open) = (IndexPageWriter(), OpenPack())
    func closePage(isLast: Bool) throws {
      if let key = page.firstKey {
        firstKeys.append(key)
        open.append(exchange(&page, with: IndexPageWriter()).bytes)
      }
      let pages = isLast || open.isFull ? open.take() : []
      guard !pages.isEmpty else { return }
      let (pack, stored) = try codec.pack(pages, as: .index, generation: generation)
      packs.append(pack)
      copies.append(try IndexPack(stored))
    }
    try spool.forEach { key, record in
      var reader = FieldReader(record[...], of: "a temporary file")
      let value = record.isEmpty ? nil : try StoredValue(from: &reader)
      if value == nil { deletions += 1 } else { puts += 1 }
      plainBytes += key.count + (value?.bytes ?? 0)
      page.append(key, value)
      if page.isFull { try closePage(isLast: false) }
    }
    try closePage(isLast: true)
  }
}
