import StreamDiffCore

/// The entries at which two contents differ, in key order. Those of one file are adjacent. Calls block.
///
/// Finding them reads both contents' records, and a directory hashes each key for that. A caller that needs them several
/// times therefore uses `recorded`.
package struct ChangeList: Sendable {
  typealias Change = (key: [UInt8], old: DigestRecord?, new: DigestRecord?)
  typealias Visit = (_ key: [UInt8], _ old: DigestRecord?, _ new: DigestRecord?) throws -> Void

  /// Some consecutive changes: `key | old | new`, where each side is 0, or `1 | digest | size u32`.
  private enum Block: Sendable {
    case held([UInt8])
    case spilled(SpillFile, Range<Int>)
  }

  private static let blockBytes: Int = 64 << 10

  let base: any SyncSource
  let target: any SyncSource
  /// Ascending, and cover all changes.
  private let ranges: [KeyRange]
  /// Whether this program has scanned both contents. Their files then have the pieces and pages that a decoder derives, so
  /// the encoder need not check that. An export or a keyspace may come from another client.
  let hasOwnLayout: Bool
  private var blocks: [Block]?

  package init(from base: any SyncSource, to target: any SyncSource, hasOwnLayout: Bool = false) {
    self.base = base
    self.target = target
    self.hasOwnLayout = hasOwnLayout
    ranges = target.tree.ranges(differingFrom: base.tree)
  }

  /// Finds the changes now. Those beyond `memoryBytes` go to a temporary file.
  /// - Returns: this list itself if that file cannot be written. It then finds the changes again for each use.
  package func recorded(memoryBytes: Int, space: SpoolSpace = .temporary) throws -> ChangeList {
    var blocks: [Block] = []
    var block: [UInt8] = []
    var heldBytes = 0
    var spill: (file: SpillFile, end: Int)?
    func endBlock() throws {
      defer { block = [] }
      if heldBytes + block.count <= memoryBytes {
        heldBytes += block.count
        return blocks.append(.held(block))
      }
      do {
        let (file, start) = try spill ?? (space.makeFile(for: memoryBytes), 0)
        try file.file.write(block, at: UInt64(start), path: file.path)
        spill = (file, start + block.count)
        blocks.append(.spilled(file, start..<start + block.count))
      } catch {
        throw NoSpoolSpace()
      }
    }
    do {
      try forEach { key, old, new in
        block.append(key, prefix: .u32)
        Self.append(old, to: &block)
        Self.append(new, to: &block)
        if block.count >= Self.blockBytes { try endBlock() }
      }
      try endBlock()
    } catch is NoSpoolSpace {
      return self
    }
    var list = self
    list.blocks = blocks
    return list
  }

  /// The size of the new values.
  package func putBytes() throws -> Int {
    var bytes = 0
    try forEach { _, _, new in bytes += new?.valueBytes ?? 0 }
    return bytes
  }

  func forEach(_ visit: Visit) throws {
    guard let blocks else {
      return try RootPatchContent(source: target).forEachDifference(
        from: RootPatchContent(source: base), in: ranges, visit)
    }
    for block in blocks {
      let bytes =
        switch block {
        case .held(let bytes): bytes
        case .spilled(let file, let range): try file.bytes(in: range)
        }
      var reader = LittleEndianReader(bytes)
      while reader.remaining > 0 {
        guard let key = reader.field(.u32) else { throw Self.damage }
        let old = try Self.record(of: key, from: &reader)
        try visit(key, old, Self.record(of: key, from: &reader))
      }
    }
  }

  func forEachPage(of count: Int, _ visit: ([Change]) throws -> Void) throws {
    var page: [Change] = []
    try forEach { key, old, new in
      page.append((key, old, new))
      if page.count == count { try visit(exchange(&page, with: [])) }
    }
    if !page.isEmpty { try visit(page) }
  }

  /// Visits the operations that a comparison of the two contents would plan, some at a time.
  func forEachBatch(_ visit: ([PlannedOperation]) throws -> Void) throws {
    try forEachPage(of: SyncLimits.recordsPerRead) { page in
      try visit(
        page.map { key, old, new in
          PlannedOperation(
            key: key, change: new.map { .put(valueBytes: $0.valueBytes) } ?? .delete,
            expectation: old.map { .digest($0.digest) } ?? .absent)
        })
    }
  }

  private static var damage: FileError { FileError(.malformed, "a temporary list of changes is damaged") }

  private static func append(_ record: DigestRecord?, to block: inout [UInt8]) {
    guard let record else { return block.append(0) }
    block.append(1)
    record.digest.append(to: &block)
    block.append(littleEndian: UInt32(record.valueBytes))
  }

  private static func record(of key: [UInt8], from reader: inout LittleEndianReader) throws -> DigestRecord? {
    if reader.u8() == 0 { return nil }
    guard let digest = reader.digest(), let size = reader.u32() else { throw damage }
    return DigestRecord(key: key, digest: digest, valueBytes: Int(size))
  }
}
