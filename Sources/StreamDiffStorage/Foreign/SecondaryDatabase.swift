import CRocksDBShims
import Glibc

/// One column family of another program's RocksDB. Its content changes only during `catchUp`.
package final class SecondaryDatabase: @unchecked Sendable {  // RocksDB instances are thread-safe
  private typealias Visitor = (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Bool

  package let path: String
  private let handle: OpaquePointer?

  init(_ path: String, family: String) throws(StorageError) {
    var opened: OpaquePointer?
    try Self.check(streamdiff_secondary_open(path, family, &opened), path)
    self.path = path
    handle = opened
  }

  deinit { streamdiff_secondary_close(handle) }

  /// The sequence number of the last write that is visible.
  var sequence: UInt64 { streamdiff_secondary_sequence(handle) }
  var familyID: UInt32 { streamdiff_secondary_family_id(handle) }
  var walDirectory: String { String(cString: streamdiff_secondary_wal_directory(handle)) }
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

  /// - Throws: `.foreign` for a database that this program cannot read, `.io` if another attempt may succeed.
  private static func check(_ error: UnsafeMutablePointer<CChar>?, _ path: String) throws(StorageError) {
    guard let error else { return }
    defer { free(error) }
    let text = String(cString: error)
    guard text.hasPrefix("Invalid argument") || text.hasPrefix("Not implemented") else {
      throw StorageError(.io, path: path, text)
    }
    throw StorageError(
      .foreign, path: path,
      "\(text); the column family must exist, and use the default comparator and no custom merge operator")
  }
}
