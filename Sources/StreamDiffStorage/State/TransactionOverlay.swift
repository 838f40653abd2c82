import StreamDiffCore

/// What a transaction did to entries: its reads look here before they look into the store. A hash table over keys in one
/// array. The hash is seeded, so that clients cannot prepare colliding keys.
///
/// Short values stay here until the end, so that the store gets a key that is written often only once in a batch.
struct TransactionOverlay {
  /// The longest value that is kept: copying it costs less than a second search of the store for its place.
  static let keptValueBytes = 1024

  private struct Item {
    var hash: Int
    var keyspace: UInt32
    var start: Int
    var length: Int
    /// `nil` if the key was deleted.
    var record: StoredDigest?
    /// Where the kept value begins; `nil` if the batch has the entry, or the key was deleted.
    var value: Int?
  }

  /// What the transaction did to a key.
  enum Change {
    case present(StoredDigest)
    case deleted
  }

  private var keys: [UInt8] = []
  private var values: [UInt8] = []
  private var items: [Item] = []
  /// The keyspaces of the items. One may repeat.
  private(set) var keyspaces: [UInt32] = []
  /// Index into `items` plus one; 0 is a free slot. The size is a power of two, and at most half is used.
  private var slots = [Int32](repeating: 0, count: 256)

  func find(_ key: UnsafeRawBufferPointer, in keyspace: UInt32, hash: Int? = nil) -> Change? {
    guard !items.isEmpty else { return nil }
    let slot = slot(of: key, in: keyspace, hash: hash ?? Self.hash(key, keyspace))
    guard slots[slot] > 0 else { return nil }
    return items[Int(slots[slot]) - 1].record.map { .present($0) } ?? .deleted
  }

  /// - Parameter value: the entry's value, to be kept; `nil` if the batch has the entry, or the key is deleted.
  mutating func set(
    _ key: UnsafeRawBufferPointer, in keyspace: UInt32, hash: Int? = nil, to record: StoredDigest?,
    keeping value: UnsafeRawBufferPointer? = nil
  ) {
    if 2 * (items.count + 1) > slots.count { fillSlots(count: 2 * slots.count) }
    let hash = hash ?? Self.hash(key, keyspace)
    let slot = slot(of: key, in: keyspace, hash: hash)
    let start = value.map { value in
      defer { values.append(contentsOf: value) }
      return values.count
    }
    if slots[slot] > 0 {
      items[Int(slots[slot]) - 1].record = record
      items[Int(slots[slot]) - 1].value = start
    } else {
      items.append(
        Item(
          hash: hash, keyspace: keyspace, start: keys.count, length: key.count, record: record, value: start))
      if keyspaces.last != keyspace { keyspaces.append(keyspace) }
      keys.append(contentsOf: key)
      slots[slot] = Int32(items.count)
    }
  }

  /// The value that the transaction gave a key; `nil` unless it was short enough to be kept.
  func keptValue(of key: UnsafeRawBufferPointer, in keyspace: UInt32) -> [UInt8]? {
    let slot = slot(of: key, in: keyspace, hash: Self.hash(key, keyspace))
    guard slots[slot] > 0 else { return nil }
    let item = items[Int(slots[slot]) - 1]
    guard let start = item.value, let record = item.record else { return nil }
    return Array(values[start..<start + record.valueBytes])
  }

  var count: Int { items.count }
  /// Bytes of keys and values that are kept.
  var keptBytes: Int { keys.count + values.count }

  /// Puts the keys of each keyspace next to one another, and keeps their order.
  mutating func groupByKeyspace() {
    items = Dictionary(grouping: items, by: \.keyspace).sorted { $0.key < $1.key }.flatMap(\.value)
    fillSlots(count: slots.count)
  }

  /// Every changed key once, in the order of first change or of `groupByKeyspace`.
  func forEach(_ body: (_ key: UnsafeRawBufferPointer, _ keyspace: UInt32, _ record: StoredDigest?) -> Void) {
    keys.withBytes { keys in
      for item in items {
        let key = UnsafeRawBufferPointer(rebasing: keys[item.start..<item.start + item.length])
        body(key, item.keyspace, item.record)
      }
    }
  }

  /// Every entry that the batch lacks: those with a kept value, and deleted ones.
  func forEachKept(
    _ body: (
      _ key: UnsafeRawBufferPointer, _ keyspace: UInt32, _ entry: (StoredDigest, UnsafeRawBufferPointer)?
    ) -> Void
  ) {
    keys.withBytes { keys in
      values.withBytes { values in
        for item in items {
          let key = UnsafeRawBufferPointer(rebasing: keys[item.start..<item.start + item.length])
          if let record = item.record {
            guard let start = item.value else { continue }
            body(
              key, item.keyspace,
              (record, UnsafeRawBufferPointer(rebasing: values[start...].prefix(record.valueBytes))))
          } else {
            body(key, item.keyspace, nil)
          }
        }
      }
    }
  }

  static func hash(_ key: UnsafeRawBufferPointer, _ keyspace: UInt32) -> Int {
    var hasher = Hasher()
    hasher.combine(keyspace)
    hasher.combine(bytes: key)
    return hasher.finalize()
  }

  /// The slot of the key, or the free slot for it.
  private func slot(of key: UnsafeRawBufferPointer, in keyspace: UInt32, hash: Int) -> Int {
    let mask = slots.count - 1
    var slot = hash & mask
    while slots[slot] > 0 {
      let item = items[Int(slots[slot]) - 1]
      if item.hash == hash, item.keyspace == keyspace, item.length == key.count, isKey(of: item, equalTo: key)
      {
        break
      }
      slot = (slot + 1) & mask
    }
    return slot
  }

  private func isKey(of item: Item, equalTo key: UnsafeRawBufferPointer) -> Bool {
    keys.withBytes {
      KeyOrder.compare(UnsafeRawBufferPointer(rebasing: $0[item.start..<item.start + item.length]), key) == 0
    }
  }

  private mutating func fillSlots(count: Int) {
    slots = [Int32](repeating: 0, count: count)
    let mask = slots.count - 1
    for (index, item) in items.enumerated() {
      var slot = item.hash & mask
      while slots[slot] > 0 { slot = (slot + 1) & mask }
      slots[slot] = Int32(index + 1)
    }
  }
}

/// Session records as a transaction leaves them.
struct SessionOverlay {
  private struct Known {
    /// `nil` if there is none, or it was removed.
    var record: SessionRecord?
    /// The record in the database.
    let stored: SessionRecord?
    var isChanged = false
  }

  /// The sessions that the transaction uses: each is read once.
  private var known: [SessionID: Known] = [:]
  private(set) var table: SessionTable
  private(set) var tableChanged = false

  init(_ table: SessionTable) { self.table = table }

  var count: Int { known.count }

  mutating func set(_ table: SessionTable) {
    tableChanged = tableChanged || table != self.table
    self.table = table
  }

  mutating func session(_ id: SessionID, in reads: any EngineReads) throws(StorageError) -> SessionRecord? {
    if let known = known[id] { return known.record }
    let stored = try reads.session(id)
    known[id] = Known(record: stored, stored: stored)
    return stored
  }

  mutating func set(_ id: SessionID, to record: SessionRecord?, in reads: any EngineReads)
    throws(StorageError)
  {
    _ = try session(id, in: reads)
    known[id]?.record = record
    known[id]?.isChanged = true
  }

  /// Sessions last used before `time`, the oldest use first.
  func sessions(
    usedBefore time: LogTime, limit: Int, in reads: any EngineReads
  ) throws(StorageError) -> [SessionRecord] {
    var found = known.values.compactMap(\.record).filter { $0.used.time < time }
    var untouched = 0
    let uses = SessionUses(reads)
    var next = try uses.first(from: .zero)
    while let (id, use) = next, use.time < time, untouched < limit {
      if known[id] == nil {
        guard let record = try reads.session(id) else {
          throw StorageError(.damaged, path: reads.path, "a session's use without its record")
        }
        found.append(record)
        untouched += 1
      }
      next = try uses.next()
    }
    found.sort { $0.used.index < $1.used.index }
    return Array(found.prefix(limit))
  }

  /// Adds the changed records to the batch, except the table.
  func write(to batch: any EngineBatch) {
    for (id, change) in known where change.isChanged {
      if let stored = change.stored, stored.used.index != change.record?.used.index {
        batch.delete(StoreKey.sessionUse(stored.used.index))
      }
      if let record = change.record {
        batch.put(StoreKey.session(id), StoredSession.value(record))
        let use = StoredSession.use(record)
        if change.stored?.used.index != record.used.index { batch.put(use.key, use.value) }
      } else if change.stored != nil {
        batch.delete(StoreKey.session(id))
      }
    }
  }
}
