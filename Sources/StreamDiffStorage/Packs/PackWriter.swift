import StreamDiffCore
import Synchronization

/// Appends to one pack after the other. It never continues a pack of an earlier process, or one that it failed to write.
final class PackWriter: Sendable {
  /// Where the first of the appended bytes is.
  struct Start: Sendable {
    let pack: UInt32
    let offset: UInt32
  }

  /// Each append begins a new sector, so that a torn write cannot reach bytes that are durable.
  private static let alignment: UInt64 = 4096

  private let files: PackFiles
  private let packBytes: UInt64
  private let reserve: UInt64
  /// Where the next append goes; `nil` if it begins a new pack.
  private let next: Mutex<Start?> = Mutex(nil)
  private let commits: Mutex<Void> = Mutex(())

  /// - Parameters:
  ///   - packBytes: the size from which a pack takes no further append.
  ///   - reserve: the disk space that an append has to leave free.
  init(_ files: PackFiles, packBytes: UInt64, reserve: UInt64) {
    self.files = files
    self.packBytes = packBytes
    self.reserve = reserve
  }

  var currentPack: UInt32? { next.withLock { $0?.pack } }

  /// Makes the bytes and the name of their pack durable. Several appends may run at once.
  func append(_ bytes: [UInt8]) throws(StorageError) -> Start {
    try bytes.withBytes { (bytes) throws(StorageError) in try append(gathering: [bytes]) }
  }

  func append(gathering parts: [UnsafeRawBufferPointer], shared: SharedSync? = nil) throws(StorageError)
    -> Start
  {
    let count: Int = parts.reduce(0) { $0 + $1.count }
    let space: DiskSpace = try files.fileSystem.space(at: files.directory)
    guard space.total == 0 || space.available >= reserve + UInt64(count) else {
      throw StorageError(.noSpace, path: files.directory, "the remaining disk space is reserved for the log")
    }
    let start: Start = try claim(count)
    do throws(StorageError) {
      try files.write(parts, at: UInt64(start.offset), to: files.path(of: start.pack), shared: shared)
    } catch {
      next.withLock { if $0?.pack == start.pack { $0 = nil } }
      throw error
    }
    return start
  }

  /// Appends, and then lets `commit` write the records that name the bytes.
  func append(
    _ bytes: [UInt8], thenCommit commit: (Result<Start, StorageError>) throws(StorageError) -> Void
  ) throws(StorageError) {
    try commits.withLock { (_) throws(StorageError) in
      try commit(Result { () throws(StorageError) in try append(bytes) })
    }
  }

  /// Ends the current pack, after a commit that is in progress.
  func close() { commits.withLock { _ in next.withLock { $0 = nil } } }

  private func claim(_ count: Int) throws(StorageError) -> Start {
    try next.withLock { (next) throws(StorageError) in
      let start: Start = if let open = next { open } else { Start(pack: try files.create(), offset: 0) }
      let end: UInt64 = UInt64(start.offset) + UInt64(count)
      files.grow(start.pack, to: end)
      let aligned: UInt64 = (end + Self.alignment - 1) / Self.alignment * Self.alignment
      next = end < packBytes ? Start(pack: start.pack, offset: UInt32(aligned)) : nil
      return start
    }
  }
}
