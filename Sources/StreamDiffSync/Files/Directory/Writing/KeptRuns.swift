import CLinux
import Glibc
import StreamDiffCore

/// Copies pieces that a new file keeps from local files. Pieces that are adjacent in both files move together.
///
/// Every piece is checked against the SHA-256 that the new file's record lists. After `copy_file_range` the check reads the
/// new file, so a write to the old one cannot slip in between the check and the copy. Otherwise it reads the buffer from
/// which the new file is written.
struct KeptRuns {
  private static let maximumRunBytes = 8 << 20
  /// A shorter run does not repay the extra system calls of a copy in the kernel.
  private static let leastKernelBytes = 64 << 10
  /// XFS, Btrfs and ZFS share blocks between files if a copy starts at a block boundary in both.
  private static let blockBytes: UInt64 = 4096

  /// The digest of every piece of zeros, except for one that ends a file.
  static let digestOfZeros: Digest = {
    let zeros = [UInt8](repeating: 0, count: FastCDC.maximum)
    return SHA256.digest(Array(zeros.prefix(FastCDC.cut(zeros.span.bytes))))
  }()

  private let tree: RootedDirectory
  private let target: OpenFile
  private let path: [UInt8]
  private var source: (path: [UInt8], file: OpenFile)?
  /// The run that is not copied yet: its pieces with their offsets in `source`, its size, and its offset in `target`.
  private var pieces: [FileContent.Piece] = []
  private var size = 0
  private var start: UInt64 = 0
  private var isKernelRefusing = false
  private var buffer: [UInt8] = []

  /// - Parameter path: the name that `target` is to get, for error messages.
  init(into target: OpenFile, of path: [UInt8], in tree: RootedDirectory) {
    (self.target, self.path, self.tree) = (target, path, tree)
  }

  /// Schedules the copy of a piece of the file `owner` to `offset`. Call `flush` after the last one.
  /// - Throws: as `flush`.
  mutating func add(
    _ piece: FileContent.Piece, of owner: [UInt8], at offset: UInt64,
    noting fingerprint: inout FileFingerprint?
  ) throws {
    let isSameFile = source?.path == owner
    if let first = pieces.first,
      !isSameFile || piece.offset != first.offset + UInt64(size) || offset != start + UInt64(size)
        || size + piece.length > Self.maximumRunBytes
    {
      try flush(noting: &fingerprint)
    }
    if !isSameFile { source = (owner, try tree.file(owner)) }
    if pieces.isEmpty { start = offset }
    pieces.append(piece)
    size += piece.length
  }

  /// Copies and checks the scheduled pieces, and adds them to `fingerprint`.
  /// - Throws: `FileError` `.changed` if the old file is gone or has other bytes. The new file may hold these then.
  mutating func flush(noting fingerprint: inout FileFingerprint?) throws {
    guard let (owner, file) = source, let origin = pieces.first?.offset else { return }
    let isCopied = copyInKernel(from: file, at: origin)
    var room = exchange(&buffer, with: [])
    let needed = min(size, SHA256.batchBytes)
    if room.count < needed { room = [UInt8](repeating: 0, count: needed) }
    var rest = pieces[...]
    while let first = rest.first {
      let batch = rest.prefix { Int($0.offset - first.offset) + $0.length <= needed }
      rest = rest.dropFirst(batch.count)
      let ranges = batch.map { Int($0.offset - first.offset)..<Int($0.offset - first.offset) + $0.length }
      let offset = start + (first.offset - origin)
      try room.withUnsafeMutableBytes { room in
        let room = UnsafeMutableRawBufferPointer(rebasing: room[..<ranges[ranges.count - 1].upperBound])
        let count =
          try isCopied
          ? target.read(into: room, at: offset, path: tree.display(path))
          : file.read(into: room, at: first.offset, path: tree.display(owner))
        let bytes = UnsafeRawBufferPointer(room)
        guard count == room.count,
          SHA256.digests(of: bytes.bytes, in: ranges).elementsEqual(batch.lazy.map(\.digest))
        else { throw tree.changed(owner) }
        for range in ranges {
          fingerprint?.add(bytes.bytes.extracting(range), at: offset + UInt64(range.lowerBound))
        }
        if !isCopied { try target.write(bytes, at: offset, path: tree.display(path)) }
      }
    }
    buffer = room
    pieces.removeAll(keepingCapacity: true)
    size = 0
  }

  /// - Returns: false if the run must go through the buffer. That also reports a lasting error, with the right file's name.
  private mutating func copyInKernel(from file: OpenFile, at origin: UInt64) -> Bool {
    // Between offsets that lie differently in their pages, the kernel is slower than a read and a write.
    guard !isKernelRefusing, size >= Self.leastKernelBytes,
      origin % Self.blockBytes == start % Self.blockBytes
    else { return false }
    var done = 0
    while done < size {
      let inBlock = (start + UInt64(done)) % Self.blockBytes
      let wanted = inBlock == 0 ? size - done : min(size - done, Int(Self.blockBytes - inBlock))
      let count = streamdiff_copy_range(
        file.descriptor, Int(origin) + done, target.descriptor, Int(start) + done, wanted)
      guard count > 0 else {
        isKernelRefusing = true
        return false
      }
      done += count
    }
    return true
  }
}
