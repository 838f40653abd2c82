import StreamDiffCore

/// A directory tree as the content of a keyspace: its entries, digest records and Merkle tree. Holds no file bytes.
package struct DirectoryContent: SyncContent {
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

  private struct Totals {
    var files = 0
    var fileBytes: UInt64 = 0
    var accessLists = 0
    var outwardLinks = 0
    /// Entries whose mode omits some of their `accessListBits`.
    var narrowedModes = 0
    var pathChecksum: UInt64 = 0

    mutating func count(_ entry: DirectoryEntry, sign: Int = 1) {
      if entry.kind != .directory { files += sign }
      pathChecksum &+= UInt64(truncatingIfNeeded: sign * Int(CRC32C(entry.path).rawValue))
      if let size = entry.file?.size { fileBytes = sign > 0 ? fileBytes &+ size : fileBytes &- size }
      if entry.outwardTarget != nil { outwardLinks += sign }
      guard let bits = entry.accessListBits else { return }
      accessLists += sign
      if bits & ~entry.mode != 0 { narrowedModes += sign }
    }
  }

  /// In key order, each path once.
  package private(set) var entries: PagedArray<DirectoryEntry>
  /// In key order, each path once.
  private var extras: [Extra] = []
  private var totals = Totals()
  private var keptIndex: PathIndex?
  package private(set) var tree = MerkleTree()
  /// For a loop in another module, which would use `entries` unspecialized.
  package var entryArray: [DirectoryEntry] { Array(entries) }
  /// Whether `tree` covers more than `entries`.
  var hasExtras: Bool { !extras.isEmpty }

  /// - Parameters:
  ///   - entries: in key order.
  ///   - orphans: records that the peer has and the disk does not; they count in the tree.
  package init(_ entries: [DirectoryEntry], orphans: [DigestRecord] = []) {
    self.entries = PagedArray(entries)
    for entry in entries { totals.count(entry) }
    rebuildTree()
    self = including(orphans: orphans)
  }

  /// - Parameter stale: the tree of earlier entries, in which every key that differs now is touched.
  init(_ entries: [DirectoryEntry], refreshing stale: MerkleTree) {
    self.entries = PagedArray(entries)
    for entry in entries { totals.count(entry) }
    tree = stale
    refreshTree()
  }

  /// The content with these entries replaced, or removed for `nil`. The cost follows the changes.
  func applying(_ changes: [[UInt8]: DirectoryEntry?]) -> DirectoryContent {
    precondition(!hasExtras, "\(extras.count) paths have records that no entry lists")
    var result = self
    // A few changes may be small edits of large files, even if these are all the entries.
    let isRebuilt = entries.isEmpty || changes.count > max(entries.count / 2, 16)
    let sorted = changes.map { (key: $0.key, element: $0.value) }.inKeyOrder(by: \.key)
    var replaced: [DirectoryEntry] = []
    for (path, new) in sorted {
      let old = entry(path)
      if let old {
        result.totals.count(old, sign: -1)
        if keptIndex != nil { replaced.append(old) }
      }
      if let new { result.totals.count(new) }
      guard !isRebuilt else { continue }
      if let old, let new {
        if !old.hasSameRecord(as: new) { new.touchKeys(differingFrom: old, in: &result.tree) }
      } else {
        (old ?? new)?.touchKeys(in: &result.tree)
      }
    }
    result.keptIndex?.replace(replaced, with: sorted.compactMap(\.element))
    result.entries = entries.merging(sorted) { KeyOrder.compare($0.path, $1) }
    if isRebuilt { result.rebuildTree() } else { result.refreshTree() }
    return result
  }

  /// The content with records that no entry lists.
  func including(partialFiles: [PartialFile] = [], orphans: [DigestRecord]) -> DirectoryContent {
    precondition(!hasExtras, "\(extras.count) paths have such records already")
    var result = self
    var hash = SHA256()
    var unlisted = Dictionary(grouping: orphans) { Array(DirectoryKey.path(of: $0.key)) }
    for file in partialFiles {
      file.forEachRecord(using: &hash) { unlisted[file.path, default: []].append($0) }
    }
    for path in unlisted.keys.inKeyOrder() {
      var records = unlisted.removeValue(forKey: path) ?? []
      for record in records { _ = result.tree.touch(record.key) }
      entry(path)?.forEachRecord(using: &hash) { records.append($0) }
      result.extras.append(Extra(path: path, records: records))
    }
    result.refreshTree()
    return result
  }

  private mutating func refreshTree() {
    var reader = self
    if (try? tree.refresh(reading: &reader)) == nil { rebuildTree() }
  }

  private mutating func rebuildTree() {
    var hash = SHA256()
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

  /// The content with the modes that are on disk. A pull compares these, so that no ACL's mask exceeds the keyspace's mode.
  var withAccessListBits: DirectoryContent {
    guard totals.narrowedModes > 0 else { return self }
    var entries = Array(entries)
    for index in entries.indices { entries[index].mode |= entries[index].accessListBits ?? 0 }
    return DirectoryContent(entries)
  }

  /// Takes time in proportion to the tree, unless the content is `indexed`.
  var contentIndex: PathIndex { keptIndex ?? .byContent(entries) }

  /// The content with a `contentIndex` that `applying` keeps up to date.
  var indexed: DirectoryContent {
    var result = self
    result.keptIndex = contentIndex
    return result
  }

  /// The size of all files together.
  var fileBytes: UInt64 { totals.fileBytes }

  /// The number of files and links, which is what a user counts.
  var files: Int { totals.files }

  /// The sum of the CRCs of all paths, which shows at no cost whether two contents have the same paths.
  var pathChecksum: UInt64 { totals.pathChecksum }

  var hasAccessLists: Bool { totals.accessLists > 0 }

  /// The number of entries with an `outwardTarget`.
  var outwardLinks: Int { totals.outwardLinks }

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

  package func readRecords(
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
  package func disagreement(from lower: [UInt8]) -> any Error {
    FileError(.malformed, "the cached tree does not match its entries")
  }
}
