import Glibc
public import StreamDiffCore

extension CommonRecord {
  /// Whether the key, which `StoreKey` describes, belongs to such a record, and not to one that each replica has for itself.
  fileprivate var isCommon: Bool {
    key.count > 1 && key[0] == StoreKey.systemArea && key[1] > StoreKey.applied[1]
  }
}

extension StateView {
  /// A part of the common records.
  /// - Parameters:
  ///   - last: the last key of the part before; `nil` for the first part.
  ///   - maximumBytes: of keys and values. The first record is returned even if it has more.
  /// - Returns: none after the last.
  public func commonRecords(
    after last: [UInt8]?, maximumBytes: Int
  ) throws(StorageError) -> [CommonRecord] {
    var records: [CommonRecord] = []
    var bytes = 0
    let iterator = stored.reads.iterator()
    (last.map { $0 + [0] } ?? StoreKey.keyspaces).withBytes { iterator.seek($0) }
    while iterator.isValid, iterator.key.first == StoreKey.systemArea, bytes < maximumBytes {
      records.append(CommonRecord(key: Array(iterator.key), value: Array(iterator.value)))
      bytes += iterator.key.count + iterator.value.count
      iterator.next()
    }
    if !iterator.isValid { try iterator.check() }
    return records
  }
}

/// The state of another replica on its way into a directory of its own.
///
/// It begins with the files of this replica's state, or with what an earlier attempt has left there, so that only what differs has to
/// come. Common records are replaced first. Then the copy is opened as a state whose entries can be compared and changed.
public final class StateCopy: @unchecked Sendable {  // one thread at a time uses it
  let engine: any StateEngine
  private var batch: any EngineBatch

  /// Bytes that the engine collects before it writes them to disk by itself: what a crash can lose.
  private static let unflushedBytes = 8 << 20
  private static let batchBytes = 4 << 20

  /// - Parameters:
  ///   - directory: where the copy grows; its parent exists.
  ///   - former: the state to begin with if there is no copy yet; `nil` where nothing of it can be used.
  ///   - isTrusted: as for `open`. A copy that is not trusted can begin with damaged packs.
  public convenience init(
    in directory: String, beginningWith former: StateStore?, isTrusted: Bool = true
  ) throws(StorageError) {
    if try PosixFileSystem().names(in: directory).isEmpty, let former {
      try former.clone(to: directory, acceptsDamagedPacks: !isTrusted)
    }
    let configuration = Database.Configuration(writeBufferBytes: Self.unflushedBytes, cacheBytes: 16 << 20)
    let database: Database = try Database(opening: directory, configuration, .creating)
    self.init(on: try database.engine())
  }

  /// - Parameter engine: has what the copy begins with.
  package init(on engine: any StateEngine) {
    self.engine = engine
    batch = engine.makeBatch()
  }

  /// Removes the common records, and their copies.
  public func removeRecords() throws(StorageError) {
    for start in [[StoreKey.copyArea], StoreKey.keyspaces] {
      let iterator = engine.latest.iterator()
      start.withBytes { iterator.seek($0) }
      while iterator.isValid, iterator.key.first == start[0] {
        batch.delete(iterator.key)
        iterator.next()
        try writeIfFull()
      }
      if !iterator.isValid { try iterator.check() }
    }
    try write()
  }

  /// Takes some of the common records.
  public func add(_ records: [CommonRecord]) throws(StorageError) {
    for record in records {
      guard record.isCommon, record.value.withBytes({ SystemRecord(key: record.key, $0) }) != nil else {
        throw StorageError(.damaged, path: engine.path, "a source has sent a record that cannot be read")
      }
      batch.put(record.key, record.value)
      try writeIfFull()
    }
    try write()
  }

  /// Ends the common records, and opens the copy as a state whose files are not compacted yet.
  /// - Parameters:
  ///   - entry: after which the source has this state.
  ///   - isTrusted: whether the entries that the copy began with are what their digests say. If not, all of them are read, and those
  ///     that are not are removed.
  public func open(at entry: EntryID, isTrusted: Bool) throws(StorageError) -> StateStore {
    batch.put(
      StoreKey.applied,
      [UInt8](littleEndian: entry.index.rawValue) + [UInt8](littleEndian: entry.term.rawValue))
    try write()
    let keyspaces = try StateStore.readKeyspaces(engine.latest).values.map(\.id)
    try removeStrangers(except: Set(keyspaces))
    if !isTrusted { for keyspace in keyspaces.sorted() { try removeDamage(in: keyspace) } }
    let store = try StateStore.open(on: engine)
    // The source decides which entries a copy has.
    store.keyspaces.forEach(store.digestAudit.dismiss)
    return store
  }

  /// Removes entries of keyspaces that the source does not have.
  private func removeStrangers(except keyspaces: Set<UInt32>) throws(StorageError) {
    for area in [StoreKey.Area.entries, .digests, .leaves] {
      let iterator = engine.latest.iterator()
      StoreKey.prefix(area, 0).withBytes { iterator.seek($0) }
      while iterator.isValid, iterator.key.first == area.rawValue, iterator.key.count >= StoreKey.prefixBytes
      {
        let keyspace = UInt32(bigEndian: iterator.key.loadUnaligned(fromByteOffset: 1, as: UInt32.self))
        if !keyspaces.contains(keyspace) { batch.deleteKeyspace(keyspace) }
        StoreKey.end(of: StoreKey.prefix(area, keyspace)).withBytes { iterator.seek($0) }
      }
      if !iterator.isValid { try iterator.check() }
    }
    try write()
  }

  /// Removes entries that do not match their digest records, and has the tree built anew from what is left.
  private func removeDamage(in keyspace: UInt32) throws(StorageError) {
    let (entries, digests) = (engine.latest.iterator(), engine.latest.iterator())
    StoreKey.prefix(.entries, keyspace).withBytes { entries.seek($0) }
    StoreKey.prefix(.digests, keyspace).withBytes { digests.seek($0) }
    var unchecked = EntryDigestQueue<StoredDigest>()
    while true {
      let entry = entries.isValid ? entries.key.withinArea(.entries, keyspace) : nil
      let digest = digests.isValid ? digests.key.withinArea(.digests, keyspace) : nil
      let order: Int
      switch (entry, digest) {
      case (nil, nil):
        if !entries.isValid { try entries.check() }
        if !digests.isValid { try digests.check() }
        removeDamaged(from: &unchecked, in: keyspace)
        return try removeLeaves(of: keyspace)
      case (_, nil): order = -1
      case (nil, _): order = 1
      case (let entry?, let digest?): order = KeyOrder.compare(entry, digest)
      }
      if order == 0, let entry, let record = StoredDigest(digests.value),
        entries.value.count >= StoredEntry.checkBytes
      {
        unchecked.add(key: entry, stored: entries.value, record)
        if unchecked.isFull { removeDamaged(from: &unchecked, in: keyspace) }
      } else {
        if order <= 0 { batch.delete(entries.key) }
        if order >= 0 { batch.delete(digests.key) }
      }
      try writeIfFull()
      if order <= 0 { entries.next() }
      if order >= 0 { digests.next() }
    }
  }

  private func removeDamaged(from queue: inout EntryDigestQueue<StoredDigest>, in keyspace: UInt32) {
    queue.drain { entry in
      guard entry.damage != nil else { return }
      for area in [StoreKey.Area.entries, .digests] {
        (StoreKey.prefix(area, keyspace) + entry.key).withBytes { batch.delete($0) }
      }
    }
  }

  private func removeLeaves(of keyspace: UInt32) throws(StorageError) {
    let iterator = engine.latest.iterator()
    StoreKey.prefix(.leaves, keyspace).withBytes { iterator.seek($0) }
    while iterator.isValid, iterator.key.withinArea(.leaves, keyspace) != nil {
      batch.delete(iterator.key)
      iterator.next()
      try writeIfFull()
    }
    if !iterator.isValid { try iterator.check() }
    let unread = MerkleTree.unread.leaf(covering: [UInt8]().span)
    batch.put(StoreKey.prefix(.leaves, keyspace), unread.encode())
    try write()
  }

  private func writeIfFull() throws(StorageError) { if batch.byteCount >= Self.batchBytes { try write() } }

  private func write() throws(StorageError) {
    try engine.writeForRepair(batch)
    batch = engine.makeBatch()
  }
}

extension StateEngine {
  func writeForRepair(_ batch: any EngineBatch) throws(StorageError) { try write(batch, .stateCopyBatch) }
}

extension StateStore {
  /// Ends a copy if it has become what it should. Then all of it is on disk, and this store is closed.
  /// - Returns: whether it has.
  public func finishCopy(of target: GroupRoot) throws(StorageError) -> Bool {
    guard try refreshedView().groupRoot() == target else { return false }
    try close()
    return true
  }

  /// Makes a state with the same files in another directory, by hard links. An engine in memory has none: then nothing is made.
  func clone(to directory: String, acceptsDamagedPacks: Bool) throws(StorageError) {
    if let damagedTable { throw damagedTable }
    var clone = StateClone(of: try current().0)
    clone.acceptsDamagedPacks = acceptsDamagedPacks
    try clone.make(in: directory)
  }

  /// Removes a state that no engine needs any more.
  public static func remove(_ directory: String) throws(StorageError) {
    // RocksDB's files are always real ones.
    for name in try PosixFileSystem().names(in: directory) {
      guard unlink(directory + "/" + name) == 0 else {
        throw StorageError(errno: errno, path: directory + "/" + name, "remove a file of a former state")
      }
    }
    guard rmdir(directory) == 0 || errno == ENOENT else {
      throw StorageError(errno: errno, path: directory, "remove a former state")
    }
  }
}
