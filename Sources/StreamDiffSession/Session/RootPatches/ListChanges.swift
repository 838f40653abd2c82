import StreamDiffCore

/// Sums up the entries that a change of one file adds and removes. If the sums from the two lists equal those from the two
/// contents, a decoder derives the right changes from the lists. The work follows the change: kept pieces are not hashed.
struct ListChanges: Hashable {
  private var added: RootPatchTotals = RootPatchTotals()
  private var removed: RootPatchTotals = RootPatchTotals()

  /// Valid within this process. A collision only makes the decoder refuse the patch, because it checks all changes.
  var checksum: Int32 { Int32(truncatingIfNeeded: hashValue) }

  init() {}

  /// Adds a difference between the two contents.
  mutating func note(_ key: [UInt8], from before: DigestRecord?, to after: DigestRecord?) {
    // A decoder replaces the record, whatever it was.
    if let before, !DirectoryKey.isRecord(key) { removed.add(put: before) }
    if let after { added.add(put: after) }
  }

  /// Derives the differences as a decoder does.
  /// - Returns: `nil` if the lists state two lengths for one digest.
  init?(from old: IndexedFile?, to new: IndexedFile) throws {
    guard new.isConsistent, old?.isConsistent != false else { return nil }
    var hash = SHA256()
    var isKept = Array(repeating: false, count: old?.list.pieces.count ?? 0)
    var (next, isConsistent) = (0, true)
    try new.list.pieces.forEach { position, piece in
      // Most pieces follow their old neighbours, which saves the search.
      if let old, next < isKept.count, old.index.isFirst(next), try old.list.pieces[next] == piece {
        (isKept[next], next) = (true, next + 1)
      } else if let old, let found = try old.find(piece.digest) {
        if try old.list.pieces[found] != piece { isConsistent = false }
        (isKept[found], next) = (true, found + 1)
      } else if new.index.isFirst(position) {
        added.add(put: piece.record(under: new.list.key(of: piece), using: &hash))
      }
    }
    guard isConsistent else { return nil }
    var oldPages: [Digest: FileList.Item] = [:]
    if let old {
      for position in isKept.indices where !isKept[position] && old.index.isFirst(position) {
        let piece = try old.list.pieces[position]
        removed.add(put: piece.record(under: old.list.key(of: piece), using: &hash))
      }
      try old.list.deriveRecord { page, _ in oldPages[page.digest] = page }
    }
    let path = new.list.path
    let record = try new.list.deriveRecord { page, _ in
      guard oldPages.removeValue(forKey: page.digest) == nil else { return }
      added.add(put: page.record(under: DirectoryKey.page(path, page.digest), using: &hash))
    }
    added.add(put: FileList.Item(of: record).record(under: new.list.recordKey, using: &hash))
    for page in oldPages.values {
      removed.add(put: page.record(under: DirectoryKey.page(path, page.digest), using: &hash))
    }
  }
}
