import Glibc
import StreamDiffCore

/// The result of an earlier scan: its entries, and their Merkle tree. With it, a scan reads only changed files and hashes
/// only the leaves that hold them.
///
///     "SDSCAN02" | entries u64 | entries | leaves | CRC32C of all that, u32
///     entry:  path | mode u16 | kind u8 | flags u8 | [1: stamp] | [2: attributes] | [4: ACL bits u16]
///             | [8: stamp of `WrittenFiles` | fingerprint u64] | content
///     content of a file (kind 1): count u32 | count times (SHA-256 | length u32 | CRC32C u32); of a link (3): target
///     leaf:   lower bound | `MerkleTree.LeafRecord`
///
/// Integers are little-endian, and byte strings follow their length as u16. A piece's CRC32C is 0 if it is not known.
/// Flag 16 is `DirectoryEntry.showsMappedWrites`; releases without it ignore it, and never set it.
/// A file that uses flag 8 begins with "SDSCAN03", so that releases without that flag ignore it.
/// `StoredDevices` explains the device of a stamp.
/// Change the magic whenever the division into pieces or the encoding of records changes.
package struct CachedScan: Sendable {
  private static let magic = Array("SDSCAN02".utf8)
  private static let magicWithWrittenFiles = Array("SDSCAN03".utf8)
  private static let pieceBytes = Digest.byteCount + 8

  /// In key order.
  private var entries: [DirectoryEntry] = []
  private var tree = MerkleTree()
  /// Files that a scan must confirm. Their entries have no stamps, so nothing else takes them for known.
  var written = WrittenFiles()
  /// See `ScanOptions.isSource`.
  var isForSource = false
  /// Whether its file should be written again, because the next mount may void the stamps there.
  private(set) var hasDeviceNumbers: Bool = false

  package var count: Int { entries.count }
  /// The files that a scan takes for known while they have the same stamps.
  package var knownFiles: [DirectoryEntry] { entries.filter { $0.stamp != nil } }

  /// Takes the entries of a scan in memory. The result has no tree, and serves only `knownEntries` and `written`.
  init(_ scanned: some Collection<DirectoryEntry>, distrusting paths: Set<[UInt8]>) {
    let stamps = Set(paths.isEmpty ? [] : scanned.filter { paths.contains($0.path) }.compactMap(\.stamp))
    entries = scanned.filter { $0.isCacheable && $0.stamp.map(stamps.contains) == false }
    for entry in scanned where !paths.contains(entry.path) { written.add(entry) }
  }

  /// - Parameter entries: only the cacheable ones have stamps.
  package init(_ entries: [DirectoryEntry], tree: MerkleTree) {
    self.entries = entries
    self.tree = tree
  }

  /// Returns the cached content itself if nothing has changed, which saves copying every entry. Not for archives, whose
  /// directories and links have attributes that only a read shows.
  func unchangedContent(_ found: [FoundEntry], in directory: RootedDirectory) -> DirectoryContent? {
    guard found.count == entries.count else { return nil }
    let reader = FileReader(directory)
    for index in found.indices {
      let bits = entries[index].accessListBits
      guard found[index].path == entries[index].path, found[index].mode == entries[index].mode | (bits ?? 0)
      else { return nil }
      switch found[index].kind {
      case .file: guard found[index].stamp == trustedStamp(at: index) else { return nil }
      case .directory: guard reader.accessListBits(ofDirectory: found[index]) == bits else { return nil }
      case .link:
        guard case .link(let target) = entries[index].content,
          (try? reader.target(of: found[index].path)) == target
        else { return nil }
      }
    }
    var entries = entries
    // The cache has no stamps of directories. Without them, `ChangedNames` would list each directory again.
    for index in found.indices where isForSource && found[index].kind == .directory {
      entries[index].stamp = found[index].stamp
    }
    return DirectoryContent(entries, refreshing: tree)
  }

  private func trustedStamp(at index: Int) -> FileStamp? {
    isForSource && !entries[index].showsMappedWrites ? nil : entries[index].stamp
  }

  /// Completes the files that have not changed. They are found by their stamps, so renaming a directory costs no reads.
  func knownEntries(among found: [FoundEntry]) -> [DirectoryEntry?] {
    var files = [FileStamp: Int](minimumCapacity: entries.count)
    for index in entries.indices {
      if let stamp = trustedStamp(at: index) { files[stamp] = index }
    }
    return found.map { found in
      guard found.kind == .file, let index = files[found.stamp] else { return nil }
      let known = entries[index]
      // Sharing the entry saves an allocation.
      if known.path == found.path, known.mode == found.mode, known.isCacheable, known.accessListBits == nil,
        known.attributes == nil, found.attributes == nil
      {
        return known
      }
      var entry = DirectoryEntry(found, content: entries[index].content)
      entry.attributes?.extended = entries[index].attributes?.extended ?? []
      entry.omit(accessListBits: entries[index].accessListBits)
      entry.isCacheable = true
      entry.showsMappedWrites = entries[index].showsMappedWrites
      return entry
    }
  }

  /// The cached content, in which the files with these stamps must be read again.
  package func content(distrusting stamps: Set<FileStamp>) -> DirectoryContent {
    var entries = entries
    for index in entries.indices {
      entries[index].isCacheable = entries[index].stamp.map { !stamps.contains($0) } ?? false
    }
    return DirectoryContent(entries, refreshing: tree)
  }

  /// Brings the tree up to date with the entries of a new scan.
  /// - Returns: also whether the cache should be written again.
  package func content(of current: [DirectoryEntry]) -> (content: DirectoryContent, isChanged: Bool) {
    var tree = tree
    var hasNewStamps = false
    var next = 0
    func touch(_ entry: DirectoryEntry) { entry.touchKeys(in: &tree) }
    for entry in current {
      while next < entries.count, KeyOrder.precedes(entries[next].path, entry.path) {
        touch(entries[next])
        next += 1
      }
      guard next < entries.count, entries[next].path == entry.path else {
        touch(entry)
        continue
      }
      guard entries[next].hasSameRecord(as: entry) else {
        entry.touchKeys(differingFrom: entries[next], in: &tree)
        next += 1
        continue
      }
      if entry.isCacheable,
        entry.stamp != entries[next].stamp || entry.showsMappedWrites != entries[next].showsMappedWrites
      {
        hasNewStamps = true
      }
      next += 1
    }
    for entry in entries[next...] { touch(entry) }
    return (DirectoryContent(current, refreshing: tree), hasNewStamps || hasDeviceNumbers || !tree.isClean)
  }

  // MARK: Decoding

  /// - Parameter trees: the directories that may have the files. It blocks if there are any.
  /// - Returns: `nil` for a damaged file, or one of another version.
  package init?(decoding bytes: [UInt8], of trees: [String] = []) {
    let magic = bytes.starts(with: Self.magic) ? Self.magic : Self.magicWithWrittenFiles
    guard var reader = LittleEndianReader(file: bytes, magic: magic) else { return nil }
    guard let count = reader.u64(), count <= reader.remaining / 6 else { return nil }
    entries.reserveCapacity(Int(count))
    for index in 0..<Int(count) {
      guard let entry = Self.entry(from: &reader),
        index == 0 || KeyOrder.precedes(entries[index - 1].path, entry.path)
      else { return nil }
      entries.append(entry)
    }
    var leaves: [MerkleTree.LeafRecord] = []
    while reader.remaining > 0 {
      guard let lower = reader.field(.u16), let encoded = reader.field(.u16),
        leaves.last.map({ KeyOrder.precedes($0.lower, lower) }) ?? lower.isEmpty,
        let leaf = MerkleTree.LeafRecord(lower: lower, encoded: encoded.span)
      else { return nil }
      leaves.append(leaf)
    }
    tree = MerkleTree(leaves: leaves)
    var devices = StoredDevices(in: trees)
    for index in entries.indices {
      guard let stored = entries[index].stamp else { continue }
      if !StoredDevices.isName(stored.device) { hasDeviceNumbers = true }
      let stamp = devices.restoring(stored, among: entries)
      entries[index].stamp = stamp
      guard entries[index].awaitsConfirmation else { continue }
      written.add(entries[index])
      entries[index].stamp = nil
    }
  }

  private static func entry(from reader: inout LittleEndianReader) -> DirectoryEntry? {
    guard let path = reader.field(.u16), let mode = reader.u16(), let kind = reader.u8(),
      let flags = reader.u8()
    else { return nil }
    var entry = DirectoryEntry(path: path, mode: mode, content: .directory)
    if flags & 1 != 0 {
      guard kind == 1, let stamp = FileStamp(from: &reader) else { return nil }
      entry.stamp = stamp
      entry.isCacheable = true
      entry.showsMappedWrites = flags & 16 != 0
    }
    if flags & 2 != 0 {
      guard let attributes = FileAttributes(from: &reader) else { return nil }
      entry.attributes = attributes
    }
    if flags & 4 != 0 {
      guard let bits = reader.u16() else { return nil }
      entry.accessListBits = bits
    }
    var fingerprint: FileFingerprint?
    if flags & 8 != 0 {
      guard kind == 1, flags & 1 == 0, let stamp = FileStamp(from: &reader), let sum = reader.u64() else {
        return nil
      }
      entry.stamp = stamp
      fingerprint = FileFingerprint(rawValue: sum)
    }
    switch kind {
    case 1:
      guard let pieces = pieces(from: &reader) else { return nil }
      var file = FileContent(pieces: pieces)
      file.fingerprint = fingerprint
      entry.content = .file(file)
    case 2: break
    case 3:
      guard let target = reader.field(.u16) else { return nil }
      entry.content = .link(target: target)
    default: return nil
    }
    return entry
  }

  private static func pieces(from reader: inout LittleEndianReader) -> [FileContent.Piece]? {
    guard let count = reader.u32(), let list = reader.take(Int(count) * pieceBytes) else { return nil }
    let bytes = list.span.bytes
    var pieces: [FileContent.Piece] = []
    pieces.reserveCapacity(Int(count))
    var offset: UInt64 = 0
    for start in stride(from: 0, to: list.count, by: pieceBytes) {
      let end = start + Digest.byteCount
      guard let length = UInt32(littleEndian: bytes, at: end), length > 0, length <= FastCDC.maximum,
        let checksum = UInt32(littleEndian: bytes, at: end + 4)
      else { return nil }
      pieces.append(
        FileContent.Piece(
          digest: Digest(copying: bytes.extracting(start..<end)), offset: offset, length: Int(length),
          checksum: checksum == 0 ? nil : CRC32C(rawValue: checksum)))
      offset += UInt64(length)
    }
    return pieces
  }

  // MARK: Encoding

  /// - Parameter trees: the directories that may have the files.
  package static func write(
    _ entries: some Collection<DirectoryEntry>, _ tree: MerkleTree, of trees: [String] = [],
    to file: SpillFile
  ) throws(FileError) {
    var devices = StoredDevices(in: trees)
    var writer = SpillWriter(file)
    var checksum = CRC32C.empty
    func append(_ body: (inout [UInt8]) -> Void) throws(FileError) {
      try writer.append { bytes in
        let start = bytes.count
        body(&bytes)
        checksum = checksum.extended(over: bytes.span.extracting(droppingFirst: start).bytes)
      }
    }
    let magic = entries.contains(where: \.awaitsConfirmation) ? magicWithWrittenFiles : magic
    try append { $0 += magic + [UInt8](littleEndian: UInt64(entries.count)) }
    for entry in entries {
      let known = entry.isCacheable || entry.awaitsConfirmation ? entry.stamp : nil
      let stored = known.map { devices.storing($0, among: entries) }
      try append { appendHead(of: entry, stamped: stored, to: &$0) }
      for piece in entry.file?.pieces ?? [] {
        try append {
          piece.item.append(to: &$0)
          $0.append(littleEndian: piece.checksum?.rawValue ?? 0)
        }
      }
    }
    try tree.forEachLeaf { leaf throws(FileError) in
      try append {
        $0.append(leaf.lower, prefix: .u16)
        $0.append(leaf.encode(), prefix: .u16)
      }
    }
    try writer.append { $0.append(littleEndian: checksum.rawValue) }
    try writer.flush()
  }

  private static func appendHead(
    of entry: DirectoryEntry, stamped stored: FileStamp?, to bytes: inout [UInt8]
  ) {
    let stamp = entry.isCacheable ? stored : nil
    bytes.append(entry.path, prefix: .u16)
    bytes.append(littleEndian: entry.mode)
    bytes.append(entry.kind.rawValue)
    var flags: UInt8 =
      (stamp == nil ? 0 : 1) | (entry.attributes == nil ? 0 : 2) | (entry.awaitsConfirmation ? 8 : 0)
    if stamp != nil, entry.showsMappedWrites { flags |= 16 }
    bytes.append(entry.accessListBits == nil ? flags : flags | 4)
    stamp?.append(to: &bytes)
    entry.attributes?.append(to: &bytes)
    if let bits = entry.accessListBits { bytes.append(littleEndian: bits) }
    if entry.awaitsConfirmation, let fingerprint = entry.file?.fingerprint {
      stored?.append(to: &bytes)
      bytes.append(littleEndian: fingerprint.rawValue)
    }
    switch entry.content {
    case .file(let file): bytes.append(littleEndian: UInt32(file.pieces.count))
    case .directory: break
    case .link(let target): bytes.append(target, prefix: .u16)
    }
  }
}
