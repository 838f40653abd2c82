import StreamDiffCore

/// The indexes of a keyspace's layers, read as one: the last layer that has a key decides it. Calls block.
struct MergedIndex: Sendable {
  /// A live value, with the position of its layer.
  struct Place: Sendable {
    let layer: Int
    let value: StoredValue
  }

  private struct Cursor {
    let layer: Int
    var pageNumber: Int
    var page: IndexPage
    var position: Int

    var key: UnsafeRawBufferPointer { page.key(at: position) }

    /// Of equal keys, that of the later layer comes first.
    func precedes(_ other: Cursor) -> Bool {
      let order = KeyOrder.compare(key, other.key)
      return order == 0 ? layer > other.layer : order < 0
    }

    /// Turns the page if `position` is at its end.
    /// - Returns: `false` at the end of the layer.
    mutating func settle(in reader: LayerReader) throws -> Bool {
      guard position == page.count else { return true }
      guard pageNumber + 1 < reader.table.firstKeys.count else { return false }
      (pageNumber, position) = (pageNumber + 1, 0)
      page = try reader.page(pageNumber)
      return true
    }
  }

  /// The base first.
  let readers: [LayerReader]

  /// Visits the live entries with `lower <= key < upper` in key order, until `visit` returns `false`.
  func scan(from lower: [UInt8], to upper: [UInt8]?, _ visit: (UnsafeRawBufferPointer, Place) throws -> Bool)
    throws
  {
    // The next entry is last. One layer usually has most keys, so keeping the order takes one comparison for each.
    var cursors: [Cursor] = []
    for (layer, reader) in readers.enumerated() {
      let number = reader.table.page(from: lower)
      let page = try reader.page(number)
      var cursor = Cursor(layer: layer, pageNumber: number, page: page, position: page.position(from: lower))
      if try cursor.settle(in: reader) { cursors.append(cursor) }
    }
    cursors.sort { $1.precedes($0) }
    while let top = cursors.last {
      defer { extendLifetime(top.page) }
      let key = top.key
      if let upper, !upper.withUnsafeBytes({ KeyOrder.precedes(key, $0) }) { return }
      if let value = top.page.values[top.position], try !visit(key, Place(layer: top.layer, value: value)) {
        return
      }
      repeat {
        try advanceLast(of: &cursors)
      } while cursors.last.map({ KeyOrder.compare($0.key, key) == 0 }) ?? false
    }
  }

  private func advanceLast(of cursors: inout [Cursor]) throws {
    var last = cursors.count - 1
    let reader = readers[cursors[last].layer]
    cursors[last].position += 1
    guard try cursors[last].settle(in: reader) else {
      cursors.removeLast()
      return
    }
    while last > 0, cursors[last - 1].precedes(cursors[last]) {
      cursors.swapAt(last - 1, last)
      last -= 1
    }
  }

  /// Looks up keys in any order.
  /// - Returns: `nil` for a key that is missing or deleted.
  func places(of keys: [[UInt8]]) throws -> [Place?] {
    var places = [Place?](repeating: nil, count: keys.count)
    // In key order, each page is decoded once.
    var open = keys.indices.sorted { KeyOrder.precedes(keys[$0], keys[$1]) }
    for (layer, reader) in readers.enumerated().reversed() {
      var current: (number: Int, page: IndexPage)?
      open = try open.filter { index in
        let number = reader.table.page(from: keys[index])
        let page = try current.flatMap { $0.number == number ? $0.page : nil } ?? reader.page(number)
        current = (number, page)
        let position = page.position(from: keys[index])
        guard position < page.count,
          keys[index].withUnsafeBytes({ KeyOrder.compare(page.key(at: position), $0) == 0 })
        else { return true }
        places[index] = page.values[position].map { Place(layer: layer, value: $0) }
        return false
      }
    }
    return places
  }
}

extension MergedIndex: DigestReader {
  func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws {
    var hash = SHA256()
    try scan(from: lower, to: upper) { key, place in
      let bytes = key.bindMemory(to: UInt8.self)
      body(bytes.span, place.value.entryDigest(key: key, using: &hash), place.value.bytes)
      return true
    }
  }

  func disagreement(from lower: [UInt8]) -> any Error {
    RepositoryError(.damaged, "the repository's indexes contradict their tree after \(printable(lower))")
  }

  /// Builds the tree of these layers. Where that is quicker, it changes only the keys of the layers that differ from `earlier`.
  func tree(from tree: MerkleTree, of earlier: MergedIndex) throws -> MerkleTree {
    let shared = zip(readers, earlier.readers).prefix { $0.id == $1.id }.count
    let different = readers[shared...] + earlier.readers[shared...]
    var tree = tree
    // Touching a key costs about as much as reading it, and then its leaf is read as well.
    if shared == 0 || different.reduce(0, { $0 + $1.layer.puts + $1.layer.deletions }) > tree.count / 4 {
      tree = .unread
    } else {
      for reader in different {
        for number in reader.table.firstKeys.indices {
          let page = try reader.page(number)
          for position in 0..<page.count { _ = tree.touch(Array(page.key(at: position))) }
        }
      }
    }
    var reader = self
    _ = try tree.refresh(reading: &reader)
    return tree
  }
}

extension StoredValue {
  func entryDigest(key: UnsafeRawBufferPointer, using hash: inout SHA256) -> Digest {
    EntryDigest.of(key: key.bytes, valueDigest: digest, valueBytes: bytes, using: &hash)
  }
}
