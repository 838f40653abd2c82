import StreamDiffCore

/// The pieces of a file in file order. Together with the head of the record, they determine all entries of the file.
struct FileList: Sendable {
  typealias Item = DirectoryRecord.Item

  /// The depth, size and count that follow the head in a record.
  private static let summaryBytes = 13

  let path: [UInt8]
  /// The bytes of the record before its depth: kind, mode and attributes.
  let head: [UInt8]
  var pieces: [Item] = []

  /// The list's memory, in pieces.
  var weight: Int { pieces.count + (path.count + head.count) / DirectoryRecord.itemBytes }
  var recordKey: [UInt8] { DirectoryKey.record(path) }

  func key(ofPiece index: Int) -> [UInt8] { DirectoryKey.piece(path, pieces[index].digest) }

  init(path: [UInt8], head: [UInt8]) { (self.path, self.head) = (path, head) }

  /// Reads the list under a record key.
  /// - Returns: `nil` unless there is a file's record with all its pages, and at most `RootPatchLimits.filePieces`.
  init?(_ key: [UInt8], in content: RootPatchContent) throws {
    path = Array(key.dropLast())
    guard DirectoryKey.isRecord(key), path.count <= DirectoryKey.maximumPathBytes,
      let record = try content.value(of: key),
      case .file(let depth, _, let items)? = try? DirectoryRecord(decoding: record, path: path).content
    else { return nil }
    head = record.dropLast(Self.summaryBytes + items.count * DirectoryRecord.itemBytes)
    guard depth > 0 else {
      pieces = items
      return
    }
    let count = items.reduce(0) { $0 + $1.length } / DirectoryRecord.itemBytes
    guard count <= RootPatchLimits.filePieces else { return nil }
    pieces.reserveCapacity(count)
    for item in items {
      guard let page = try content.value(of: DirectoryKey.page(path, item.digest)), page.count == item.length,
        let listed = PieceList.decode(page: page)
      else { return nil }
      pieces += listed
    }
  }

  /// Derives the file's pages, visits each distinct one, and derives its record.
  /// - Returns: the record's value.
  @discardableResult
  func deriveRecord(visitPage: (Item, _ value: [UInt8]) throws -> Void) rethrows -> [UInt8] {
    let isPaged = pieces.count > PieceList.inlineItems
    var items = isPaged ? [] : pieces
    var seen: Set<Digest> = []
    for range in isPaged ? PieceList.pages(of: pieces) : [] {
      let page = PieceList.encode(pieces[range])
      let item = Item(digest: SHA256.digest(page), length: page.count)
      items.append(item)
      if seen.insert(item.digest).inserted { try visitPage(item, page) }
    }
    var record = head + [isPaged ? 1 : 0]
    record.append(littleEndian: pieces.reduce(UInt64(0)) { $0 + UInt64($1.length) })
    record.append(littleEndian: UInt32(items.count))
    return record + PieceList.encode(items[...])
  }
}

/// Finds the pieces of a list by their digests, with four bytes for each piece.
struct IndexedFile: Sendable {
  let list: FileList
  /// Indices into the list, by digest and then ascending.
  private let order: [UInt32]

  init(_ list: FileList) {
    self.list = list
    let pieces = list.pieces
    // The sort is stable.
    order = (0..<UInt32(pieces.count)).sorted { pieces[Int($0)].digest < pieces[Int($1)].digest }
  }

  /// Where a piece first occurs, and whether it occurs only there.
  func find(_ digest: Digest) -> (index: Int, isUnique: Bool)? {
    func matches(_ rank: Int) -> Bool { rank < order.count && list.pieces[Int(order[rank])].digest == digest }
    let rank = order.partitioningIndex { list.pieces[Int($0)].digest >= digest }
    return matches(rank) ? (Int(order[rank]), !matches(rank + 1)) : nil
  }

  /// Whether the entries that `content` has for this file are exactly those that its list determines.
  func hasUsualLayout(in content: RootPatchContent) throws -> Bool {
    var hash = SHA256()
    var expected = RootPatchTotals()
    func expect(_ key: [UInt8], _ item: FileList.Item) {
      expected.add(put: item.record(under: key, using: &hash))
    }
    var first: FileList.Item?
    for index in order.lazy.map(Int.init) where list.pieces[index] != first {
      // Two lengths under one digest cannot both be right.
      guard list.pieces[index].digest != first?.digest else { return false }
      first = list.pieces[index]
      expect(list.key(ofPiece: index), list.pieces[index])
    }
    let record = list.deriveRecord { page, _ in expect(DirectoryKey.page(list.path, page.digest), page) }
    expect(list.recordKey, FileList.Item(of: record))
    var found = RootPatchTotals()
    try content.forEachRecord(under: list.recordKey) { found.add(put: $0) }
    return found == expected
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
