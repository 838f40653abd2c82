import CLinux
import Glibc
import StreamDiffCore

/// Assembles the new version of a file beside the old one. New pieces are written as they arrive, the others are copied
/// from the old version in the end. Every piece is checked against its digest, unless `oldStamp` proves that.
final class FileAssembly {
  let path: [UInt8]
  let record: DirectoryRecord
  /// The file that is written; nil until the list of pieces is complete.
  private(set) var target: Target?
  /// Partial files of the same path, which may have pieces that this one needs.
  let partialFiles: [PartialFile]
  private let open: ([DirectoryRecord.Item]) throws(FileError) -> Target
  private let tree: RootedDirectory
  private let meter: AssemblyMeter
  private let size: UInt64
  /// Whether the target has `size` already, because of a hole.
  private var isSized = false
  /// The end of the part whose write-back has begun.
  private var writtenBehind: UInt64 = 0
  private let old: (content: FileContent, path: [UInt8])?
  /// The old version's stamp in the scan cache. While the file has it, the digests of its pieces are known, and their CRC32C
  /// is enough to check a copy.
  var oldStamp: FileStamp?
  private var stage: Stage
  /// Covers the pieces written so far; `nil` for a small file, or one that an earlier pull began.
  private var fingerprint: FileFingerprint?
  /// For each piece, its CRC32C if that is known. With it, the next patch reads the file without hashing it.
  private var checksums: [CRC32C?] = []

  /// A file under a temporary name in the directory of the path.
  struct Target {
    /// The number in its name.
    let temporary: UInt64
    let file: OpenFile
    /// For each piece, whether it is present; empty for a new file.
    var written: [Bool] = []
    /// The pieces that this pull has written to a new file before its record arrived.
    var placed: PlacedContent = PlacedContent()
  }

  /// A block of most file systems: less saves nothing.
  private static let leastHole = 4096

  /// The disk begins to write each complete stretch of this size at once, so that the sync finds little left to do.
  static let writeBehindBytes: UInt64 = 4 << 20
  /// The disk also begins to write a finished file of this size. Smaller ones are cheaper to write together.
  private static let leastFileBehind: UInt64 = 32 << 10

  private enum Stage {
    /// The record named pages: those that the old version lacks are being received.
    case listing(items: [DirectoryRecord.Item], received: [Digest: [DirectoryRecord.Item]])
    case writing(Layout)
  }

  /// The offset and state of each piece.
  private struct Layout {
    var pieces: [(item: DirectoryRecord.Item, offset: UInt64, isWritten: Bool, isReceived: Bool)]
    /// Indices of `pieces` by digest.
    var order: [Int]
    /// The number of pieces before the first one that is not written.
    private var leading = 0

    /// The number of bytes before the first piece that is not written.
    mutating func countLeadingBytes() -> UInt64 {
      while leading < pieces.count, pieces[leading].isWritten { leading += 1 }
      return leading == 0 ? 0 : pieces[leading - 1].offset + UInt64(pieces[leading - 1].item.length)
    }

    init(_ items: [DirectoryRecord.Item], written: [Bool]) {
      var offset: UInt64 = 0
      pieces = items.map { item in
        defer { offset += UInt64(item.length) }
        return (item, offset, false, false)
      }
      for index in written.indices where written[index] { pieces[index].isWritten = true }
      order = Digest.order(of: items.map(\.digest))
    }

    func indices(of digest: Digest) -> ArraySlice<Int> {
      let first = order.partitioningIndex { pieces[$0].item.digest >= digest }
      return order[first...].prefix { pieces[$0].item.digest == digest }
    }
  }

  /// - Parameters:
  ///   - old: the old version, and the path under which it can be read.
  ///   - partialFiles: those of the same path.
  ///   - open: opens the file into which these pieces are written: a new one, or one of `partialFiles`.
  init(
    _ path: [UInt8], record: DirectoryRecord, old: (content: FileContent, path: [UInt8])?,
    partialFiles: [PartialFile], tree: RootedDirectory, meter: AssemblyMeter,
    open: @escaping ([DirectoryRecord.Item]) throws(FileError) -> Target
  ) throws(FileError) {
    guard case .file(let depth, let size, let items) = record.content else {
      preconditionFailure("the record of a file is assembled")
    }
    (self.path, self.record, self.size) = (path, record, size)
    (self.old, self.meter) = (old, meter)
    (self.partialFiles, self.tree, self.open) = (partialFiles, tree, open)
    stage = .listing(items: items, received: [:])
    if depth == 0 { try startWriting(items) }
  }

  private func startWriting(_ items: [DirectoryRecord.Item]) throws(FileError) {
    let target = try open(items)
    self.target = target
    if size >= WrittenFiles.leastBytes, target.written.isEmpty { fingerprint = target.placed.fingerprint }
    checksums = Array(repeating: nil, count: items.count)
    var layout = Layout(items, written: target.written)
    for (index, piece) in target.placed.pieces {
      checksums[index] = piece.checksum
      (layout.pieces[index].isWritten, layout.pieces[index].isReceived) = (true, true)
      meter.written.add(piece.length)
    }
    stage = .writing(layout)
  }

  /// The file in its present state, for another session; nil before the first piece can be written.
  var partialFile: PartialFile? {
    guard case .writing(let layout) = stage, let target else { return nil }
    return PartialFile(
      path: path, temporary: target.temporary, pieces: layout.pieces.map(\.item),
      present: layout.pieces.map(\.isWritten))
  }

  /// Adds a page of the list of pieces.
  ///
  /// - Parameter bytes: have this digest.
  /// - Returns: whether the record lists the page.
  func add(page digest: Digest, _ bytes: [UInt8]) throws(FileError) -> Bool {
    guard case .listing(let items, var received) = stage, items.contains(where: { $0.digest == digest })
    else { return false }
    guard let list = PieceList.decode(page: bytes) else {
      throw refused("a part that is no list of pieces")
    }
    stage = .listing(items: [], received: [:])  // so that `received` is changed in place
    received[digest] = list
    stage = .listing(items: items, received: received)
    return true
  }

  /// Writes pieces at each of their offsets. Pieces that are adjacent in the file share a system call, in whatever order
  /// they come.
  ///
  /// - Parameter values: intact pieces in `bytes`.
  /// - Returns: those that the file does not have.
  func add(pieces values: DirectoryRun.Values, in bytes: UnsafeRawBufferPointer) throws(FileError)
    -> DirectoryRun.Values
  {
    try listPieces()
    guard case .writing(var layout) = stage, let file = target?.file else {
      preconditionFailure("a list of pieces is known")
    }
    stage = .listing(items: [], received: [:])  // so that `layout` is changed in place
    defer { stage = .writing(layout) }
    var unlisted: DirectoryRun.Values = []
    var places: [Place] = []
    places.reserveCapacity(values.count)
    var seen: Set<Int> = []
    for value in values {
      guard case .piece(let digest) = value.tail else { preconditionFailure("only pieces are grouped") }
      let indices = layout.indices(of: digest)
      guard let first = indices.first else {
        unlisted.append(value)
        continue
      }
      guard indices.allSatisfy({ layout.pieces[$0].item.length == value.range.count }) else {
        throw refused("a record that names another length of a piece")
      }
      // A peer that repeats a piece with many offsets must not multiply the memory.
      if indices.count > 1, !seen.insert(first).inserted { continue }
      for index in indices { places.append((index, value.bytes(in: bytes), value.checksum)) }
    }
    places.sort { $0.index < $1.index }
    try write(places, of: layout, to: file)
    meter.written.add(places.reduce(0) { $0 + $1.bytes.count })
    for (index, bytes, checksum) in places {
      if !layout.pieces[index].isWritten { fingerprint?.add(bytes.bytes, at: layout.pieces[index].offset) }
      checksums[index] = checksum
      (layout.pieces[index].isWritten, layout.pieces[index].isReceived) = (true, true)
    }
    let end = layout.countLeadingBytes() / Self.writeBehindBytes * Self.writeBehindBytes
    if end > writtenBehind {
      streamdiff_write_behind(file.descriptor, Int(writtenBehind), Int(end - writtenBehind))
      writtenBehind = end
    }
    return unlisted
  }

  private typealias Place = (index: Int, bytes: UnsafeRawBufferPointer, checksum: CRC32C?)

  /// - Parameter places: sorted by the index of the piece.
  private func write(_ places: [Place], of layout: Layout, to file: OpenFile) throws(FileError) {
    var parts: [UnsafeRawBufferPointer] = []
    parts.reserveCapacity(places.count)
    var (start, end) = (UInt64(0), UInt64(0))
    for (index, bytes, _) in places where try !leaveHole(for: bytes, in: file) {
      let offset = layout.pieces[index].offset
      if offset != end {
        try file.write(gathering: parts, at: start, path: tree.display(path))
        parts.removeAll(keepingCapacity: true)
        start = offset
      }
      parts.append(bytes)
      end = offset + UInt64(bytes.count)
    }
    try file.write(gathering: parts, at: start, path: tree.display(path))
  }

  /// Completes the file: copies the pieces that did not arrive from the old version or a partial file.
  func finish() throws -> FileContent {
    try listPieces()
    guard case .writing(let layout) = stage, let file = target?.file else {
      preconditionFailure("a list of pieces is known")
    }
    let missing = layout.pieces.reduce(0) { $0 + ($1.isWritten ? 0 : $1.item.length) }
    if !layout.pieces.allSatisfy(\.isWritten) {
      try meter.copying(UInt64(missing)) {
        let (wasUnchanged, before) = (isOldUnchanged, fingerprint)
        try copyMissingPieces(of: layout, to: file, usesChecksums: wasUnchanged)
        guard wasUnchanged, !isOldUnchanged else { return }
        fingerprint = before
        try copyMissingPieces(of: layout, to: file, usesChecksums: false)
      }
    }
    // A partial file of an earlier pull may have bytes after its last piece.
    let size = layout.pieces.last.map { $0.offset + UInt64($0.item.length) } ?? 0
    guard target?.written.isEmpty == true || ftruncate(file.descriptor, off_t(size)) == 0 else {
      throw FileError.system("truncate", path: tree.display(path))
    }
    if size >= Self.leastFileBehind, old != nil { streamdiff_write_behind(file.descriptor, 0, Int(size)) }
    var content = FileContent(
      pieces: zip(layout.pieces, checksums).map {
        FileContent.Piece(digest: $0.item.digest, offset: $0.offset, length: $0.item.length, checksum: $1)
      })
    content.fingerprint = fingerprint
    return content
  }

  private var isOldUnchanged: Bool {
    guard let oldStamp, let old else { return false }
    return tree.stamp(of: old.path) == oldStamp
  }

  private func copyMissingPieces(of layout: Layout, to file: OpenFile, usesChecksums: Bool) throws {
    var fingerprint = self.fingerprint.take()
    var reader = PieceReader(tree)
    var runs = KeptRuns(
      into: file, of: path, in: tree, isSynced: true, hasFingerprint: fingerprint != nil,
      usesChecksums: usesChecksums)
    // The stamp says nothing about what the kernel has made of the bytes.
    runs.hashesKernelCopies = true
    var sources = PieceSources(old: old, partialFiles: partialFiles) { self.partialFile }
    for (index, (item, offset, isWritten, _)) in layout.pieces.enumerated() where !isWritten {
      guard let (piece, owner) = sources.find(item) else {
        throw FileError(.incomplete, path: tree.display(path), "the keyspace lacks a piece of its content")
      }
      // A piece that may become a hole is read first.
      if offset + UInt64(item.length) == size || item.digest == KeptRuns.digestOfZeros {
        try reader.read(piece, of: owner) { bytes in
          try write(bytes, at: offset, to: file)
          fingerprint?.add(bytes.bytes, at: offset)
        }
      } else {
        try runs.add(piece, of: owner, at: offset)
      }
      checksums[index] = piece.checksum
      meter.written.add(item.length)
    }
    let kept = try runs.finish()
    fingerprint?.add(kept)
    self.fingerprint = fingerprint
  }

  private func write(
    _ bytes: UnsafeRawBufferPointer, at offset: UInt64, to file: OpenFile
  ) throws(FileError) {
    if try !leaveHole(for: bytes, in: file) { try file.write(bytes, at: offset, path: tree.display(path)) }
  }

  static func mayBeHole(_ bytes: UnsafeRawBufferPointer) -> Bool { bytes.count >= leastHole && bytes.isZero }

  /// A piece of zeros becomes a hole in a new file, which reads as zeros and takes no space. (A partial file of an earlier
  /// pull may have other bytes there.)
  ///
  /// - Returns: false if the piece must be written.
  private func leaveHole(for bytes: UnsafeRawBufferPointer, in file: OpenFile) throws(FileError) -> Bool {
    guard Self.mayBeHole(bytes), target?.written.isEmpty == true else { return false }
    guard isSized || ftruncate(file.descriptor, off_t(size)) == 0 else {
      throw .system("truncate", path: tree.display(path))
    }
    isSized = true
    return true
  }

  /// Visits the digest records of the file's record and of the pieces that arrived, without pages.
  func forEachReceived(using hash: inout SHA256, _ body: (DigestRecord) throws -> Void) rethrows {
    try body(DigestRecord(key: DirectoryKey.record(path), value: record.encode(), using: &hash))
    guard case .writing(let layout) = stage else { return }
    for (item, _, _, isReceived) in layout.pieces where isReceived {
      try body(DigestRecord(item, of: path, using: &hash))
    }
  }

  /// Leaves the stage `.listing`: every page has arrived, or is in the old version or a partial file.
  private func listPieces() throws(FileError) {
    guard case .listing(let items, let received) = stage else { return }
    let others = [old?.content].compactMap { $0 } + partialFiles.map(\.layout)
    var pieces: [DirectoryRecord.Item] = []
    for item in items {
      var list = received[item.digest]
      for content in others where list == nil {
        if let page = content.page(item.digest) { list = content.pieces[page.pieces].map(\.item) }
      }
      guard let list else {
        throw FileError(
          .incomplete, path: tree.display(path), "the keyspace lacks a part of its list of pieces")
      }
      guard list.count * DirectoryRecord.itemBytes == item.length,
        pieces.count + list.count <= PieceList.maximumPieces
      else { throw refused("a part of \(list.count) pieces under a length of \(item.length)") }
      pieces += list
    }
    let listed = pieces.reduce(UInt64(0)) { $0 + UInt64($1.length) }
    guard listed == size else { throw refused("\(listed) bytes listed under a size of \(size)") }
    try startWriting(pieces)
  }

  private func refused(_ reason: String) -> FileError {
    FileError(.refused, path: tree.display(path), "refused: \(reason); its source is damaged")
  }
}

/// Finds the pieces that did not arrive: in the old version, in a partial file, or elsewhere in the new file.
private struct PieceSources {
  private let old: (content: FileContent, path: [UInt8])?
  private let partialFiles: [PartialFile]
  private let makeOwn: () -> PartialFile?
  /// The pieces that the new file has already, and its temporary path.
  private lazy var own: (pieces: [Digest: FileContent.Piece], path: [UInt8])? = makeOwn().map { file in
    let present = zip(file.layout.pieces, file.present).compactMap { $1 ? ($0.digest, $0) : nil }
    return (Dictionary(present) { first, _ in first }, file.temporaryPath)
  }
  /// The piece of the old version after the last one found. Trying it first saves a search, and keeps runs together.
  private var next = 0

  init(
    old: (content: FileContent, path: [UInt8])?, partialFiles: [PartialFile],
    own: @escaping () -> PartialFile?
  ) {
    (self.old, self.partialFiles, makeOwn) = (old, partialFiles, own)
  }

  /// - Returns: the piece, and the path of a file that has it.
  mutating func find(_ item: DirectoryRecord.Item) -> (piece: FileContent.Piece, owner: [UInt8])? {
    if let (content, path) = old {
      let pieces = content.pieces
      if next == pieces.count || pieces[next].item != item, let piece = content.piece(item.digest) {
        next = pieces.partitioningIndex { $0.offset >= piece.offset }
      }
      if next < pieces.count, pieces[next].item == item {
        defer { next += 1 }
        return (pieces[next], path)
      }
    }
    for file in partialFiles {
      if let piece = file.piece(item.digest), piece.length == item.length {
        return (piece, file.temporaryPath)
      }
    }
    guard let own, let piece = own.pieces[item.digest], piece.length == item.length else { return nil }
    return (piece, own.path)
  }
}

extension UnsafeRawBufferPointer {
  /// Whether all bytes are 0.
  var isZero: Bool {
    guard let first, let baseAddress else { return true }
    return first == 0 && memcmp(baseAddress, baseAddress + 1, count - 1) == 0
  }
}
