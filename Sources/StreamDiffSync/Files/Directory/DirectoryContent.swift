import StreamDiffCore

/// A path of a directory tree with its record, and for a file the offsets of its pieces. Holds no file bytes.
struct DirectoryEntry: Sendable {
  /// A directory's path ends in "/".
  let path: [UInt8]
  var mode: UInt16
  var content: Content
  /// Only in an archive.
  var attributes: FileAttributes?
  /// The version that a scan found; `nil` for an entry that a pull wrote.
  var stamp: FileStamp?
  /// Whether a later scan that finds the same stamp may assume the same content.
  var isCacheable = false
  /// Set if the entry has an ACL, which only an archive keeps: the bits of its mode on disk that `mode` omits, because
  /// they would grant more without the ACL.
  var accessListBits: UInt16?

  enum Content: Sendable {
    case file(FileContent)
    case directory
    case link(target: [UInt8])
  }

  enum Kind: UInt8, Sendable {
    case file = 1
    case directory
    case link
  }

  var kind: Kind {
    switch content {
    case .file: .file
    case .directory: .directory
    case .link: .link
    }
  }

  var record: DirectoryRecord {
    switch content {
    case .file(let file): DirectoryRecord(mode: mode, content: file.listing, attributes: attributes)
    case .directory: DirectoryRecord(mode: mode, content: .directory, attributes: attributes)
    case .link(let target):
      DirectoryRecord(mode: mode, content: .link(target: target), attributes: attributes)
    }
  }

  var file: FileContent? {
    if case .file(let file) = content { file } else { nil }
  }

  /// The number of digest records that `forEachRecord` visits, or slightly more.
  var recordCount: Int { 1 + (file.map { $0.pages.count + $0.order.count } ?? 0) }

  /// Visits the entry's digest records in key order: its record, its pages, its pieces.
  func forEachRecord(using hash: inout SHA256, _ body: (DigestRecord) -> Void) {
    forEachRecord(from: [], using: &hash) { record in
      body(record)
      return true
    }
  }

  /// Visits the digest records from the key `lower` on, until `body` returns false. It hashes no others.
  func forEachRecord(from lower: [UInt8], using hash: inout SHA256, while body: (DigestRecord) -> Bool) {
    let recordKey = DirectoryKey.record(path)
    let isWhole = !KeyOrder.precedes(recordKey, lower)
    if isWhole, !body(DigestRecord(key: recordKey, value: record.encode(), using: &hash)) { return }
    guard let file else { return }
    if !file.pages.isEmpty, KeyOrder.precedes(lower, recordKey + [DirectoryKey.pieceTag]) {
      for page in file.pagesInKeyOrder {
        let key = DirectoryKey.page(path, page.digest)
        if KeyOrder.precedes(key, lower) { continue }
        guard body(DigestRecord(key: key, value: file.bytes(of: page), using: &hash)) else { return }
      }
    }
    let first = file.order.partitioningIndex {
      isWhole || !KeyOrder.precedes(DirectoryKey.piece(path, file.pieces[Int($0)].digest), lower)
    }
    for index in file.order[first...] {
      guard body(DigestRecord(file.pieces[Int(index)].item, of: path, using: &hash)) else { return }
    }
  }
}

extension DirectoryEntry {
  init(_ path: [UInt8], _ record: DirectoryRecord, content: Content) {
    self.init(path: path, mode: record.mode, content: content, attributes: record.attributes)
  }

  mutating func omit(accessListBits bits: UInt16?) {
    accessListBits = bits
    mode &= ~(bits ?? 0)
  }

  /// Whether `record` is that of a further name of this entry's inode.
  func isFirstName(of record: DirectoryRecord) -> Bool {
    var own = self.record
    own.attributes?.firstName = record.attributes?.firstName
    return own == record
  }

  init(_ found: FoundEntry, content: Content) {
    self.init(
      path: found.path, mode: found.mode, content: content, attributes: found.attributes, stamp: found.stamp)
  }
}

extension DigestRecord {
  init(key: [UInt8], value: [UInt8], using hash: inout SHA256) {
    let digest = EntryDigest.of(key: key, value: value, using: &hash)
    self.init(key: key, digest: digest, valueBytes: value.count)
  }

  /// Makes the digest record of a piece of the file at `path`, without the piece's bytes.
  init(_ piece: DirectoryRecord.Item, of path: [UInt8], using hash: inout SHA256) {
    let key = DirectoryKey.piece(path, piece.digest)
    let digest = EntryDigest.of(
      key: key.span.bytes, valueDigest: piece.digest, valueBytes: piece.length, using: &hash)
    self.init(key: key, digest: digest, valueBytes: piece.length)
  }
}

/// The pieces of a file in order, and the pages of a long list of pieces.
struct FileContent: Sendable {
  struct Piece: Equatable, Sendable {
    /// SHA-256 of the bytes.
    let digest: Digest
    let offset: UInt64
    let length: Int
    /// CRC32C of the bytes; `nil` for a piece that is known from a record alone.
    var checksum: CRC32C?

    var item: DirectoryRecord.Item { DirectoryRecord.Item(digest: digest, length: length) }
  }

  struct PieceListPage: Sendable {
    let digest: Digest
    /// Indices of the pieces that the page lists.
    let pieces: Range<Int>
  }

  /// In the order of the file.
  let pieces: [Piece]
  /// Indices of `pieces` in the order of their keys, each digest once.
  let order: [UInt32]
  /// In the order of the file; empty where the record holds the list.
  let pages: [PieceListPage]

  var size: UInt64 { pieces.last.map { $0.offset + UInt64($0.length) } ?? 0 }

  init(pieces: [Piece]) {
    self.pieces = pieces
    order = Self.keyOrder(of: pieces)
    pages =
      pieces.count <= PieceList.inlineItems
      ? []
      : PieceList.pages(of: pieces.map(\.item)).map { range in
        PieceListPage(digest: SHA256.digest(PieceList.encode(pieces[range].map(\.item)[...])), pieces: range)
      }
  }

  /// Makes the content of a file that consists of these pieces.
  init(_ items: [DirectoryRecord.Item]) {
    var offset: UInt64 = 0
    self.init(
      pieces: items.map { item in
        defer { offset += UInt64(item.length) }
        return Piece(digest: item.digest, offset: offset, length: item.length)
      })
  }

  private static func keyOrder(of pieces: [Piece]) -> [UInt32] {
    guard pieces.count > 1 else { return pieces.isEmpty ? [] : [0] }
    let sorted = pieces.indices.sorted { pieces[$0].digest < pieces[$1].digest }
    var order: [UInt32] = []
    order.reserveCapacity(sorted.count)
    for index in sorted
    where order.isEmpty || pieces[Int(order[order.count - 1])].digest != pieces[index].digest {
      order.append(UInt32(index))
    }
    return order
  }

  /// The file's part of its record.
  var listing: DirectoryRecord.Content {
    if pages.isEmpty { return .file(depth: 0, size: size, items: pieces.map(\.item)) }
    let items = pages.map {
      DirectoryRecord.Item(digest: $0.digest, length: $0.pieces.count * DirectoryRecord.itemBytes)
    }
    return .file(depth: 1, size: size, items: items)
  }

  /// The pages in the order of their keys, each digest once.
  var pagesInKeyOrder: [PieceListPage] {
    let sorted = pages.sorted { $0.digest < $1.digest }
    return sorted.enumerated().filter { $0 == 0 || sorted[$0 - 1].digest != $1.digest }.map(\.element)
  }

  /// The value under the page's key.
  func bytes(of page: PieceListPage) -> [UInt8] { PieceList.encode(pieces[page.pieces].map(\.item)[...]) }

  func piece(_ digest: Digest) -> Piece? {
    let index = order.partitioningIndex { pieces[Int($0)].digest >= digest }
    guard index < order.count else { return nil }
    let piece = pieces[Int(order[index])]
    return piece.digest == digest ? piece : nil
  }

  func page(_ digest: Digest) -> PieceListPage? { pages.first { $0.digest == digest } }

  /// Whether the file has this page or piece.
  func lists(_ tail: DirectoryKey.Tail) -> Bool {
    switch tail {
    case .record: false
    case .page(let digest): page(digest) != nil
    case .piece(let digest): piece(digest) != nil
    }
  }
}

/// A directory tree as the content of a keyspace: its entries, digest records and Merkle tree. Holds no file bytes.
struct DirectoryContent: SyncContent {
  /// A path with digest records that its entry does not list: pieces in partial files, which need not be sent again, and
  /// pieces and pages that no record lists.
  private struct Extra {
    let path: [UInt8]
    /// All records of the path in key order, each key once.
    private(set) var records: [DigestRecord]

    init(path: [UInt8], records: consuming [DigestRecord]) {
      self.path = path
      self.records = records
      self.records.sort { KeyOrder.precedes($0.key, $1.key) }
      var previous: [UInt8]?
      self.records = self.records.filter { exchange(&previous, with: $0.key) != $0.key }
    }
  }

  /// In key order, each path once.
  private(set) var entries: [DirectoryEntry]
  /// In key order, each path once.
  private var extras: [Extra] = []
  private(set) var tree = MerkleTree()
  var index: LogIndex { .zero }
  /// Whether `tree` covers more than `entries`.
  var hasExtras: Bool { !extras.isEmpty }

  /// - Parameters:
  ///   - entries: in key order.
  ///   - orphans: records that the peer has and the disk does not; they count in the tree.
  init(_ entries: [DirectoryEntry], partialFiles: [PartialFile] = [], orphans: [DigestRecord] = []) {
    self.entries = entries
    var hash = SHA256()
    var unlisted = Dictionary(grouping: orphans) { Array(DirectoryKey.path(of: $0.key)) }
    for file in partialFiles {
      file.forEachRecord(using: &hash) { unlisted[file.path, default: []].append($0) }
    }
    for path in unlisted.keys.sorted(by: { KeyOrder.precedes($0, $1) }) {
      var records = unlisted.removeValue(forKey: path) ?? []
      entry(path)?.forEachRecord(using: &hash) { records.append($0) }
      extras.append(Extra(path: path, records: records))
    }
    var builder = MerkleTreeBuilder()
    forEachPath(from: []) { entry, extra in
      Self.forEachRecord(of: entry, extra, from: [], using: &hash) { record in
        builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
        return true
      }
      return true
    }
    tree = builder.finish()
  }

  /// - Parameter stale: the tree of earlier entries, in which every key that differs now is touched.
  init(_ entries: [DirectoryEntry], refreshing stale: MerkleTree) {
    self.entries = entries
    var reader = self
    tree = stale
    if (try? tree.refresh(reading: &reader)) == nil { self = DirectoryContent(entries) }
  }

  /// The content with the modes that are on disk. A pull compares these, so that no ACL's mask exceeds the keyspace's mode.
  var withAccessListBits: DirectoryContent {
    guard entries.contains(where: { $0.accessListBits ?? 0 != 0 }) else { return self }
    var entries = entries
    for index in entries.indices { entries[index].mode |= entries[index].accessListBits ?? 0 }
    return DirectoryContent(entries)
  }

  /// The size of all files together.
  var fileBytes: UInt64 { entries.reduce(0) { $0 + ($1.file?.size ?? 0) } }

  /// The number of files and links, which is what a user counts.
  var files: Int { entries.count { !DirectoryKey.isDirectory($0.path) } }

  func entry(_ path: some Collection<UInt8>) -> DirectoryEntry? {
    let path = Array(path)
    let index = entries.partitioningIndex { !KeyOrder.precedes($0.path, path) }
    guard index < entries.count, entries[index].path == path else { return nil }
    return entries[index]
  }

  /// Finds the mode bits that only the peer's record of an entry has, if they are setuid and setgid bits or the entry's
  /// `accessListBits`.
  ///
  /// - Parameter operation: replaces the peer's record by the one here.
  /// - Returns: the bits that are set there; nil where the records differ in anything else.
  func setIDBits(_ operation: PlannedOperation) -> UInt16? {
    guard operation.change != .delete, case .digest(let digest) = operation.expectation,
      DirectoryKey.isRecord(operation.key), let entry = entry(operation.key.dropLast()),
      entry.attributes == nil
    else { return nil }
    var hash = SHA256()
    let setIDBits: [UInt16] = entry.file == nil ? [] : [0o2000, 0o4000, 0o6000]
    return (setIDBits + (entry.accessListBits.map { [$0] } ?? [])).first { bits in
      var record = entry.record
      record.mode |= bits
      return EntryDigest.of(key: operation.key, value: record.encode(), using: &hash) == digest
    }
  }

  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    var room = limit
    var hash = SHA256()
    forEachPath(from: Array(DirectoryKey.path(of: lower))) { entry, extra in
      if let upper, let path = entry?.path ?? extra?.path,
        !KeyOrder.precedes(DirectoryKey.record(path), upper)
      {
        return false
      }
      Self.forEachRecord(of: entry, extra, from: lower, using: &hash) { record in
        guard room > 0 else { return false }
        if let upper, !KeyOrder.precedes(record.key, upper) { return false }
        records.append(record)
        room -= 1
        return true
      }
      return room > 0
    }
  }

  /// Visits paths in order until `body` returns false.
  private func forEachPath(from first: [UInt8], _ body: (DirectoryEntry?, Extra?) -> Bool) {
    var entry = entries.partitioningIndex { !KeyOrder.precedes($0.path, first) }
    var extra = extras.partitioningIndex { !KeyOrder.precedes($0.path, first) }
    while entry < entries.count || extra < extras.count {
      var (isEntry, isExtra) = (entry < entries.count, extra < extras.count)
      if isEntry, isExtra {
        isEntry = !KeyOrder.precedes(extras[extra].path, entries[entry].path)
        isExtra = !KeyOrder.precedes(entries[entry].path, extras[extra].path)
      }
      guard body(isEntry ? entries[entry] : nil, isExtra ? extras[extra] : nil) else { return }
      entry += isEntry ? 1 : 0
      extra += isExtra ? 1 : 0
    }
  }

  /// Visits the digest records of a path from the key `lower` on, until `body` returns false.
  private static func forEachRecord(
    of entry: DirectoryEntry?, _ extra: Extra?, from lower: [UInt8], using hash: inout SHA256,
    while body: (DigestRecord) -> Bool
  ) {
    guard let records = extra?.records else {
      entry?.forEachRecord(from: lower, using: &hash, while: body)
      return
    }
    let first = records.partitioningIndex { !KeyOrder.precedes($0.key, lower) }
    for record in records[first...] {
      guard body(record) else { return }
    }
  }
}

extension DirectoryContent: DigestReader {
  func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws {
    var next: [UInt8]? = lower
    while let start = next {
      var page: [DigestRecord] = []
      try readRecords(from: start, to: upper, limit: SyncLimits.recordsPerRead, into: &page)
      for record in page {
        let key = record.key
        body(key.span, record.digest, record.valueBytes)
      }
      next = page.count < SyncLimits.recordsPerRead ? nil : page.last.map { $0.key + [0] }
    }
  }

  func disagreement(from lower: [UInt8]) -> any Error {
    FileError(.malformed, "the cached tree does not match its entries")
  }
}

/// The content that a directory will have once every operation so far is carried out: a scan, and the changes since.
struct PendingContent {
  private(set) var content: DirectoryContent
  private var changes: [[UInt8]: DirectoryEntry?] = [:]

  init(_ content: DirectoryContent) { self.content = content }

  subscript(_ path: [UInt8]) -> DirectoryEntry? {
    get { changes[path] ?? content.entry(path) }
    set { changes.updateValue(newValue, forKey: path) }
  }

  /// Merges the changes into the content and its tree.
  ///
  /// - Throws: `.refused` when a path would be a directory and something else at once.
  mutating func settle() throws(FileError) {
    guard !changes.isEmpty else { return }
    for (path, entry) in changes where entry != nil && !DirectoryKey.isDirectory(path) {
      guard self[path + [UInt8(ascii: "/")]] == nil else { throw Self.conflict(path) }
    }
    for (path, entry) in changes where entry != nil && DirectoryKey.isDirectory(path) && !path.isEmpty {
      guard self[Array(path.dropLast())] == nil else { throw Self.conflict(path) }
    }
    let added = changes.values.compactMap { $0 }.sorted { KeyOrder.precedes($0.path, $1.path) }
    var merged: [DirectoryEntry] = []
    merged.reserveCapacity(content.entries.count + added.count)
    var next = added.startIndex
    for entry in content.entries where changes[entry.path] == nil {
      while next < added.endIndex, KeyOrder.precedes(added[next].path, entry.path) {
        merged.append(added[next])
        next += 1
      }
      merged.append(entry)
    }
    merged += added[next...]
    content = DirectoryContent(merged)
    changes.removeAll()
  }

  private static func conflict(_ path: [UInt8]) -> FileError {
    FileError(.refused, path: printable(path), "refused: a directory and something else under one name")
  }
}
