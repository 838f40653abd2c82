/// The ordered key-value store under the state: RocksDB in production, and in tests also one in memory that simulates
/// failures. One test suite checks both against this contract.
///
/// - A batch is atomic: no read and no crash shows a part of it.
/// - A crash, of the process or of the machine, loses a suffix of the batches written since the last
///   flush that returned; nothing before it.
/// - A write or a flush that fails is final: later ones fail, and what was not flushed is lost when the engine
///   closes. Until then everything written can be read.
/// - A failed read is an error of that read only.
/// - Views and iterators keep the engine open: it closes, and releases its lock, with the last of them.
///
/// One thread at a time writes batches; all other calls may come from any thread.
public protocol StateEngine: AnyObject, Sendable {
  /// The directory, for error messages.
  var path: String { get }
  /// Reads the latest records, including those written after this call.
  var latest: any EngineReads { get }
  /// Reads the latest records from memory only; throws `.notCached` if a read needs the disk.
  var cached: any EngineReads { get }
  /// Reads the records as they are now, without later changes.
  func readView() -> any EngineReads
  func makeBatch() -> any EngineBatch
  /// - Parameter batch: made by this engine.
  func write(_ batch: any EngineBatch, _ point: ChangePoint) throws(StorageError)
  /// Makes everything written so far durable.
  func flush(_ point: SyncPoint) throws(StorageError)
  /// Allows the engine to rewrite its files in the background. Before this call it only adds files, so that a damaged
  /// one does not end writes.
  func startCompaction() throws(StorageError)
  /// Checks whether background work failed since the last write.
  /// - Throws: the error that the next write would throw.
  func checkBackground() throws(StorageError)
}

/// The records of an engine, latest or at one moment.
public protocol EngineReads: Sendable {
  /// The directory, for error messages.
  var path: String { get }
  /// Reads one record and lends its value.
  /// - Returns: whether the record exists; if not, `body` is not called.
  func read(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) -> Bool
  /// Reads records in any order of keys, and lends their values together; `nil` for a key without a record. It is meant for
  /// bulk transfers, so an engine should not cache what it reads.
  func read(batch keys: [[UInt8]], _ body: ([UnsafeRawBufferPointer?]) throws -> Void) throws
  /// - Parameter upper: the iterator ends before this key. Without it, the step after the last wanted record passes over all
  ///   deleted records that follow.
  func iterator(below upper: [UInt8]?) -> any EngineIterator
}

/// Iterates over records in bytewise order of their keys. Used by one thread, and released before any waiting.
public protocol EngineIterator: AnyObject {
  /// Moves to the first record at or after `key`.
  func seek(_ key: UnsafeRawBufferPointer)
  /// Moves to the next record.
  func next()
  /// Whether there is a current record. If not, `check` tells the end from a failed read.
  var isValid: Bool { get }
  func check() throws(StorageError)
  /// The current record's key; invalid after the next move.
  var key: UnsafeRawBufferPointer { get }
  /// The current record's value; invalid after the next move.
  var value: UnsafeRawBufferPointer { get }
}

/// Changes that become visible, and later durable, together. The last change of a key counts.
public protocol EngineBatch: AnyObject {
  /// Approximate size of the batch when written.
  var byteCount: Int { get }
  /// Writes a record whose value is `head` followed by `rest`.
  func put(_ key: UnsafeRawBufferPointer, _ head: UnsafeRawBufferPointer, _ rest: UnsafeRawBufferPointer)
  func put(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer)
  func delete(_ key: UnsafeRawBufferPointer)
  /// Deletes a range of keys, at a cost that does not depend on their number.
  func delete(from lower: [UInt8], below upper: [UInt8])
}

extension EngineReads {
  public func iterator() -> any EngineIterator { iterator(below: nil) }

  public func read(batch keys: [[UInt8]], _ body: ([UnsafeRawBufferPointer?]) throws -> Void) throws {
    var copies = CopiedValues()
    for key in keys {
      if try !key.withUnsafeBytes({ try read($0) { copies.append($0) } }) { copies.append(nil) }
    }
    try copies.take(body)
  }

  /// An iterator that ends with a keyspace's records in one area.
  func iterator(in area: StoreKey.Area, _ keyspace: UInt32) -> any EngineIterator {
    iterator(below: StoreKey.end(of: StoreKey.prefix(area, keyspace)))
  }

  /// - Returns: the result of `body`; `nil` if there is no record.
  func get<R>(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> R
  ) throws(StorageError) -> R? {
    var result: R?
    _ = try read(key) { (value) throws(StorageError) in result = try body(value) }
    return result
  }
}

extension EngineBatch {
  /// Deletes a keyspace's entries, digest records and Merkle leaves.
  func deleteKeyspace(_ id: UInt32) {
    for area in StoreKey.Area.allCases {
      let prefix = StoreKey.prefix(area, id)
      delete(from: prefix, below: StoreKey.end(of: prefix))
    }
  }

  package func put(_ key: [UInt8], _ value: [UInt8]) {
    key.withBytes { key in value.withBytes { put(key, $0) } }
  }

  package func delete(_ key: [UInt8]) { key.withBytes { delete($0) } }
}
