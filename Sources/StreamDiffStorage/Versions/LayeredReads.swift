import StreamDiffCore

/// Presents the entries and digest records of one keyspace as the store held them in a version: an undo record takes the
/// place of the stored record with its key.
///
/// An old value is presented like a stored entry, behind the first bytes of the digest that its undo record saved. Readers
/// therefore check old values as they check all others.
struct LayeredReads: EngineReads {
  let layers: UndoLayers
  let keyspace: UInt32

  var path: String { layers.stored.reads.path }

  func read(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) -> Bool {
    let (area, userKey) = split(key)
    guard let record = try layers.record(of: userKey) else { return try layers.stored.reads.read(key, body) }
    var hash = SHA256()
    guard let value = try storedForm(of: record, key: userKey, in: area, using: &hash) else { return false }
    try value.withBytes(body)
    return true
  }

  func read(batch keys: [[UInt8]], _ body: ([UnsafeRawBufferPointer?]) throws -> Void) throws {
    var hash = SHA256()
    var saved = CopiedValues()
    var isSaved: [Bool] = []
    for key in keys {
      let (area, userKey) = key.withBytes { split($0) }
      let record = try layers.record(of: userKey)
      isSaved.append(record != nil)
      guard let record else { continue }
      let value = try storedForm(of: record, key: userKey, in: area, using: &hash)
      if let value { value.withBytes { saved.append($0) } } else { saved.append(nil) }
    }
    try layers.stored.reads.read(batch: zip(keys, isSaved).compactMap { $1 ? nil : $0 }) { stored in
      try saved.take { saved in
        var (saved, stored) = (saved[...], stored[...])
        try body(isSaved.map { $0 ? saved.removeFirst() : stored.removeFirst() })
      }
    }
  }

  func iterator(below upper: [UInt8]?) -> any EngineIterator { LayeredIterator(self, below: upper) }

  func split(_ key: UnsafeRawBufferPointer) -> (area: StoreKey.Area, userKey: [UInt8]) {
    if let key = key.withinArea(.entries, keyspace) { return (.entries, Array(key)) }
    if let key = key.withinArea(.digests, keyspace) { return (.digests, Array(key)) }
    preconditionFailure("a version of keyspace \(keyspace) has only its entries and digest records")
  }

  /// The value that the store had in `area`; `nil` if the key was absent.
  func storedForm(
    of record: UndoRecord, key: [UInt8], in area: StoreKey.Area, using hash: inout SHA256
  ) throws(StorageError) -> [UInt8]? {
    guard let saved = record.digestRecord(of: key, using: &hash) else { return nil }
    guard area == .entries else {
      return StoredDigest(digest: saved.digest, valueBytes: saved.valueBytes).withBytes { Array($0) }
    }
    return try layers.value(of: record).map { StoredEntry.withCheck(of: saved.digest) { Array($0) } + $0 }
  }
}

/// Merges the stored records of one area with the undo records.
private final class LayeredIterator: EngineIterator {
  private enum Position {
    case end
    case stored
    case saved(key: [UInt8], UndoRecord)
  }

  private let reads: LayeredReads
  private let stored: any EngineIterator
  private var undo: UndoCursor
  private var area = StoreKey.Area.entries
  private var position = Position.end
  private var failure: StorageError?
  private var hash = SHA256()
  private var savedKey = StableBytes()
  private var savedValue = StableBytes()
  private var hasSavedValue = false

  init(_ reads: LayeredReads, below upper: [UInt8]?) {
    self.reads = reads
    stored = reads.layers.stored.reads.iterator(below: upper)
    let bound: [UInt8]? = upper?.withBytes { upper in
      (upper.withinArea(.entries, reads.keyspace) ?? upper.withinArea(.digests, reads.keyspace))
        .map { Array($0) }
    }
    undo = UndoCursor(reads.layers, below: bound)
  }

  var isValid: Bool { if case .end = position { false } else { true } }

  var key: UnsafeRawBufferPointer { if case .saved = position { savedKey.bytes } else { stored.key } }

  /// Reads an old value only when it is needed. If that fails, the value is empty and `check` throws.
  var value: UnsafeRawBufferPointer {
    guard case .saved(let key, let record) = position else { return stored.value }
    if !hasSavedValue {
      hasSavedValue = true
      do throws(StorageError) {
        savedValue.set(try reads.storedForm(of: record, key: key, in: area, using: &hash) ?? [])
      } catch {
        failure = error
        savedValue.set([])
      }
    }
    return savedValue.bytes
  }

  func check() throws(StorageError) { if let failure { throw failure } }

  func seek(_ key: UnsafeRawBufferPointer) {
    let (area, userKey) = reads.split(key)
    self.area = area
    failure = nil
    stored.seek(key)
    undo.seek(userKey)
    advance()
  }

  func next() {
    if case .stored = position { stored.next() }
    advance()
  }

  private func advance() {
    do throws(StorageError) {
      position = failure == nil ? try nextPosition() : .end
    } catch {
      (position, failure) = (.end, error)
    }
    guard case .saved(let key, _) = position else { return }
    savedKey.set(StoreKey.prefix(area, reads.keyspace) + key)
    hasSavedValue = false
  }

  /// Consumes the undo record that it returns, and the stored record that this one hides.
  private func nextPosition() throws(StorageError) -> Position {
    while true {
      if !stored.isValid { try stored.check() }
      let storedKey = stored.isValid ? stored.key.withinArea(area, reads.keyspace) : nil
      guard let (key, record) = try undo.peek() else { return storedKey == nil ? .end : .stored }
      let order = storedKey.map { storedKey in key.withBytes { KeyOrder.compare(storedKey, $0) } } ?? 1
      if order < 0 { return .stored }
      if order == 0 { stored.next() }
      undo.skip()
      if record.valueBytes != nil { return .saved(key: key, record) }
    }
  }
}

/// Bytes whose address stays valid until they are replaced.
struct StableBytes: ~Copyable {
  private var memory = UnsafeMutableRawBufferPointer.allocate(byteCount: 256, alignment: 8)
  private var count = 0

  var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: memory[..<count]) }

  mutating func set(_ new: [UInt8]) {
    if new.count > memory.count {
      memory.deallocate()
      memory = .allocate(byteCount: new.count, alignment: 8)
    }
    new.withBytes { memory.copyMemory(from: $0) }
    count = new.count
  }

  deinit { memory.deallocate() }
}

/// The records of a keyspace that has no published version.
struct EmptyReads: EngineReads {
  private final class Iterator: EngineIterator {
    func seek(_ key: UnsafeRawBufferPointer) {}
    func next() {}
    var isValid: Bool { false }
    func check() throws(StorageError) {}
    var key: UnsafeRawBufferPointer { preconditionFailure("an empty keyspace has no key") }
    var value: UnsafeRawBufferPointer { preconditionFailure("an empty keyspace has no value") }
  }

  let path: String

  func read(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) -> Bool { false }

  func iterator(below upper: [UInt8]?) -> any EngineIterator { Iterator() }
}
