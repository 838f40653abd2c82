import CLinux
import Glibc
import StreamDiffCore

/// Copies of a source's files that have no names yet, so that a push which fails or is killed leaves nothing. They are known by
/// their stamps, which lets the copying begin before the scan knows their content.
struct UnnamedCopies: Sendable {
  private struct Original: Hashable {
    let path: [UInt8]
    let stamp: FileStamp
  }

  private static let bufferBytes: Int = 1 << 20
  /// What one call copies, so that a cancellation is noticed soon.
  private static let stepBytes: Int = 8 << 20

  private let directory: String
  private var pack: OpenFile?
  private var packBytes: UInt64 = 0
  private var packed: [Original: UInt64] = [:]
  private var files: [Original: OpenFile] = [:]
  /// The disk space that they take.
  private(set) var bytes: UInt64 = 0

  /// - Parameter directory: any on the file system of the `KeptBase`.
  init(in directory: String) { self.directory = directory }

  // MARK: Copying

  /// Joins small files in one pack, and leaves out those that have another stamp by now. Blocks.
  mutating func pack(
    _ small: [(path: [UInt8], stamp: FileStamp)], in tree: RootedDirectory, isCancelled: () -> Bool
  ) throws {
    precondition(pack == nil, "there is a pack already")
    guard small.count >= CopyPolicy.leastPackedFiles else { return }
    let target = try create()
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.bufferBytes, alignment: 64)
    defer { buffer.deallocate() }
    var offsets: [Original: UInt64] = [:]
    var written: UInt64 = 0
    var filled: Int = 0
    func flush() throws {
      if isCancelled() { throw CancellationError() }
      try target.write(UnsafeRawBufferPointer(rebasing: buffer[..<filled]), at: written, path: directory)
      written += UInt64(exchange(&filled, with: 0))
    }
    for (path, stamp) in small {
      let size = Int(stamp.size)
      if filled + size > buffer.count { try flush() }
      let room = UnsafeMutableRawBufferPointer(rebasing: buffer[filled..<filled + size])
      guard let file = try? tree.file(path), (try? file.read(into: room, at: 0, path: "")) == size,
        Self.has(stamp, file)
      else { continue }
      offsets[Original(path: path, stamp: stamp)] = written + UInt64(filled)
      filled += size
    }
    try flush()
    (pack, packed, packBytes) = (target, offsets, written)
    bytes += written
  }

  /// Copies one file in the kernel, which shares blocks where the file system can. It leaves out a file with holes. Blocks.
  mutating func copy(_ path: [UInt8], _ stamp: FileStamp, in tree: RootedDirectory, isCancelled: () -> Bool)
    throws
  {
    let size = Int(stamp.size)
    guard let source = try? tree.file(path), lseek(source.descriptor, 0, Self.seekHole) == size else {
      return
    }
    let target = try create()
    var done: Int = 0
    while done < size {
      if isCancelled() { throw CancellationError() }
      let count = streamdiff_copy_range(
        source.descriptor, done, target.descriptor, done, min(size - done, Self.stepBytes))
      if count > 0 {
        done += count
        continue
      }
      // Between two file systems.
      var offset = off_t(done)
      guard lseek(target.descriptor, offset, SEEK_SET) == offset else { return }
      let sent = sendfile(target.descriptor, source.descriptor, &offset, min(size - done, Self.stepBytes))
      guard sent > 0 else { return }
      done += sent
    }
    guard Self.has(stamp, source) else { return }
    files[Original(path: path, stamp: stamp)] = target
    bytes += stamp.size
  }

  /// SEEK_HOLE, which Swift does not import.
  private static let seekHole: Int32 = 4

  private static func has(_ stamp: FileStamp, _ file: OpenFile) -> Bool {
    (try? file.status(path: "")).map(FileStamp.init) == stamp
  }

  private func create() throws(FileError) -> OpenFile {
    guard let file = OpenFile.opening(directory, PendingFile.unnamed | O_RDWR) else {
      throw .system("create", path: directory)
    }
    return file
  }

  // MARK: Naming

  /// Gives the copies of wanted files their names in a `KeptBase`, and takes them out of `wanted`. Blocks.
  func supply(_ wanted: inout [[UInt8]: DirectoryEntry], in copy: OpenFile) {
    var places: [[UInt8]: KeptPack.Place] = [:]
    for (name, entry) in wanted {
      guard let stamp = entry.stamp, let content = entry.file, content.size == stamp.size else { continue }
      let original = Original(path: entry.path, stamp: stamp)
      if let offset = packed[original] { places[name] = KeptPack.Place(offset: offset, size: stamp.size) }
      // In the copy, zeros become holes.
      guard let file = files[original],
        !content.pieces.contains(where: { $0.digest == KeptRuns.digestOfZeros })
      else { continue }
      if Self.link(file, as: name, in: copy) { wanted[name] = nil }
    }
    guard let pack else { return }
    let finished = KeptPack(places: places, bytes: packBytes)
    _ = finished.supplies(&wanted) {
      let written: Void? = try? pack.write(finished.table, at: packBytes, path: directory)
      return written != nil && Self.link(pack, as: finished.name, in: copy)
    }
  }

  private static func link(_ file: OpenFile, as name: [UInt8], in copy: OpenFile) -> Bool {
    withCString(name) {
      linkat(AT_FDCWD, "/proc/self/fd/\(file.descriptor)", copy.descriptor, $0, AT_SYMLINK_FOLLOW)
    } == 0
  }
}
