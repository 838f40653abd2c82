import StreamDiffCore
import Synchronization

/// Appends to one pack after the other. It never continues a pack of an earlier process, or one that it failed to write.
final class PackWriter: Sendable {
  /// Where the first of the appended bytes is.
  struct Start: Sendable {
    let pack: UInt32
    let offset: UInt32
  }

  private struct Current {
    let pack: UInt32
    let file: any File
    var end: UInt64 = 0
  }

  /// Each append begins a new sector, so that a torn write cannot reach bytes that are durable.
  private static let alignment: UInt64 = 4096

  private let files: PackFiles
  private let packBytes: UInt64
  private let reserve: UInt64
  private let current: Mutex<Current?> = Mutex(nil)

  /// - Parameters:
  ///   - packBytes: the size from which a pack takes no further append.
  ///   - reserve: the disk space that an append has to leave free.
  init(_ files: PackFiles, packBytes: UInt64, reserve: UInt64) {
    self.files = files
    self.packBytes = packBytes
    self.reserve = reserve
  }

  /// Makes the bytes and the name of their pack durable, and then lets `commit` write the records that name them.
  func append(
    _ bytes: [UInt8], thenCommit commit: (Result<Start, StorageError>) throws(StorageError) -> Void
  ) throws(StorageError) {
    try current.withLock { (current) throws(StorageError) in
      let start: Result<Start, StorageError>
      do throws(StorageError) { start = .success(try write(bytes, to: &current)) } catch {
        start = .failure(error)
      }
      try commit(start)
    }
  }

  /// Ends the current pack. Once this returns, no further record will name a pack that this writer had created.
  func close() { current.withLock { $0 = nil } }

  private func write(_ bytes: [UInt8], to current: inout Current?) throws(StorageError) -> Start {
    let space: DiskSpace = try files.fileSystem.space(at: files.directory)
    guard space.total == 0 || space.available >= reserve + UInt64(bytes.count) else {
      throw StorageError(.noSpace, path: files.directory, "the remaining disk space is reserved for the log")
    }
    var pack: Current = if let open = current.take() { open } else { try create() }
    let offset: UInt64 = (pack.end + Self.alignment - 1) / Self.alignment * Self.alignment
    pack.end = offset + UInt64(bytes.count)
    files.setSize(pack.end, of: pack.pack)
    do throws(StorageError) {
      try bytes.withBytes { (bytes) throws(StorageError) in try pack.file.write(bytes, at: offset, .packWrite)
      }
      try pack.file.sync(.packData)
      if offset == 0 { try files.syncNames(in: files.directory) }
    } catch {
      if offset == 0 { try? files.remove(pack.pack) }
      throw error
    }
    if pack.end < packBytes { current = pack }
    return Start(pack: pack.pack, offset: UInt32(offset))
  }

  private func create() throws(StorageError) -> Current {
    let (pack, file): (UInt32, any File) = try files.create()
    return Current(pack: pack, file: file)
  }
}
