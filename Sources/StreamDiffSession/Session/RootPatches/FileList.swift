import StreamDiffCore

/// The pieces of a file in file order. Together with the head of the record, they determine all entries of the file.
struct FileList: Sendable {
  typealias Item = DirectoryRecord.Item

  /// The depth, size and count that follow the head in a record.
  private static let summaryBytes = 13

  let path: [UInt8]
  /// The bytes of the record before its depth: kind, mode and attributes.
  let head: [UInt8]
  var pieces = PieceArray()

  /// The list's memory, in pieces.
  var weight: Int { pieces.weight + (path.count + head.count) / DirectoryRecord.itemBytes }
  var recordKey: [UInt8] { DirectoryKey.record(path) }

  func key(of piece: Item) -> [UInt8] { DirectoryKey.piece(path, piece.digest) }

  init(path: [UInt8], head: [UInt8]) { (self.path, self.head) = (path, head) }

  /// Reads the list under a record key.
  /// - Returns: `nil` unless there is a file's record with all its pages, and the list is within the content's limits.
  init?(_ key: [UInt8], in content: RootPatchContent) throws {
    path = Array(key.dropLast())
    guard DirectoryKey.isRecord(key), path.count <= DirectoryKey.maximumPathBytes,
      let record = try content.value(of: key),
      case .file(let depth, _, let items)? = try? DirectoryRecord(decoding: record, path: path).content
    else { return nil }
    head = record.dropLast(Self.summaryBytes + items.count * DirectoryRecord.itemBytes)
    guard depth > 0 else {
      pieces = PieceArray(items)
      return
    }
    let count = items.reduce(0) { $0 + $1.length } / DirectoryRecord.itemBytes
    guard count <= content.limits.longest else { return nil }
    let isHeld = count <= content.limits.held
    var held: [Item] = []
    if isHeld { held.reserveCapacity(count) }
    for page in items {
      guard let listed = try content.pieces(onPage: page, of: path) else { return nil }
      if isHeld { held += listed }
    }
    pieces = isHeld ? PieceArray(held) : Self.pieces(onPages: items, of: path, in: content.withoutLists)
  }

  private static func pieces(onPages pages: [Item], of path: [UInt8], in content: RootPatchContent)
    -> PieceArray
  {
    var count = 0
    let ends = pages.map { page in
      count += page.length / DirectoryRecord.itemBytes
      return count
    }
    return PieceArray(count: count) { index in
      let number = ends.partitioningIndex { $0 > index }
      guard let items = try content.pieces(onPage: pages[number], of: path) else {
        throw SyncLocalError(.sourceChanged, "the list of \(printable(path)) has changed")
      }
      return (ends[number] - items.count, items)
    }
  }

  /// Derives the file's pages, visits each distinct one, and derives its record.
  /// - Returns: the record's value.
  @discardableResult
  func deriveRecord(visitPage: (Item, _ value: [UInt8]) throws -> Void) throws -> [UInt8] {
    let isPaged = pieces.count > PieceList.inlineItems
    var (pages, rest, size) = ([Item](), [Item](), UInt64(0))
    var seen: Set<Digest> = []
    func addPages(_ ranges: some Sequence<Range<Int>>) throws {
      var end = 0
      for range in ranges {
        let page = PieceList.encode(rest[range])
        let item = Item(of: page)
        pages.append(item)
        if seen.insert(item.digest).inserted { try visitPage(item, page) }
        end = range.upperBound
      }
      rest = Array(rest[end...])
    }
    try pieces.forEachBlock { block in
      size += block.items.reduce(0) { $0 + UInt64($1.length) }
      rest = rest.isEmpty ? block.items : rest + block.items
      // The last page may continue in the next block.
      if rest.count > 2 * PieceList.maximumPageItems { try addPages(PieceList.pages(of: rest).dropLast()) }
    }
    if isPaged { try addPages(PieceList.pages(of: rest)) }
    let items = isPaged ? pages : rest
    var record = head + [isPaged ? 1 : 0]
    record.append(littleEndian: size)
    record.append(littleEndian: UInt32(items.count))
    return record + PieceList.encode(items[...])
  }
}

/// Finds the pieces of a list by their digests.
struct IndexedFile: Sendable {
  let list: FileList
  let index: PieceIndex
  /// False if the list states two lengths under one digest, which cannot both be right.
  let isConsistent: Bool

  init(_ list: FileList) throws {
    var index = PieceIndex(capacity: list.pieces.count)
    var isConsistent = true
    try list.pieces.forEach { _, piece in
      guard let first = try index.add(piece.digest, in: list.pieces) else { return }
      if try list.pieces[first] != piece { isConsistent = false }
    }
    (self.list, self.index, self.isConsistent) = (list, index, isConsistent)
  }

  /// Where a piece first occurs.
  func find(_ digest: Digest) throws -> Int? { try index.find(digest, in: list.pieces) }

  /// Whether the entries that `content` has for this file are exactly those that its list determines.
  func hasUsualLayout(in content: RootPatchContent) throws -> Bool {
    guard isConsistent else { return false }
    var hash = SHA256()
    var expected = RootPatchTotals()
    func expect(_ key: [UInt8], _ item: FileList.Item) {
      expected.add(put: item.record(under: key, using: &hash))
    }
    try list.pieces.forEach { position, piece in
      if index.isFirst(position) { expect(list.key(of: piece), piece) }
    }
    let record = try list.deriveRecord { page, _ in expect(DirectoryKey.page(list.path, page.digest), page) }
    expect(list.recordKey, FileList.Item(of: record))
    var found = RootPatchTotals()
    try content.forEachRecord(under: list.recordKey) { found.add(put: $0) }
    return found == expected
  }
}

extension RootPatchContent {
  /// - Returns: `nil` if the page is absent or malformed.
  fileprivate func pieces(onPage page: FileList.Item, of path: [UInt8]) throws -> [FileList.Item]? {
    guard let bytes = try value(of: DirectoryKey.page(path, page.digest)), bytes.count == page.length else {
      return nil
    }
    return PieceList.decode(page: bytes)
  }
}

extension DirectoryRecord.Item {
  init(of value: [UInt8]) { self.init(digest: SHA256.digest(value), length: value.count) }

  /// The digest record of an entry whose value this item describes.
  func record(under key: [UInt8], using hash: inout SHA256) -> DigestRecord {
    let entry = EntryDigest.of(key: key.span.bytes, valueDigest: digest, valueBytes: length, using: &hash)
    return DigestRecord(key: key, digest: entry, valueBytes: length)
  }
}
