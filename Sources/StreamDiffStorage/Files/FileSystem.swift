import StreamDiffCore

/// Every call that makes something durable, by name. Each name is used in one call only. Tests leave out each call in
/// turn and see that something is lost, and fail each call and see that the replica stops.
public enum SyncPoint: String, CaseIterable, Hashable, Sendable {
  /// A record of the log. Nothing is acknowledged before it.
  case logRecord
  /// The header of a segment, before its rename makes it part of the log.
  case logSegmentHeader
  /// The log directory, after a segment appeared in it. No record is written to the segment before.
  case logSegmentAppeared
  /// The record that ends a segment, written after its successor exists. From then on a missing successor is noticed.
  case logSegmentSeal
  /// The log directory, after a segment was renamed or removed, and before its file is reused.
  case logSegmentDropped
  /// The log directory at the start, since an earlier process may not have synced the names in it.
  case recoveredDirectory
  /// The end of the log at the start: records that an earlier process may not have synced, and zeros over a torn one.
  case recoveredSegment
  /// The zeros of a spare segment, so that no sync of a record or header waits for them.
  case logSpare
  /// The new content of a small file, before its rename.
  case replacedFile
  /// The directory of a small file, after its rename.
  case replacedFileDirectory
  /// The parent of a directory that is needed, whoever created it.
  case createdDirectory
  /// The state's files, before the log that they cover is dropped.
  case stateFlush
  /// Pieces that were appended to a pack, before a record names them.
  case packData
  /// The directory of a new pack, before a record names it.
  case packName
}

/// Every call that changes files, by name. Each name is used in one call only. Tests fail each call, also for lack of
/// space.
public enum ChangePoint: String, CaseIterable, Hashable, Sendable {
  case logRecordWrite
  case logSegmentHeaderWrite
  case logSegmentAppear
  case logSegmentSealWrite
  case logSegmentRecycle
  case logSegmentRemove
  /// A new segment for which no spare was ready.
  case logSegmentCreate
  case logSegmentAllocate
  /// The end of the log, after a torn record was cut off.
  case recoveredSegmentWrite
  case spareCreate
  case spareFill
  case spareAppear
  /// The removal of an unfinished spare.
  case spareAbandon
  /// The removal of unusable files of an earlier process.
  case spareLeftover
  case replacedFileCreate
  case replacedFileWrite
  case replacedFileRename
  /// A batch of the state.
  case stateBatch
  /// A batch of a copy of another replica's state.
  case stateCopyBatch
  /// Merkle leaves, beside the batches of entries.
  case stateLeaves
  /// The record of a new state's format.
  case stateFormat
  case packCreate
  case packWrite
  /// A further name of a pack: for the state, a snapshot or a copy.
  case packLink
  /// The digest records of pieces that a collection has moved.
  case packMove
  case packRemove
}

public enum FileMode: Hashable, Sendable {
  case read
  /// Read and write a file that exists.
  case write
  /// Read and write a new file, or an existing one that is emptied first.
  case replace(ChangePoint)
}

/// An open file. Closed with the last reference.
///
/// Offsets and sizes are bytes. Calls on different ranges may run on different threads.
public protocol File: AnyObject, Sendable {
  var path: String { get }
  func size() throws(StorageError) -> UInt64
  /// Fills `buffer` from `offset` on, up to the end of the file.
  /// - Returns: the number of bytes read; less than the buffer's size only at the end of the file.
  func read(into buffer: UnsafeMutableRawBufferPointer, at offset: UInt64) throws(StorageError) -> Int
  /// Writes all of `bytes`. Durable only after `sync`.
  func write(_ bytes: UnsafeRawBufferPointer, at offset: UInt64, _ point: ChangePoint) throws(StorageError)
  /// Like `write`, for bytes that lie in several parts.
  func write(gathering parts: [UnsafeRawBufferPointer], at offset: UInt64, _ point: ChangePoint)
    throws(StorageError)
  /// Reserves the first `bytes` of the file on disk. Parts not written yet read as zeros.
  func allocate(_ bytes: UInt64, _ point: ChangePoint) throws(StorageError)
  /// Makes all earlier writes durable. A failure is final: the earlier writes may be lost.
  func sync(_ point: SyncPoint) throws(StorageError)
}

/// Locks a directory until the last reference is released.
public protocol FileLock: AnyObject, Sendable {}

/// Size and free space of the file system that holds a path, in bytes.
public struct DiskSpace: Hashable, Sendable {
  public var total: UInt64
  /// Bytes that an unprivileged process may still use.
  public var available: UInt64

  public init(total: UInt64, available: UInt64) {
    self.total = total
    self.available = available
  }
}

/// The file operations that Storage uses. Every call that makes something durable goes through this protocol, so that
/// tests can drop unsynced writes, tear a write and fail any call.
public protocol FileSystem: Sendable {
  func open(_ path: String, _ mode: FileMode) throws(StorageError) -> any File
  /// Creates one directory; an existing one is no error. Durable after `syncDirectory` of its parent.
  func makeDirectory(_ path: String) throws(StorageError)
  /// Names in a directory, in any order, without "." and "..".
  func list(_ directory: String) throws(StorageError) -> [String]
  /// Atomic; replaces a file at `new`. Durable after `syncDirectory`.
  func rename(_ old: String, to new: String, _ point: ChangePoint) throws(StorageError)
  /// Follows symbolic links, whether the target exists or not. Other paths are returned unchanged.
  func target(of path: String) throws(StorageError) -> String
  /// Gives `path` the mode of the file at `old`, and its owner as far as the system permits.
  func copyPermissions(of old: String, to path: String) throws(StorageError)
  /// Takes all rights from the group and from others. It follows a link, and leaves anything but a directory alone.
  /// - Returns: whether the path leads to a directory that is private now.
  func makePrivate(directory: String) -> Bool
  /// Gives a file a second name, by a hard link. Durable after `syncDirectory`.
  func link(_ path: String, to new: String, _ point: ChangePoint) throws(StorageError)
  func remove(_ path: String, _ point: ChangePoint) throws(StorageError)
  func syncDirectory(_ path: String, _ point: SyncPoint) throws(StorageError)
  /// Takes the lock at `path`, creating the file. Fails at once with `.locked` when another holds it.
  func lock(_ path: String) throws(StorageError) -> any FileLock
  func space(at path: String) throws(StorageError) -> DiskSpace
}

extension FileSystem {
  /// The default for file systems without links.
  public func target(of path: String) throws(StorageError) -> String { path }

  /// The default for file systems without hard links.
  public func link(_ path: String, to new: String, _ point: ChangePoint) throws(StorageError) {
    throw StorageError(.unwritable, path: new, "this file system has no hard links")
  }

  /// The default for file systems without modes.
  public func copyPermissions(of old: String, to path: String) throws(StorageError) {}
  public func makePrivate(directory: String) -> Bool { true }

  /// Creates a directory and its parents durably; existing ones are no error.
  public func createDirectory(_ path: String) throws(StorageError) {
    var prefix = path.hasPrefix("/") ? "" : "."
    let parts = path.split(separator: "/")
    for (index, part) in parts.enumerated() {
      let parent = prefix.isEmpty ? "/" : prefix
      prefix += "/" + part
      try makeDirectory(prefix)
      // Also for an existing directory: the process that created it may have been killed before it synced.
      do throws(StorageError) {
        try syncDirectory(parent, .createdDirectory)
      } catch  where error.code == .unwritable && index < parts.count - 1 {
        // An ancestor that we may not even open was not created by us.
      }
    }
  }

  /// Names in a directory, without a volume's `lost+found`; empty if the directory does not exist.
  public func names(in directory: String) throws(StorageError) -> [String] {
    do throws(StorageError) {
      return try list(directory).filter { $0 != Volume.lostAndFound }
    } catch  where error.code == .notFound {
      return []
    }
  }

  /// Reads a small file completely.
  /// - Returns: `nil` if there is no such file.
  /// - Throws: `.tooLarge` for more than `limit` bytes.
  public func readFile(_ path: String, limit: Int) throws(StorageError) -> [UInt8]? {
    let file: any File
    do {
      file = try open(path, .read)
    } catch  where error.code == .notFound {
      return nil
    }
    let size = try file.size()
    guard size <= limit else { throw StorageError(.tooLarge, path: path, "\(size) bytes, expected \(limit)") }
    var bytes = [UInt8](repeating: 0, count: Int(size))
    let count = try bytes.withMutableBytes { (buffer) throws(StorageError) -> Int in
      try file.read(into: buffer, at: 0)
    }
    bytes.removeSubrange(count...)
    return bytes
  }

  /// Replaces a small file atomically: after a crash the file has its old or its new content. A link is kept and its
  /// target replaced; the mode is kept.
  public func replaceFile(_ path: String, with bytes: [UInt8]) throws(StorageError) {
    let path = try target(of: path)
    let temporary = path + ".new"
    let file = try open(temporary, .replace(.replacedFileCreate))
    // Before the file has content that others may not read.
    try copyPermissions(of: path, to: temporary)
    try bytes.withBytes { (buffer) throws(StorageError) in try file.write(buffer, at: 0, .replacedFileWrite) }
    try file.sync(.replacedFile)
    try renameDurably(temporary, to: path)
  }

  /// Renames within one directory, and syncs that directory.
  package func renameDurably(_ temporary: String, to path: String) throws(StorageError) {
    try rename(temporary, to: path, .replacedFileRename)
    let directory = path.utf8.lastIndex(of: UInt8(ascii: "/")).map { String(path[..<$0]) } ?? "."
    try syncDirectory(directory.isEmpty ? "/" : directory, .replacedFileDirectory)
  }
}
