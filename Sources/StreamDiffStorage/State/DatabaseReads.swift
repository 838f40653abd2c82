import CRocksDB
import CRocksDBShims
import StreamDiffCore

/// A RocksDB snapshot: the database at one moment.
final class DatabaseSnapshot: @unchecked Sendable {  // constant; RocksDB releases it on any thread
  private let database: Database
  let handle: OpaquePointer
  /// Options for reads of single records.
  let readOptions: OpaquePointer

  init(of database: Database) {
    self.database = database
    handle = rocksdb_create_snapshot(database.handle)
    readOptions = rocksdb_readoptions_create()
    rocksdb_readoptions_set_snapshot(readOptions, handle)
  }

  deinit {
    rocksdb_readoptions_destroy(readOptions)
    rocksdb_release_snapshot(database.handle, handle)
  }
}

/// Reads of the database with one set of options, owned by the database or by a snapshot.
struct DatabaseReads: EngineReads, @unchecked Sendable {  // constant; RocksDB locks inside
  private let database: Database
  private let options: OpaquePointer
  private let snapshot: DatabaseSnapshot?

  init(_ database: Database, _ options: OpaquePointer) {
    (self.database, self.options, snapshot) = (database, options, nil)
  }

  init(_ database: Database, at snapshot: DatabaseSnapshot) {
    (self.database, options, self.snapshot) = (database, snapshot.readOptions, snapshot)
  }

  var path: String { database.path }

  func read(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) -> Bool {
    Database.lookups.add(1)
    let slice = try database.check {
      rocksdb_get_pinned(database.handle, options, key.characters, key.count, $0)
    }
    guard let slice else { return false }
    defer { rocksdb_pinnableslice_destroy(slice) }
    var count = 0
    let value = rocksdb_pinnableslice_value(slice, &count)
    try body(UnsafeRawBufferPointer(start: value, count: count))
    return true
  }

  func read(batch keys: [[UInt8]], _ body: ([UnsafeRawBufferPointer?]) throws -> Void) throws {
    Database.lookups.add(keys.count)
    let sizes = keys.map { $0.count }
    var joined: [UInt8] = []
    joined.reserveCapacity(sizes.reduce(0, +))
    for key in keys { joined += key }
    let batch = try joined.withUnsafeBytes { joined in
      try database.check {
        streamdiff_rocksdb_read_batch(
          database.handle, options, joined.characters, sizes, keys.count, $0)
      }
    }
    defer { withExtendedLifetime(database) { streamdiff_pinned_values_destroy(batch) } }
    try body(
      keys.indices.map { index in
        var count = 0
        return streamdiff_pinned_value(batch, index, &count).map {
          UnsafeRawBufferPointer(start: $0, count: count)
        }
      })
  }

  func iterator(below upper: [UInt8]?) -> any EngineIterator {
    DatabaseIterator(database, snapshot, readTier: rocksdb_readoptions_get_read_tier(options), below: upper)
  }
}

final class DatabaseIterator: EngineIterator {
  private let database: Database
  private let snapshot: DatabaseSnapshot?
  /// RocksDB keeps pointers to the options and the bound for as long as the iterator lives.
  private let options: OpaquePointer
  private var bound: UnsafeMutableRawBufferPointer
  private let handle: OpaquePointer

  init(_ database: Database, _ snapshot: DatabaseSnapshot?, readTier: CInt, below upper: [UInt8]?) {
    self.database = database
    self.snapshot = snapshot
    options = rocksdb_readoptions_create()
    rocksdb_readoptions_set_read_tier(options, readTier)
    if let snapshot {
      rocksdb_readoptions_set_snapshot(options, snapshot.handle)
      // Blocks that a scan reads once do not displace cached ones.
      rocksdb_readoptions_set_fill_cache(options, 0)
    }
    bound = .allocate(byteCount: upper?.count ?? 0, alignment: 1)
    if let upper {
      bound.copyBytes(from: upper)
      rocksdb_readoptions_set_iterate_upper_bound(
        options, UnsafeRawBufferPointer(bound).characters, bound.count)
    }
    handle = rocksdb_create_iterator(database.handle, options)
  }

  deinit {
    rocksdb_iter_destroy(handle)
    rocksdb_readoptions_destroy(options)
    bound.deallocate()
  }

  /// Replaces the bound of an iterator that has one. Call `seek` next.
  func setBound(_ upper: [UInt8]) {
    bound.deallocate()
    bound = .allocate(byteCount: upper.count, alignment: 1)
    bound.copyBytes(from: upper)
    rocksdb_readoptions_set_iterate_upper_bound(
      options, UnsafeRawBufferPointer(bound).characters, bound.count)
  }

  func seek(_ key: UnsafeRawBufferPointer) { rocksdb_iter_seek(handle, key.characters, key.count) }

  func next() { rocksdb_iter_next(handle) }

  var isValid: Bool { rocksdb_iter_valid(handle) != 0 }

  func check() throws(StorageError) {
    try database.check { rocksdb_iter_get_error(handle, $0) }
  }

  var key: UnsafeRawBufferPointer {
    var count = 0
    let start = rocksdb_iter_key(handle, &count)
    return UnsafeRawBufferPointer(start: start, count: count)
  }

  var value: UnsafeRawBufferPointer {
    var count = 0
    let start = rocksdb_iter_value(handle, &count)
    return UnsafeRawBufferPointer(start: start, count: count)
  }
}
