import StreamDiffCore

/// A path of a directory tree with its record, and for a file the offsets of its pieces. Holds no file bytes.
///
/// A pull keeps each changed entry in several tables. Their copies share one allocation until one of them is changed.
package struct DirectoryEntry: Sendable {
  /// Only an entry that has the sole reference changes it.
  private final class Storage: @unchecked Sendable {
    @exclusivity(unchecked) var fields: Fields

    init(_ fields: Fields) { self.fields = fields }
  }

  private struct Fields {
    let path: [UInt8]
    var content: Content
    var attributes: FileAttributes?
    var stamp: FileStamp?
    var isCacheable: Bool = false
    var mode: UInt16
    var accessListBits: UInt16?
    var showsMappedWrites: Bool = false
    var wasOpenForWriting: Bool = false
    var isPrivateKey: Bool = false
  }

  private var storage: Storage

  init(
    path: [UInt8], mode: UInt16, content: Content, attributes: FileAttributes? = nil, stamp: FileStamp? = nil
  ) {
    storage = Storage(Fields(path: path, content: content, attributes: attributes, stamp: stamp, mode: mode))
  }

  /// A directory's path ends in "/".
  package var path: [UInt8] { storage.fields.path }

  package var mode: UInt16 {
    get { storage.fields.mode }
    set { ownStorage().fields.mode = newValue }
  }

  package var content: Content {
    get { storage.fields.content }
    set { ownStorage().fields.content = newValue }
  }

  /// Only in an archive.
  var attributes: FileAttributes? {
    get { storage.fields.attributes }
    set { ownStorage().fields.attributes = newValue }
  }

  /// The version that a scan found; `nil` for an entry that a pull wrote.
  package var stamp: FileStamp? {
    get { storage.fields.stamp }
    set { ownStorage().fields.stamp = newValue }
  }

  /// Whether a later scan that finds the same stamp may assume the same content.
  package var isCacheable: Bool {
    get { storage.fields.isCacheable }
    set { if newValue != isCacheable { ownStorage().fields.isCacheable = newValue } }
  }

  /// Whether the stamp of a cacheable file also shows writes through a memory mapping.
  var showsMappedWrites: Bool {
    get { storage.fields.showsMappedWrites }
    set { ownStorage().fields.showsMappedWrites = newValue }
  }

  /// Whether the scan of a source has read the file while it was open for writing. No cache keeps such an entry.
  package var wasOpenForWriting: Bool {
    get { storage.fields.wasOpenForWriting }
    set { ownStorage().fields.wasOpenForWriting = newValue }
  }

  /// Whether a scan that searches for secrets has found the file to be a key. No cache keeps such an entry.
  package var isPrivateKey: Bool {
    get { storage.fields.isPrivateKey }
    set { ownStorage().fields.isPrivateKey = newValue }
  }

  /// Set if the entry has an ACL, which only an archive keeps: the bits of its mode on disk that `mode` omits, because
  /// they would grant more without the ACL.
  package var accessListBits: UInt16? {
    get { storage.fields.accessListBits }
    set { ownStorage().fields.accessListBits = newValue }
  }

  private mutating func ownStorage() -> Storage {
    if !isKnownUniquelyReferenced(&storage) { storage = Storage(storage.fields) }
    return storage
  }

  package enum Content: Sendable {
    case file(FileContent)
    case directory
    case link(target: [UInt8])
  }

  package enum Kind: UInt8, Sendable {
    case file = 1
    case directory
    case link
  }

  package var kind: Kind {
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

  package var file: FileContent? {
    if case .file(let file) = content { file } else { nil }
  }

  /// The target of a relative link that leaves the tree; `nil` for any other entry.
  package var outwardTarget: [UInt8]? {
    if case .link(let target) = content, LinkTarget.leavesTree(target, from: path) { target } else { nil }
  }

  /// The number of digest records that `forEachRecord` visits, or slightly more.
  var recordCount: Int { 1 + (file.map { $0.pages.count + $0.order.count } ?? 0) }

  /// The pages and pieces of a file, sorted.
  var contentIDs: [ContentID] {
    guard let file else { return [] }
    return file.pagesInKeyOrder.map { ContentID($0.digest, isPage: true) }
      + file.order.map { ContentID(file.pieces[Int($0)].digest, isPage: false) }
  }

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
    guard first < file.order.count else { return }
    // One key serves all pieces, unless `body` keeps it.
    var key = DirectoryKey.piece(path, file.pieces[0].digest)
    let digestStart = key.count - Digest.byteCount
    for index in file.order[first...] {
      let piece = file.pieces[Int(index)].item
      key.withUnsafeMutableBytes {
        $0.storeBytes(of: piece.digest, toByteOffset: digestStart, as: Digest.self)
      }
      guard body(DigestRecord(piece, key: key, using: &hash)) else { return }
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

  /// Compares without building the records. An unchanged file shares its array of pieces, which compares at once.
  func hasSameRecord(as other: DirectoryEntry) -> Bool {
    guard path == other.path, mode == other.mode, attributes == other.attributes else { return false }
    return switch (content, other.content) {
    case (.file(let left), .file(let right)):
      left.pieces == right.pieces || left.pieces.elementsEqual(right.pieces) { $0.item == $1.item }
    case (.link(let left), .link(let right)): left == right
    case (.directory, .directory): true
    default: false
    }
  }

  /// Marks the leaves of all keys of the entry as dirty.
  func touchKeys(in tree: inout MerkleTree) {
    _ = tree.touch(DirectoryKey.record(path))
    for page in file?.pages ?? [] { _ = tree.touch(DirectoryKey.page(path, page.digest)) }
    for piece in file?.pieces ?? [] { _ = tree.touch(DirectoryKey.piece(path, piece.digest)) }
  }

  /// Marks the leaves of the keys that differ between two versions of one path as dirty.
  func touchKeys(differingFrom other: DirectoryEntry, in tree: inout MerkleTree) {
    guard let left = file, let right = other.file else {
      touchKeys(in: &tree)
      return other.touchKeys(in: &tree)
    }
    _ = tree.touch(DirectoryKey.record(path))
    for digest in Set(left.pages.map(\.digest)).symmetricDifference(right.pages.map(\.digest)) {
      _ = tree.touch(DirectoryKey.page(path, digest))
    }
    // Both lists are in key order.
    var rest = right.order[...]
    for index in left.order {
      let piece = left.pieces[Int(index)].item
      var isShared = false
      while let next = rest.first.map({ right.pieces[Int($0)].item }), next.digest <= piece.digest {
        rest.removeFirst()
        isShared = next == piece
        if !isShared { _ = tree.touch(DirectoryKey.piece(path, next.digest)) }
      }
      if !isShared { _ = tree.touch(DirectoryKey.piece(path, piece.digest)) }
    }
    for index in rest { _ = tree.touch(DirectoryKey.piece(path, right.pieces[Int(index)].digest)) }
  }

  /// Whether `record` is that of a further name of this entry's inode.
  func isFirstName(of record: DirectoryRecord) -> Bool {
    var own = self.record
    own.attributes?.firstName = record.attributes?.firstName
    return own == record
  }

  package init(_ found: FoundEntry, content: Content) {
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
    self.init(piece, key: DirectoryKey.piece(path, piece.digest), using: &hash)
  }

  fileprivate init(_ piece: DirectoryRecord.Item, key: [UInt8], using hash: inout SHA256) {
    let digest = EntryDigest.of(
      key: key.span.bytes, valueDigest: piece.digest, valueBytes: piece.length, using: &hash)
    self.init(key: key, digest: digest, valueBytes: piece.length)
  }
}

/// The pieces of a file in order, and the pages of a long list of pieces.
package struct FileContent: Sendable {
  package struct Piece: Equatable, Sendable {
    /// SHA-256 of the bytes.
    package let digest: Digest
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
  package private(set) var pieces: [Piece]
  /// Indices of `pieces` in the order of their keys, each digest once.
  let order: [UInt32]
  /// In the order of the file; empty where the record holds the list.
  let pages: [PieceListPage]
  /// Set if a pull wrote these bytes. See `WrittenFiles`.
  var fingerprint: FileFingerprint?

  package var size: UInt64 { pieces.last.map { $0.offset + UInt64($0.length) } ?? 0 }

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

  /// The content with a checksum for each piece, which `checksum` gets in file order; `nil` as soon as it returns that.
  func withChecksums(_ checksum: (Piece) -> CRC32C?) -> FileContent? {
    var result = self
    for index in pieces.indices {
      guard let found = checksum(pieces[index]) else { return nil }
      result.pieces[index].checksum = found
    }
    return result
  }

  private static func keyOrder(of pieces: [Piece]) -> [UInt32] {
    guard pieces.count > 1 else { return pieces.isEmpty ? [] : [0] }
    let sorted = Digest.order(of: pieces.map(\.digest))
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

  func piece(_ digest: Digest) -> Piece? { index(of: digest).map { pieces[$0] } }

  /// The index in `pieces` of a piece with this digest.
  func index(of digest: Digest) -> Int? {
    let index = order.partitioningIndex { pieces[Int($0)].digest >= digest }
    guard index < order.count, pieces[Int(order[index])].digest == digest else { return nil }
    return Int(order[index])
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

extension [DirectoryEntry] {
  /// Points every further name of an inode to its first one. The entries must be in key order.
  package func markingHardLinks() -> [DirectoryEntry] {
    var entries = self
    var first: [FileStamp: [UInt8]] = [:]
    for index in indices where self[index].attributes != nil && self[index].kind != .directory {
      guard let stamp = self[index].stamp, stamp.links > 1 else { continue }
      entries[index].attributes?.firstName = first[stamp]
      if first[stamp] == nil { first[stamp] = self[index].path }
    }
    return entries
  }
}
