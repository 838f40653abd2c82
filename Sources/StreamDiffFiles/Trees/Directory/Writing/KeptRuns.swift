import CLinux
import Glibc
import StreamDiffCore
import Synchronization

/// Copies pieces that a new file keeps from local files. Pieces that are adjacent in both files move together, and long runs
/// move side by side.
///
/// Every piece is checked against the SHA-256 that the new file's record lists, or against its checksum. After `copy_file_range` the check reads the
/// new file, so a write to the old one cannot slip in between the check and the copy. Otherwise it reads the buffer from
/// which the new file is written.
struct KeptRuns {
  private static let maximumRunBytes = 8 << 20
  /// A run of this size is worth another thread, and a start of the disk's writes.
  private static let longRunBytes: Int = 1 << 20

  /// The digest of every piece of zeros, except for one that ends a file.
  static let digestOfZeros: Digest = ZeroPiece.piece.digest

  /// `false` leaves a copy in the kernel unchecked. That suits a file whose readers check it, and that has no fingerprint.
  var readsBack: Bool = true
  /// Whether a copy in the kernel is hashed despite `usesChecksums`.
  var hashesKernelCopies: Bool = false
  private let tree: RootedDirectory
  private let target: RunTarget
  private let usesChecksums: Bool
  private var source: RunSource?
  /// The run that is not copied yet: its pieces with their offsets in `source`, its size, and its offset in `target`.
  private var pieces: [FileContent.Piece] = []
  private var size = 0
  private var start: UInt64 = 0
  private var fingerprint: FileFingerprint = FileFingerprint()
  private let work: OrderedWork<FileFingerprint> = OrderedWork()

  /// - Parameters:
  ///   - path: the name that `target` is to get, for error messages.
  ///   - isSynced: whether a sync follows. The disk then begins to write long runs at once.
  ///   - hasFingerprint: whether the caller needs the result of `finish`.
  ///   - usesChecksums: see `PieceReader`.
  init(
    into target: OpenFile, of path: [UInt8], in tree: RootedDirectory, isSynced: Bool = false,
    hasFingerprint: Bool = false, usesChecksums: Bool = false
  ) {
    self.tree = tree
    self.usesChecksums = usesChecksums
    self.target = RunTarget(
      target, name: tree.display(path), isSynced: isSynced, hasFingerprint: hasFingerprint)
  }

  /// Schedules the copy of a piece of the file `owner` to `offset`. Call `finish` after the last one.
  /// - Throws: as `finish`.
  mutating func add(_ piece: FileContent.Piece, of owner: [UInt8], at offset: UInt64) throws {
    let isSameFile = source?.path == owner
    if let first = pieces.first,
      !isSameFile || piece.offset != first.offset + UInt64(size) || offset != start + UInt64(size)
        || size + piece.length > Self.maximumRunBytes
    {
      try flush(isLast: false)
    }
    if !isSameFile {
      source = RunSource(
        path: owner, file: try tree.file(owner), name: tree.display(owner), changed: tree.changed(owner))
    }
    if pieces.isEmpty { start = offset }
    pieces.append(piece)
    size += piece.length
  }

  /// Copies and checks the remaining pieces.
  /// - Returns: the fingerprint of all pieces.
  /// - Throws: `FileError` `.changed` if the old file is gone or has other bytes. The new file may hold these then.
  @discardableResult
  mutating func finish() throws -> FileFingerprint {
    try flush(isLast: true)
    return fingerprint
  }

  private mutating func flush(isLast: Bool) throws {
    if let source, !pieces.isEmpty {
      let run = KeptRun(
        source: source, target: target, pieces: exchange(&pieces, with: []), size: size, start: start,
        usesChecksums: usesChecksums, readsBack: readsBack, hashesKernelCopies: hashesKernelCopies)
      size = 0
      if run.size < Self.longRunBytes {
        fingerprint.add(try run.copy())
      } else {
        work.add(isShared: !isLast) {
          defer { run.writeBehind() }
          return try run.copy()
        }
      }
    }
    while let part = try work.next(isDraining: isLast) { fingerprint.add(part) }
  }
}

private struct RunSource: Sendable {
  let path: [UInt8]
  let file: OpenFile
  let name: String
  /// The error for bytes that differ from the scanned ones.
  let changed: FileError
}

private final class RunTarget: Sendable {
  let file: OpenFile
  let name: String
  let isSynced: Bool
  let hasFingerprint: Bool
  let isKernelRefusing: Atomic<Bool> = Atomic(false)

  init(_ file: OpenFile, name: String, isSynced: Bool, hasFingerprint: Bool) {
    (self.file, self.name, self.isSynced, self.hasFingerprint) = (file, name, isSynced, hasFingerprint)
  }
}

/// Pieces that are adjacent in the old file and in the new one.
private struct KeptRun: Sendable {
  /// A shorter run does not repay the extra system calls of a copy in the kernel.
  private static let leastKernelBytes = 64 << 10
  /// XFS, Btrfs and ZFS share blocks between files if a copy starts at a block boundary in both.
  private static let blockBytes: UInt64 = 4096

  let source: RunSource
  let target: RunTarget
  let pieces: [FileContent.Piece]
  let size: Int
  /// The offset in the new file.
  let start: UInt64
  let usesChecksums: Bool
  let readsBack: Bool
  let hashesKernelCopies: Bool

  private var origin: UInt64 { pieces[0].offset }

  func copy() throws -> FileFingerprint {
    let isCopied = copyInKernel()
    if isCopied, !readsBack { return FileFingerprint() }
    let buffer = UnsafeMutableRawBufferPointer.allocate(
      byteCount: min(size, SHA256.batchBytes), alignment: 64)
    defer { buffer.deallocate() }
    var fingerprint = FileFingerprint()
    let isHashed = !usesChecksums || isCopied && hashesKernelCopies
    var rest = pieces[...]
    while let first = rest.first {
      let batch = rest.prefix { Int($0.offset - first.offset) + $0.length <= buffer.count }
      rest = rest.dropFirst(batch.count)
      let ranges = batch.map { Int($0.offset - first.offset)..<Int($0.offset - first.offset) + $0.length }
      let offset = start + (first.offset - origin)
      let room = UnsafeMutableRawBufferPointer(rebasing: buffer[..<ranges[ranges.count - 1].upperBound])
      let count =
        try isCopied
        ? target.file.read(into: room, at: offset, path: target.name)
        : source.file.read(into: room, at: first.offset, path: source.name)
      let bytes = UnsafeRawBufferPointer(room)
      guard count == room.count, matches(bytes, in: ranges, batch, isHashed: isHashed) else {
        throw source.changed
      }
      for range in ranges where target.hasFingerprint {
        fingerprint.add(bytes.bytes.extracting(range), at: offset + UInt64(range.lowerBound))
      }
      if !isCopied { try target.file.write(bytes, at: offset, path: target.name) }
    }
    return fingerprint
  }

  private func matches(
    _ bytes: UnsafeRawBufferPointer, in ranges: [Range<Int>], _ batch: ArraySlice<FileContent.Piece>,
    isHashed: Bool
  ) -> Bool {
    guard !isHashed, batch.allSatisfy({ $0.checksum != nil }) else {
      return SHA256.digests(of: bytes.bytes, in: ranges).elementsEqual(batch.lazy.map(\.digest))
    }
    return zip(ranges, batch).allSatisfy { CRC32C(bytes.bytes.extracting($0)) == $1.checksum }
  }

  func writeBehind() {
    if target.isSynced { streamdiff_write_behind(target.file.descriptor, Int(start), size) }
  }

  /// - Returns: false if the run must go through the buffer. That also reports a lasting error, with the right file's name.
  private func copyInKernel() -> Bool {
    // Between offsets that lie differently in their pages, the kernel is slower than a read and a write.
    guard !target.isKernelRefusing.load(ordering: .relaxed), size >= Self.leastKernelBytes,
      origin % Self.blockBytes == start % Self.blockBytes
    else { return false }
    var done = 0
    while done < size {
      let inBlock = (start + UInt64(done)) % Self.blockBytes
      let wanted = inBlock == 0 ? size - done : min(size - done, Int(Self.blockBytes - inBlock))
      let count = streamdiff_copy_range(
        source.file.descriptor, Int(origin) + done, target.file.descriptor, Int(start) + done, wanted)
      guard count > 0 else {
        target.isKernelRefusing.store(true, ordering: .relaxed)
        return false
      }
      done += count
    }
    return true
  }
}
