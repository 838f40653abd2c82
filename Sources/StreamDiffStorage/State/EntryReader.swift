import StreamDiffCore

/// Point reads of one keyspace, each value checked against its digest.
struct EntryReader {
  private let reads: any EngineReads
  private let keyspace: KeyspaceRecord

  init(_ reads: any EngineReads, _ keyspace: KeyspaceRecord) {
    self.reads = reads
    self.keyspace = keyspace
  }

  func get(_ key: [UInt8]) throws(StorageError) -> [UInt8]? {
    do { return try read(key) } catch { throw error.affecting(key, in: keyspace) }
  }

  private func read(_ key: [UInt8]) throws(StorageError) -> [UInt8]? {
    var buffer = StoreKeyBuffer(.entries, keyspace.id)
    return try key.withBytes { (key) throws(StorageError) in
      let value = try buffer.with(key) { (stored) throws(StorageError) in
        try reads.get(stored) { (entry) throws(StorageError) in
          var hash = SHA256()
          guard let value = StoredEntry.value(in: entry, of: key, using: &hash) else {
            throw .mismatch(key, in: keyspace, path: reads.path)
          }
          return Array(value)
        }
      }
      if let value { return value }
      // An absent entry must have no digest record either; the filters make this check cheap.
      buffer.set(.digests, keyspace.id)
      let isPresent = try buffer.with(key) { (stored) throws(StorageError) in
        try reads.get(stored) { _ in true } ?? false
      }
      guard !isPresent else { throw .mismatch(key, in: keyspace, path: reads.path) }
      return nil
    }
  }
}

extension StorageError {
  /// The error for an entry that does not match its digest, or is missing although its digest record exists.
  static func mismatch(_ key: UnsafeRawBufferPointer, in keyspace: KeyspaceRecord, path: String)
    -> StorageError
  {
    if keyspace.kind == .directory {
      return StorageError(mismatchAt: path, "a value is not what its digest says").affecting(
        key, in: keyspace)
    }
    if let owner = keyspace.name.historyOwner, HistoryKey.digest(ofValueAt: Array(key)) != nil {
      return StorageError(
        mismatchAt: path, "a value in an old version of keyspace \(owner) is not what its digest says")
    }
    return StorageError(
      mismatchAt: path,
      "value of key \(hexadecimal(Array(key.prefix(64))))\(key.count > 64 ? "…" : "") (hex) in keyspace "
        + "\(keyspace.name) is not what its digest says; do not use it, restore it from another copy")
  }
}

/// Iterates over the entries of a keyspace, each value checked against its digest.
struct EntryScanner: ~Copyable {
  private let iterator: any EngineIterator
  private let keyspace: KeyspaceRecord
  private let path: String
  private var buffer: StoreKeyBuffer
  private var hash = SHA256()
  private var hasPosition = false

  /// Steps tried before a search, which costs about as much as ten steps: fewer each time that they were in vain, since they may read
  /// from the disk what nobody asked for.
  private var patience = mostPatience
  private static let mostPatience = 6

  init(_ iterator: any EngineIterator, keyspace: KeyspaceRecord, path: String) {
    self.iterator = iterator
    self.keyspace = keyspace
    self.path = path
    buffer = StoreKeyBuffer(.entries, keyspace.id)
  }

  init(_ reads: any EngineReads, _ keyspace: KeyspaceRecord, prefix: [UInt8] = []) {
    let end = StoreKey.end(of: StoreKey.prefix(.entries, keyspace.id) + prefix)
    self.init(reads.iterator(below: end), keyspace: keyspace, path: reads.path)
  }

  /// The entry's key; `nil` at the end. Invalid after the next move.
  var key: UnsafeRawBufferPointer? {
    iterator.isValid ? iterator.key.withinArea(.entries, keyspace.id) : nil
  }

  /// Size of the entry's value.
  var valueBytes: Int { max(0, iterator.value.count - StoredEntry.checkBytes) }

  /// The value of the entry; invalid after the next move.
  mutating func value() throws(StorageError) -> UnsafeRawBufferPointer {
    guard let key else { preconditionFailure("no entry here") }
    guard let value = StoredEntry.value(in: iterator.value, of: key, using: &hash) else {
      // The value of an old version is read only now, and that can fail.
      try checkValue()
      throw .mismatch(key, in: keyspace, path: path)
    }
    return value
  }

  /// The entry as it is stored, for a caller that checks it; invalid after the next move.
  func uncheckedEntry() throws(StorageError) -> UnsafeRawBufferPointer {
    let entry = iterator.value
    // The value of an old version is read only now, and that can fail.
    if entry.isEmpty { try checkValue() }
    return entry
  }

  private func checkValue() throws(StorageError) {
    do { try iterator.check() } catch { throw key.map { error.affecting($0, in: keyspace) } ?? error }
  }

  /// Moves to the first entry at or after `key`.
  mutating func seek(_ key: [UInt8]) throws(StorageError) {
    key.withBytes { buffer.with($0) { iterator.seek($0) } }
    hasPosition = true
    try checkEnd()
  }

  mutating func next() throws(StorageError) {
    iterator.next()
    try checkEnd()
  }

  /// Moves to the entry of `key`, if there is one.
  /// - Parameter key: greater than the keys of earlier calls.
  /// - Returns: whether the key exists.
  mutating func move(to key: [UInt8]) throws(StorageError) -> Bool {
    if hasPosition {
      for step in 0...patience {
        let order = order(to: key)
        if order >= 0 {
          patience = Self.mostPatience
          return order == 0
        }
        if step < patience { try next() }
      }
      patience = max(1, patience / 2)
    }
    try seek(key)
    return order(to: key) == 0
  }

  /// Compares the current key with `key`. The end of the keyspace is greater than any key.
  private func order(to other: [UInt8]) -> Int {
    guard let key else { return 1 }
    return other.withBytes { KeyOrder.compare(key, $0) }
  }

  /// Throws if the iterator ended because of a failed read.
  private func checkEnd() throws(StorageError) {
    if !iterator.isValid { try iterator.check() }
  }
}
