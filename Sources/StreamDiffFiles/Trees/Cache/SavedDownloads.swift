import Glibc
package import StreamDiffCore
import Synchronization

/// The bytes of stored objects that an unfinished pull has received, for its next round or process. Each file holds one
/// extent of an object, and is named `OWNER-OBJECT-OFFSET.download`. Calls block.
///
/// The files need no sync and no lock, because the reader checks their bytes as it does those from the storage. A failure
/// to save or read them only costs traffic.
package final class SavedDownloads: Sendable {
  private struct Extent {
    let object: Digest
    var range: Range<Int>
    let spill: SpillFile
    /// `nil` for a file without a name, which ends with the process.
    let path: String?
  }

  private struct State {
    /// The least recently used is first.
    var extents: [Extent] = []
    var pinned: Set<Digest> = []
    var isClosed: Bool = false

    mutating func remove(at index: Int) {
      if let path = extents.remove(at: index).path { unlink(PathText.cString(path)) }
    }
  }

  /// Several times what a pull has requested and not yet written.
  package static let standardBytes: Int = 64 << 20
  /// Each takes a file descriptor.
  private static let maximumExtents: Int = 64
  private static let readBytes: Int = 256 << 10
  /// After so many seconds, any pull removes the files of another destination.
  private static let lifetime: Int = 7 * 86400
  private static let suffix: String = ".download"

  private let owner: String
  private let directories: [String]
  private let spool: SpoolSpace
  private let maximumBytes: Int
  private let state: Mutex<State> = Mutex(State())

  /// Opens what earlier pulls to `destination` have left.
  /// - Parameters:
  ///   - directories: a new file goes into the first one that exists and is writable.
  ///   - spool: takes unnamed files if none is.
  package init(
    for destination: String, in directories: [String], or spool: SpoolSpace, bytes: Int = standardBytes
  ) {
    owner = String(SHA256.digest(PathText.bytes(destination)).description.prefix(16))
    self.directories = directories
    self.spool = spool
    maximumBytes = bytes
    let found = directories.flatMap(extents).sorted { $0.modified < $1.modified }
    state.withLock { $0.extents = found.map(\.extent) }
  }

  /// Exempts an object from the limits, except that of the free space.
  package func pin(_ object: Digest) { state.withLock { _ = $0.pinned.insert(object) } }

  /// Saves bytes of an object that has `size` bytes in all.
  package func add(_ bytes: [UInt8], at offset: Int, of object: Digest, size: Int) {
    state.withLock { state in
      guard !state.isClosed, !bytes.isEmpty else { return }
      let adjoining = state.extents.lastIndex {
        $0.object == object && $0.range.lowerBound <= offset && offset <= $0.range.upperBound
      }
      guard let index = adjoining ?? begin(offset..<size, of: object, &state) else { return }
      var extent = state.extents.remove(at: index)
      let fresh = bytes.dropFirst(extent.range.upperBound - offset)
      let isWritten =
        (try? fresh.withUnsafeBytes {
          try extent.spill.file.write($0, at: UInt64(extent.range.count), path: extent.spill.path)
        }) != nil
      extent.range = extent.range.lowerBound..<extent.range.upperBound + fresh.count
      state.extents.append(extent)
      if !isWritten { state.remove(at: state.extents.count - 1) }
    }
  }

  /// Passes the saved beginning of a range to `take`, in parts.
  /// - Returns: the end of the gap that follows it, at most that of `range`.
  package func read(_ range: Range<Int>, of object: Digest, _ take: ([UInt8]) -> Void) -> Int {
    state.withLock { state in
      var position = range.lowerBound
      while position < range.upperBound,
        let index = state.extents.lastIndex(where: { $0.object == object && $0.range.contains(position) })
      {
        let extent = state.extents[index]
        let end = min(position + Self.readBytes, extent.range.upperBound, range.upperBound)
        let start = extent.range.lowerBound
        guard let bytes = try? extent.spill.bytes(in: position - start..<end - start) else {
          state.remove(at: index)
          continue
        }
        state.extents.append(state.extents.remove(at: index))
        take(bytes)
        position = end
      }
      let later = state.extents.filter { $0.object == object && $0.range.lowerBound > position }
      return later.reduce(range.upperBound) { min($0, $1.range.lowerBound) }
    }
  }

  package func discard(_ object: Digest) {
    state.withLock { state in
      while let index = state.extents.lastIndex(where: { $0.object == object }) { state.remove(at: index) }
    }
  }

  /// Removes all files, and saves nothing more.
  package func close() {
    state.withLock { state in
      state.isClosed = true
      for index in state.extents.indices.reversed() { state.remove(at: index) }
    }
  }

  /// Adds an empty extent that may grow to `range`, and removes the oldest ones beyond the limits.
  /// - Returns: its index; `nil` if it could take over a quarter of the free space.
  private func begin(_ range: Range<Int>, of object: Digest, _ state: inout State) -> Int? {
    guard range.count <= fileSizeLimit, let extent = create(at: range.lowerBound, of: object) else {
      return nil
    }
    let share = Int(extent.spill.freeBytes / 4)
    while !state.pinned.contains(object) {
      let removable = state.extents.indices.filter { !state.pinned.contains(state.extents[$0].object) }
      let bytes = removable.reduce(range.count) { $0 + state.extents[$1].range.count }
      let fits = bytes <= min(maximumBytes, share) && removable.count < Self.maximumExtents
      guard !fits, let oldest = removable.first else { break }
      state.remove(at: oldest)
    }
    state.extents.append(extent)
    if range.count <= share { return state.extents.count - 1 }
    state.remove(at: state.extents.count - 1)
    return nil
  }

  private func create(at offset: Int, of object: Digest) -> Extent? {
    for directory in directories {
      let path = "\(directory)/\(owner)-\(object)-\(offset)\(Self.suffix)"
      guard let file = OpenFile.opening(path, O_RDWR | O_CREAT | O_EXCL) else { continue }
      let spill = SpillFile(file, path: path)
      return Extent(object: object, range: offset..<offset, spill: spill, path: path)
    }
    guard let spill = try? spool.makeFile(for: maximumBytes) else { return nil }
    return Extent(object: object, range: offset..<offset, spill: spill, path: nil)
  }

  private func extents(in directory: String) -> [(extent: Extent, modified: UInt64)] {
    let names = (try? RootedDirectory(directory: directory).names(in: [])) ?? []
    return names.filter { $0.suffix(Self.suffix.count).elementsEqual(Self.suffix.utf8) }
      .compactMap { reopen(PathText.string($0), in: directory) }
  }

  private func reopen(_ name: String, in directory: String) -> (extent: Extent, modified: UInt64)? {
    let words = name.dropLast(Self.suffix.count).split(separator: "-")
    guard words.count == 3, let object = Digest(hex: words[1]), let offset = UInt32(words[2]) else {
      return nil
    }
    let path = "\(directory)/\(name)"
    guard let file = OpenFile.opening(path, O_RDWR | O_NOFOLLOW | O_NONBLOCK), let status = file.ownStatus,
      status.st_nlink == 1, let size = UInt32(exactly: status.st_size)
    else { return nil }
    guard words[0] == owner else {
      if status.st_mtim.tv_sec < time(nil) - Self.lifetime { unlink(PathText.cString(path)) }
      return nil
    }
    let range = Int(offset)..<Int(offset) + Int(size)
    let extent = Extent(object: object, range: range, spill: SpillFile(file, path: path), path: path)
    return (extent, FileStamp(status).modified)
  }
}
