import StreamDiffCore
import Synchronization

/// Reads the entries of one keyspace of an export by key. It checks the blocks that it reads, but no root. Calls block.
///
/// An export has the pieces of a file in digest order, and its readers want them in file order, which visits each block many
/// times. The unpacked blocks of a large file therefore wait in `TMPDIR`, within a quarter of its free space.
package final class ExportEntries: Sendable {
  /// The blocks of one large file that have been unpacked.
  private struct UnpackedFile {
    struct Piece {
      let digest: Digest
      let range: Range<Int>
      let checksum: CRC32C
    }

    let path: ArraySlice<UInt8>
    /// `nil` if `TMPDIR` takes no more.
    var room: Int?
    let spill: SpillFile?
    var end: Int = 0
    /// The pieces of each block in digest order.
    var blocks: [Int: [Piece]] = [:]
  }

  private static let cachedBlocks: Int = 32
  /// A file with more blocks is large. Two smaller ones fit the cache.
  private static let largeFileBlocks: Int = 14
  /// One read may have the end of a file and the beginning of the next.
  private static let keptFiles: Int = 2

  let blocks: [ExportReader.Block]
  private let reader: ExportReader
  private let usesLists: Bool
  /// In each of these, the last is the latest.
  private let cache: Mutex<[(number: Int, entries: ExportReader.Entries)]> = Mutex([])
  private let files: Mutex<[UnpackedFile]> = Mutex([])
  private let lists: Mutex<[(path: ArraySlice<UInt8>, pieces: [DirectoryRecord.Item])]> = Mutex([])
  private let isDirectory: Bool

  /// - Parameter usesLists: takes the records of a block that has only pieces of one file from that file's list, without
  ///   unpacking the block. The caller must compare them with the root, because the list may differ from the stored pieces.
  ///   Such pieces are checked against their digests when they are read.
  init(_ reader: ExportReader, _ keyspace: SnapshotManifest.Keyspace, usesLists: Bool = false) {
    self.reader = reader
    self.usesLists = usesLists
    blocks = reader.blocks[keyspace.name] ?? []
    isDirectory = keyspace.kind == .directory
  }

  /// The block that has the key if any has it; 0 for a key before the first block.
  func number(ofBlockWith key: [UInt8]) -> Int {
    max(0, blocks.partitioningIndex { KeyOrder.precedes(key, $0.firstKey) } - 1)
  }

  // MARK: Records

  /// Visits records in key order.
  /// - Parameter known: the records of the first blocks, where the caller has them.
  package func scan(
    from lower: [UInt8], to upper: [UInt8]?, known: [[DigestRecord]?] = [],
    while visit: (DigestRecord) -> Bool
  ) throws {
    var hash = SHA256()
    func isInRange(_ key: [UInt8]) -> Bool { upper.map { KeyOrder.precedes(key, $0) } ?? true }
    for number in number(ofBlockWith: lower)..<blocks.count {
      guard isInRange(blocks[number].firstKey) else { return }
      let given: [DigestRecord]? = number < known.count ? known[number] : nil
      if let records = try given ?? listedRecords(ofBlock: number) {
        for record in records[records.partitioningIndex(where: { !KeyOrder.precedes($0.key, lower) })...] {
          guard isInRange(record.key), visit(record) else { return }
        }
        continue
      }
      let entries = try entries(ofBlock: number)
      let plain = entries.plain
      for range in entries.ranges[entries.position(of: lower)...] {
        let key = Array(plain[range.key])
        guard isInRange(key) else { return }
        let digest = EntryDigest.of(
          key: key.span.bytes, value: plain.span.extracting(range.value).bytes, using: &hash)
        guard visit(DigestRecord(key: key, digest: digest, valueBytes: range.value.count)) else { return }
      }
    }
  }

  func hashedRecords(ofBlock number: Int) throws -> [DigestRecord] {
    let entries = try entries(ofBlock: number)
    return zip(entries.ranges, entries.digests()).map { range, digest in
      DigestRecord(key: Array(entries.plain[range.key]), digest: digest, valueBytes: range.value.count)
    }
  }

  /// - Returns: `nil` unless `usesLists` applies to the block.
  func listedRecords(ofBlock number: Int) throws -> [DigestRecord]? {
    guard usesLists, let (path, first, end) = pieceRange(ofBlock: number) else { return nil }
    let pieces = listedPieces(of: path)
    let own = pieces[pieces.partitioningIndex { !($0.digest < first) }...].prefix { $0.digest < end }
    let owner = Array(path)
    var hash = SHA256()
    return own.map { piece in
      let key = DirectoryKey.piece(owner, piece.digest)
      let digest = EntryDigest.of(
        key: key.span.bytes, valueDigest: piece.digest, valueBytes: piece.length, using: &hash)
      return DigestRecord(key: key, digest: digest, valueBytes: piece.length)
    }
  }

  /// The different pieces that a file lists, in digest order. A list that cannot be read has none.
  private func listedPieces(of path: ArraySlice<UInt8>) -> [DirectoryRecord.Item] {
    if let known = lists.withLock({ $0.last { $0.path == path } }) { return known.pieces }
    var cursor = PieceCursor(Array(path), read: readValues)
    var pieces: [DirectoryRecord.Item] = []
    while let piece = cursor.next(read: readValues) { pieces.append(piece) }
    pieces.sort { $0.digest < $1.digest }
    let distinct = pieces.indices.filter { $0 == 0 || pieces[$0 - 1].digest != pieces[$0].digest }.map {
      pieces[$0]
    }
    lists.withLock { $0 = $0.suffix(Self.keptFiles - 1) + [(path, distinct)] }
    return distinct
  }

  /// - Returns: `nil` unless this block and the next begin with pieces of one file. The block then has no other entries.
  private func pieceRange(ofBlock number: Int) -> (path: ArraySlice<UInt8>, first: Digest, end: Digest)? {
    guard isDirectory, number + 1 < blocks.count, let first = Self.piece(blocks[number].firstKey),
      let next = Self.piece(blocks[number + 1].firstKey), first.path == next.path
    else { return nil }
    return (first.path, first.digest, next.digest)
  }

  private static func piece(_ key: [UInt8]) -> (path: ArraySlice<UInt8>, digest: Digest)? {
    let path = DirectoryKey.path(of: key)
    guard key.count == path.count + 2 + Digest.byteCount, key[path.count + 1] == DirectoryKey.pieceTag else {
      return nil
    }
    return (path, Digest(copying: key.span.extracting(last: Digest.byteCount).bytes))
  }

  // MARK: Values

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var values = [[UInt8]?](repeating: nil, count: keys.count)
    // In key order, each block is unpacked once even without space in TMPDIR.
    for index in keys.indices.sorted(by: { KeyOrder.precedes(keys[$0], keys[$1]) }) {
      values[index] = try value(of: keys[index])
    }
    for (index, value) in values.enumerated() {
      guard let value else {
        throw SyncLocalError(.sourceChanged, "\(reader.path) lacks \(printable(keys[index]))")
      }
      try visit(index, value.span.bytes)
    }
  }

  package func value(of key: [UInt8]) throws -> [UInt8]? {
    guard !blocks.isEmpty else { return nil }
    let number = number(ofBlockWith: key)
    let piece = pieceRange(ofBlock: number) == nil ? nil : Self.piece(key)
    if let piece, let value = keptValue(of: piece.digest, at: piece.path, inBlock: number) { return value }
    let entries = try entries(ofBlock: number)
    guard let range = entries.ranges[entries.position(of: key)...].first, entries.plain[range.key] == key[...]
    else {
      return nil
    }
    if let piece, isLarge(piece.path) { keep(entries, ofBlock: number, of: piece.path) }
    return Array(entries.plain[range.value])
  }

  private func entries(ofBlock number: Int) throws -> ExportReader.Entries {
    if let cached = cache.withLock({ $0.last { $0.number == number } }) { return cached.entries }
    let entries = try reader.entries(of: blocks[number])
    if usesLists, pieceRange(ofBlock: number) != nil {
      let found = SHA256.digests(of: entries.plain.span.bytes, in: entries.ranges.map(\.value))
      guard found == entries.pieceDigests() else {
        throw ExportDamage(
          path: reader.path, offset: blocks[number].range.lowerBound,
          detail: "a piece does not match its digest")
      }
    }
    cache.withLock { cache in
      cache.append((number, entries))
      if cache.count > Self.cachedBlocks { cache.removeFirst() }
    }
    return entries
  }

  // MARK: Large files

  private func isLarge(_ path: ArraySlice<UInt8>) -> Bool {
    number(ofBlockWith: Array(path) + [1]) - number(ofBlockWith: Array(path) + [0]) > Self.largeFileBlocks
  }

  /// Without space, later reads unpack the block again.
  private func keep(_ entries: ExportReader.Entries, ofBlock number: Int, of path: ArraySlice<UInt8>) {
    files.withLock { files in
      if !files.contains(where: { $0.path == path }) {
        files = files.suffix(Self.keptFiles - 1)
        let spill: SpillFile? = try? SpillFile()
        files.append(
          UnpackedFile(path: path, room: spill.map { Int(clamping: $0.freeBytes / 4) }, spill: spill))
      }
      let plain = entries.plain
      guard let index = files.firstIndex(where: { $0.path == path }), let spill = files[index].spill,
        let room = files[index].room, files[index].end + plain.count <= room
      else { return }
      let start = files[index].end
      do { try plain.withUnsafeBytes { try spill.write($0, at: UInt64(start)) } } catch {
        files[index].room = nil
        return
      }
      files[index].end += plain.count
      files[index].blocks[number] = zip(entries.ranges, entries.pieceDigests()).compactMap { range, digest in
        guard let digest else { return nil }
        return UnpackedFile.Piece(
          digest: digest, range: start + range.value.lowerBound..<start + range.value.upperBound,
          checksum: CRC32C(plain.span.extracting(range.value).bytes))
      }
    }
  }

  /// - Returns: `nil` unless the temporary file has the piece as it was written.
  private func keptValue(of digest: Digest, at path: ArraySlice<UInt8>, inBlock number: Int) -> [UInt8]? {
    let found: (spill: SpillFile, piece: UnpackedFile.Piece)? = files.withLock { files in
      guard let file = files.last(where: { $0.path == path }), let spill = file.spill,
        let pieces = file.blocks[number],
        let piece = pieces[pieces.partitioningIndex(where: { !($0.digest < digest) })...].first,
        piece.digest == digest
      else { return nil }
      return (spill, piece)
    }
    guard let found, let value = try? found.spill.bytes(in: found.piece.range) else { return nil }
    return CRC32C(value) == found.piece.checksum ? value : nil
  }
}

extension ExportReader.Entries {
  /// The position of the first entry whose key is not before `key`.
  fileprivate func position(of key: [UInt8]) -> Int {
    ranges.partitioningIndex { !plain[$0.key].lexicographicallyPrecedes(key) }
  }

  /// The digests that the keys state, with `nil` for a key that is too short for that of a piece.
  fileprivate func pieceDigests() -> [Digest?] {
    ranges.map { Digest(bytes: Array(plain[$0.key].suffix(Digest.byteCount))) }
  }
}
