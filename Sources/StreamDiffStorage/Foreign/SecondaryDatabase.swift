import CRocksDBShims
import Glibc

/// One column family of another program's RocksDB. Its content changes only during `catchUp`.
///
/// It keeps every table file open, and the owner's unflushed writes in memory. A database with blob files, recycled WAL
/// files or no OPTIONS file is opened again for each round, which replays its WAL.
package final class SecondaryDatabase: @unchecked Sendable {  // RocksDB instances are thread-safe
  private typealias Visitor = (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Bool

  package let path: String
  /// Whether this is a secondary instance, which can catch up. Only a read-only instance reports unreadable tables.
  let follows: Bool
  private let handle: OpaquePointer?

  init(_ path: String, family: String, follows: Bool) throws(StorageError) {
    var opened: OpaquePointer?
    try Self.check(streamdiff_secondary_open(path, family, follows, &opened), path)
    self.path = path
    self.follows = follows
    handle = opened
  }

  deinit { streamdiff_secondary_close(handle) }

  /// The sequence number of the last write that is visible.
  var sequence: UInt64 { streamdiff_secondary_sequence(handle) }
  var familyID: UInt32 { streamdiff_secondary_family_id(handle) }
  var walDirectory: String { String(cString: streamdiff_secondary_wal_directory(handle)) }
  var canFollow: Bool { streamdiff_secondary_can_follow(handle) }
  /// The names of the table files at the time of the open, joined.
  var tables: String { String(cString: streamdiff_secondary_tables(handle)) }
  /// The paths of the WAL files that this instance has read, oldest first.
  var replayedLogs: [String] {
    var paths: [String] = []
    while let path = streamdiff_secondary_replayed_log(handle, paths.count) {
      paths.append(String(cString: path))
    }
    return paths
  }
  /// The names of the column families that are not read, as text.
  package var otherFamilies: String { String(cString: streamdiff_secondary_other_families(handle)) }

  func catchUp() throws(StorageError) { try Self.check(streamdiff_secondary_catch_up(handle), path) }

  /// Visits the entries with `lower <= key < upper` until `visit` returns false. The bytes are valid during the call only.
  package func scan(
    from lower: [UInt8], to upper: [UInt8]?,
    _ visit: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
  ) throws(StorageError) {
    guard upper != [] else { return }
    let bound = upper ?? []
    let error = withoutActuallyEscaping(visit) { visit in
      var visitor: Visitor = visit
      return withUnsafeMutablePointer(to: &visitor) { context in
        streamdiff_secondary_scan(handle, lower, lower.count, bound, bound.count, context) {
          context, key, keySize, value, valueSize in
          context!.assumingMemoryBound(to: Visitor.self).pointee(
            UnsafeRawBufferPointer(start: key, count: keySize),
            UnsafeRawBufferPointer(start: value, count: valueSize))
        }
      }
    }
    try Self.check(error, path)
  }

  private static func check(_ error: UnsafeMutablePointer<CChar>?, _ path: String) throws(StorageError) {
    guard let error else { return }
    defer { free(error) }
    throw StorageError(foreignStatus: String(cString: error), database: path)
  }
}
