import StreamDiffCore

/// A sorted set of changes to some base content. Keys and values are in temporary files, so its memory does not grow with
/// their number or size. Calls block.
struct ChangeLayer: Sendable {
  /// Where the value of a put is.
  enum Location: Sendable {
    case inline([UInt8])
    case spilled(Spilled)
    /// The base has the same value under this key.
    case base([UInt8])
    /// A `PiecePlacer` has written it to its file in the sink. The layer cannot read it.
    case placed
  }

  struct Spilled: Sendable {
    let file: Int
    let offset: UInt64
    let checksum: CRC32C
    /// See `RootPatchChange.isHashedPiece`.
    let isHashedPiece: Bool
  }

  struct Put: Sendable {
    let digest: Digest
    let valueBytes: Int
    let location: Location
  }

  struct Change: Sendable {
    let key: [UInt8]
    /// `nil` for a deletion.
    let put: Put?

    var record: DigestRecord? {
      put.map { DigestRecord(key: key, digest: $0.digest, valueBytes: $0.valueBytes) }
    }
  }

  /// The pieces of a file are looked up in file order, so each lookup reads another block of the index.
  fileprivate static let indexBlockBytes: UInt64 = 1 << 10

  /// For each changed key, its encoded `Put`, or an empty value for a deletion. `nil` if there are no changes.
  fileprivate var index: SortedEntries?
  /// `nil` for a file whose values later layers have all replaced.
  fileprivate var files: [(spill: SpillFile, bytes: UInt64)?] = []
  /// Where the files are, and what later layers may still take there. `nil` before the first change.
  fileprivate(set) var place: SpoolSpace.Place?

  /// Returns this layer without the changes to the given paths of a directory keyspace.
  func without(_ paths: Set<[UInt8]>) throws -> ChangeLayer {
    guard let index, !paths.isEmpty else { return self }
    var layer = self
    layer.index = try SortedEntries(
      merging: [index.asRun], in: place?.directory, blockBytes: Self.indexBlockBytes
    ) {
      paths.hasPath(of: Array($0))
    }
    return layer
  }

  /// Frees the disk space of the files that no change names. Each patch of a chain may rewrite a whole model.
  mutating func releaseFiles(except used: Set<Int>) {
    for number in files.indices where !used.contains(number) {
      let freed = files[number].take()?.bytes ?? 0
      place?.room += freed
    }
  }

  /// At most `limit` changes with `lower <= key < upper`, in key order.
  func changes(from lower: [UInt8], to upper: [UInt8]?, limit: Int) throws -> [Change] {
    try index?.entries(from: lower, to: upper, limit: limit).map { Change(key: $0.key, put: Put($0.value)) }
      ?? []
  }

  func change(of key: [UInt8]) throws -> Change? { try changes(from: key, to: key + [0], limit: 1).first }

  /// Visits all changes in key order.
  func forEachChange(_ visit: (Change) throws -> Void) throws {
    var start: [UInt8]? = []
    while let lower = start {
      let page = try changes(from: lower, to: nil, limit: SyncLimits.recordsPerRead)
      try page.forEach(visit)
      start = page.last.map { $0.key + [0] }
    }
  }

  /// - Returns: `nil` unless the layer itself holds the value.
  func value(of change: Change) throws -> [UInt8]? {
    guard let put = change.put else { return nil }
    if case .inline(let value) = put.location { return value }
    guard case .spilled(let place) = put.location else { return nil }
    var value: [UInt8]?
    try read([(place, put.valueBytes)]) { value = $1.withUnsafeBytes { Array($0) } }
    return value
  }

  /// Reads values that are adjacent in one file with one call, and checks them.
  func read(_ values: [(place: Spilled, bytes: Int)], _ visit: (Int, RawSpan) throws -> Void) throws {
    guard let first = values.first?.place else { return }
    guard let spill = files[first.file]?.spill else {
      preconditionFailure("a file with values in use was released")
    }
    let buffer = UnsafeMutableRawBufferPointer.allocate(
      byteCount: values.reduce(0) { $0 + $1.bytes }, alignment: 64)
    defer { buffer.deallocate() }
    guard try spill.file.read(into: buffer, at: first.offset, path: spill.path) == buffer.count else {
      throw FileError(.changed, path: spill.path, "a file of new values was cut short")
    }
    for (index, (place, bytes)) in values.enumerated() {
      let value = UnsafeRawBufferPointer(rebasing: buffer[Int(place.offset - first.offset)...].prefix(bytes))
      guard CRC32C(value.bytes) == place.checksum else {
        throw FileError(.changed, path: spill.path, "a file of new values is damaged")
      }
      try visit(index, value.bytes)
    }
  }
}

/// Collects changes in any order, and merges them over a layer. A later change of a key wins. Calls block.
struct ChangeLayerWriter {
  /// The most bytes of keys and locations that wait to be sorted.
  private static let sortBytes = 4 << 20
  /// Values up to this size are stored with their keys, which saves a read for each.
  private static let inlineBytes = 256
  /// During a merge an entry of the index is in a sorted run, in a wider run and in the result.
  private static let indexCopies = 3

  private let below: ChangeLayer
  private var sorter: RunSorter
  private var sequence: UInt64 = 0
  private var values: SpillWriter?
  /// All layers in one place together get the space that it had at first.
  private var place: SpoolSpace.Place

  /// - Parameter putBytes: the keys and values that the changes are expected to write.
  init(over below: ChangeLayer, in space: SpoolSpace = .temporary, putBytes: Int = 0) {
    self.below = below
    // The index and the deletions take a part of that again.
    let bytes = min(putBytes, 1 << 60) / 8 * 9 + (1 << 20)
    let fresh = space.place(for: bytes, result: putBytes)
    place = below.place.flatMap { $0.room >= bytes || $0.directory == fresh.directory ? $0 : nil } ?? fresh
    var bounds = SortBounds()
    bounds.heldBytes = Self.sortBytes
    sorter = RunSorter(bounds, sharedBy: 1)
    sorter.directory = place.directory
  }

  /// Where its files are; `nil` for `TMPDIR`.
  var directory: String? { place.directory }

  mutating func delete(_ key: [UInt8]) throws { try add(key, []) }

  mutating func put(_ record: DigestRecord, value: [UInt8], isHashedPiece: Bool = false) throws {
    try put(
      record,
      at: value.count <= Self.inlineBytes ? .inline(value) : spill(value, isHashedPiece: isHashedPiece))
  }

  mutating func put(placed record: DigestRecord) throws { try put(record, at: .placed) }

  /// Puts the value that `source` has in the content below this writer's changes. Does not read it.
  mutating func put(_ record: DigestRecord, copying source: [UInt8]) throws {
    guard let change = try below.change(of: source) else { return try put(record, at: .base(source)) }
    guard let original = change.put, original.valueBytes == record.valueBytes else {
      throw FileError(.malformed, "\(printable(source)) does not have the value that is to be copied")
    }
    try put(record, at: original.location)
  }

  mutating func finish() throws -> ChangeLayer {
    try sorter.spill()
    try values?.flush()
    guard !sorter.runs.isEmpty else { return below }
    let runs = (below.index.map { [$0.asRun] } ?? []) + sorter.runs
    let index = try SortedEntries(merging: runs, in: place.directory, blockBytes: ChangeLayer.indexBlockBytes)
    { _ in false }
    return ChangeLayer(
      index: index, files: below.files + (values.map { [($0.spill, $0.offset)] } ?? []), place: place)
  }

  private mutating func put(_ record: DigestRecord, at location: ChangeLayer.Location) throws {
    let put = ChangeLayer.Put(digest: record.digest, valueBytes: record.valueBytes, location: location)
    try add(record.key, put.encoded)
  }

  private mutating func add(_ key: [UInt8], _ value: [UInt8]) throws {
    try reserve(Self.indexCopies * (RunEntry.headBytes + key.count + value.count))
    sequence += 1
    try sorter.add(key, value, sequence: sequence)
  }

  private mutating func spill(_ value: [UInt8], isHashedPiece: Bool) throws -> ChangeLayer.Location {
    try reserve(value.count)
    var writer = try values.take() ?? SpillWriter(SpillFile(in: place.directory))
    defer { values = writer }
    let offset = writer.offset
    try writer.append { $0 += value }
    return .spilled(
      ChangeLayer.Spilled(
        file: below.files.count, offset: offset, checksum: CRC32C(value), isHashedPiece: isHashedPiece))
  }

  private mutating func reserve(_ bytes: Int) throws {
    guard bytes <= place.room else { throw NoSpoolSpace() }
    place.room -= UInt64(bytes)
  }
}

/// Encoding: `entry digest | value length u32 | 0 | value`, or `… | 1 | file u32 | offset u64 | CRC32C u32 | is hashed u8`,
/// or `… | 2 | key`, or `… | 3` for a placed piece.
extension ChangeLayer.Put {
  fileprivate var encoded: [UInt8] {
    var bytes = digest.bytes
    bytes.append(littleEndian: UInt32(valueBytes))
    switch location {
    case .inline(let value): bytes += [0] + value
    case .spilled(let place):
      bytes.append(1)
      bytes.append(littleEndian: UInt32(place.file))
      bytes.append(littleEndian: place.offset)
      bytes.append(littleEndian: place.checksum.rawValue)
      bytes.append(place.isHashedPiece ? 1 : 0)
    case .base(let key): bytes += [2] + key
    case .placed: bytes.append(3)
    }
    return bytes
  }

  /// - Returns: `nil` for the empty value of a deletion.
  fileprivate init?(_ bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let digest = reader.digest(), let length = reader.u32(), let tag = reader.u8() else { return nil }
    let location: ChangeLayer.Location
    if tag == 1, let file = reader.u32(), let offset = reader.u64(), let checksum = reader.u32() {
      location = .spilled(
        ChangeLayer.Spilled(
          file: Int(file), offset: offset, checksum: CRC32C(rawValue: checksum),
          isHashedPiece: reader.u8() == 1))
    } else {
      let rest = Array(bytes.suffix(reader.remaining))
      location = tag == 0 ? .inline(rest) : tag == 2 ? .base(rest) : .placed
    }
    self.init(digest: digest, valueBytes: Int(length), location: location)
  }
}
