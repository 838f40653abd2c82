package import StreamDiffCore
import StreamDiffFiles

/// The stored bytes of one pack of an index. A large one waits in a temporary file, so that an index of any size takes
/// little memory. Calls block.
enum IndexPack: Sendable {
  case memory([UInt8])
  case file(SpillFile)

  private static let memoryBytes = 256 << 10

  init(_ stored: [UInt8], in space: SpoolSpace = .temporary) throws {
    guard stored.count > Self.memoryBytes else {
      self = .memory(stored)
      return
    }
    let spill = try space.makeFile(for: stored.count)
    try stored.withUnsafeBytes { try spill.file.write($0, at: 0, path: spill.path) }
    self = .file(spill)
  }

  func read(_ range: Range<Int>) throws -> ArraySlice<UInt8> {
    switch self {
    case .memory(let stored): stored[range]
    case .file(let spill): try spill.bytes(in: range)[...]
    }
  }
}

/// One layer whose table and index are on this machine. Its values stay in the storage.
package final class LayerReader: Sendable {
  let layer: RepositoryManifest.Layer
  package let table: LayerTable
  /// Tells the layer's blocks and pages from those of others in the caches.
  package let id: Digest
  private let index: [IndexPack]
  private let source: ObjectSource
  private let codec: ObjectCodec

  init(
    _ layer: RepositoryManifest.Layer, table: LayerTable, index: [IndexPack], _ source: ObjectSource,
    _ codec: ObjectCodec
  ) {
    (self.layer, self.table, self.index, self.source, self.codec) = (layer, table, index, source, codec)
    id = SHA256.digest(layer.table.flatMap(\.digest.bytes))
  }

  package convenience init(
    opening layer: RepositoryManifest.Layer, _ source: ObjectSource, _ codec: ObjectCodec
  )
    async throws
  {
    let table = try await Self.table(of: layer, source, codec)
    let index = try await CodecThreads.map(table.index.all, atOnce: source.memory.indexPacks) {
      try IndexPack(await source.cachedObject($0.object), in: source.spool)
    }
    self.init(layer, table: table, index: index, source, codec)
  }

  static func table(of layer: RepositoryManifest.Layer, _ source: ObjectSource, _ codec: ObjectCodec)
    async throws
    -> LayerTable
  {
    var bytes: [UInt8] = []
    for part in layer.table {
      bytes += try codec.part(part, as: .table, stored: try await source.cachedObject(part))
    }
    return try LayerTable(decoding: bytes)
  }

  /// Blocks.
  func page(_ number: Int) throws -> IndexPage {
    let key = ObjectSource.Key(layer: id, number: number)
    if let page = source.pages.value(for: key) { return page }
    let (position, block) = table.index.locate(number)
    let pack = table.index.all[position]
    let stored = try index[position].read(pack.blocks[block].range)
    let page = try IndexPage(decoding: codec.block(block, of: pack, as: .index, stored: stored))
    try page.check(asPage: number, of: table)
    source.pages.insert(page, bytes: page.memoryBytes, for: key)
    return page
  }

  /// How many blocks of this layer a reader may fetch ahead.
  var aheadBlocks: Int {
    let memory = source.memory
    let largest = table.values.all.lazy.flatMap(\.blocks).map(\.plainBytes).max() ?? 1
    return min(memory.aheadBlocks, memory.aheadBytes / largest)
  }

  func cachedBlock(_ number: Int) -> [UInt8]? {
    source.blocks.value(for: ObjectSource.Key(layer: id, number: number))
  }

  func cache(_ plain: [UInt8], asBlock number: Int) {
    source.blocks.insert(plain, bytes: plain.count, for: ObjectSource.Key(layer: id, number: number))
  }

  /// Fetches the blocks of values with one request, and checks and decodes them.
  func blocks(_ run: BlockRun) async throws -> [Int: [UInt8]] {
    guard let first = run.blocks.first, let last = run.blocks.last else { return [:] }
    let pack = table.values.all[table.values.locate(first).pack]
    let start = table.values[first].range.lowerBound
    func decode(_ number: Int, in stored: [UInt8]) throws -> [UInt8] {
      let block = table.values.locate(number).block
      let range = pack.blocks[block].range
      return try codec.block(
        block, of: pack, as: .values, stored: stored.dropFirst(range.lowerBound - start).prefix(range.count))
    }
    func damagedPart(of stored: [UInt8]) -> Range<Int>? {
      let damaged = run.blocks.filter { (try? decode($0, in: stored)) == nil }
      guard let first = damaged.first, let last = damaged.last else { return nil }
      return table.values[first].range.lowerBound..<table.values[last].range.upperBound
    }
    let range = start..<table.values[last].range.upperBound
    return try await source.range(range, of: pack.object, damagedPart: damagedPart) { stored in
      var blocks: [Int: [UInt8]] = [:]
      for number in run.blocks { blocks[number] = try decode(number, in: stored) }
      return blocks
    }
  }
}

/// Blocks of one pack that a single range request fetches.
struct BlockRun: Sendable {
  private static let maximumBytes = 4 << 20
  /// Unwanted bytes between two blocks that cost less than another request.
  private static let gapBytes = 128 << 10

  /// In ascending order.
  private(set) var blocks: [Int] = []
  /// The decoded size of the blocks, and the gaps between them.
  private(set) var bytes = 0

  /// - Returns: `false`, and changes nothing, if the block belongs in another request.
  mutating func add(_ block: Int, of packs: LayerTable.Packs) -> Bool {
    var gap = 0
    if let last = blocks.last {
      if last == block { return true }
      gap = packs[block].range.lowerBound - packs[last].range.upperBound
      guard last < block, packs.locate(last).pack == packs.locate(block).pack, gap <= Self.gapBytes,
        bytes < Self.maximumBytes
      else { return false }
    }
    blocks.append(block)
    bytes += gap + max(packs[block].plainBytes, packs[block].range.count)
    return true
  }
}

extension StoredValue {
  /// The value in its block, unchecked.
  func extracted(from block: [UInt8]) -> ArraySlice<UInt8> { bytes == 0 ? [] : block[range] }

  /// Checks the SHA-256 of the extracted value against the index, which the root covers.
  func check(_ found: Digest, key: [UInt8]) throws(RepositoryError) {
    guard found == digest else {
      throw RepositoryError(
        damage: "the repository's value of \(printable(key)) does not have its SHA-256")
    }
  }
}
