public import StreamDiffCore
import Synchronization

/// Changes that `StateStore.commit` makes visible together. A transaction that is released without it changes nothing.
/// One thread uses it, and there is one at a time.
///
/// Merkle trees are updated lazily: the commit marks the leaf of each change dirty, and a `TreeRefresh` reads its digest
/// records again when a position is requested. Measured with 500 000 entries (CPU, busy machine): keeping sums up to date
/// would read one old digest a put, 2.8 to 3.8 µs; marking costs 0.7 µs, and a refresh 20 to 40 µs for each scattered
/// leaf, 3 µs a change when a fifth of all entries changed, 0.6 µs an entry for the complete keyspace. So a stream of puts
/// costs four fifths less, and a position costs what changed since the last one, at most one scan.
public final class StateStoreTransaction: StateTransaction {
  /// `nil` after the commit, so that a finished transaction does not keep the engine open.
  private var open: (engine: any StateEngine, reads: any EngineReads)?
  private let batch: any EngineBatch
  /// `nil` in a state without packs.
  private(set) var pieces: PieceBuffer?
  /// `nil` in a state without packs, and after the commit.
  private var packs: PackedEngine?
  private var shared: SharedPlaces
  private var offered: OfferedPieces?
  private var adopted: [AdoptedPacks.Use] = []
  private(set) var keyspaces: [KeyspaceName: KeyspaceRecord]
  private(set) var sessions: SessionOverlay
  private(set) var writers: [KeyspaceName: KeyspaceWriter]
  private(set) var members: GroupMembers?
  public var featureLevel: FeatureLevel { didSet { hasNewLevel = true } }
  public var drops: DropHistory { didSet { hasNewDrops = true } }
  public var controls: ControlTable { didSet { hasNewControls = true } }
  private(set) var removedKeyspaces: [UInt32] = []
  /// The disk space that a compaction can reclaim after the commit, by keyspace id.
  private(set) var deletedBytes: [UInt32: UInt64] = [:]
  /// By how much the live pieces in packs grow, without those of dropped keyspaces.
  private(set) var packedGrowth: PackedSize = PackedSize()
  /// Why values were recorded as lost, once for each file in turn.
  package private(set) var losses: [StorageError] = []
  /// The least garbage that a drop counts as, so that the range deletions of many small keyspaces are compacted too.
  private static let dropGarbage: UInt64 = 256 << 10
  /// Whether copies of unchanged system records are written too.
  let needsCopies: Bool
  private(set) var hasNewKeyspaces = false
  private(set) var hasNewWriters = false
  private var hasNewMembers = false
  private var hasNewLevel = false
  private var hasNewDrops = false
  private var hasNewControls = false
  private(set) var overlay = TransactionOverlay()
  private var committed: CommittedDigests
  private let writtenKeys: WrittenKeys
  /// The keyspaces that had a history when the transaction began.
  private let versioned: Set<KeyspaceName>
  /// The keyspaces that had a `DeadlineIndex` when the transaction began.
  private let expiring: Set<KeyspaceName>
  private var entryKey = StoreKeyBuffer(.entries, 0)
  private var digestKey = StoreKeyBuffer(.digests, 0)
  /// Number of puts and deletions.
  public private(set) var operations = 0
  /// The earliest deadline that each keyspace has got.
  package private(set) var earliestDeadlines: [KeyspaceName: KeyDeadline] = [:]
  package private(set) var expiredKeys = 0
  /// Approximate memory of the transaction.
  public var byteCount: Int {
    batch.byteCount + (pieces?.plainBytes ?? 0) + overlay.keptBytes + 128 * (overlay.count + sessions.count)
  }

  init(_ engine: any StateEngine, _ state: StateStore.Published) {
    open = (engine, engine.latest)
    batch = engine.makeBatch()
    committed = CommittedDigests(of: state)
    packs = engine.packs?.usesPacks == true ? engine.packs : nil
    pieces = packs == nil ? nil : PieceBuffer()
    shared = SharedPlaces(of: packs)
    (keyspaces, writers, needsCopies) = (state.keyspaces, state.writers, state.needsCopies)
    (writtenKeys, versioned) = (state.writtenKeys, state.versioned)
    expiring = state.expiring
    members = state.members
    featureLevel = state.featureLevel
    drops = state.drops
    controls = state.controls
    sessions = SessionOverlay(state.sessions)
  }

  var engine: any StateEngine {
    guard let open else { preconditionFailure("the transaction was committed") }
    return open.engine
  }

  /// The committed records.
  private var reads: any EngineReads {
    guard let open else { preconditionFailure("the transaction was committed") }
    return open.reads
  }

  func finish() { (open, packs, adopted) = (nil, nil, []) }

  /// Lets the next puts refer to the log's pack instead of writing their pieces again.
  /// - Parameter operations: the array from which the puts take their values.
  package func offer(_ places: PlacedPieces, in operations: EncodedOperations, of log: LogPacks) {
    guard let packs, let use = packs.adopted.adopt(places, from: log) else { return }
    adopted.append(use)
    offered = OfferedPieces(places, in: operations.bytes, pack: use.pack)
    packs.appendedBytes.add(places.pieces.reduce(0) { $0 + UInt64($1.length) }, ordering: .relaxed)
  }

  public func keyspace(named name: KeyspaceName) throws(StorageError) -> KeyspaceRecord? { keyspaces[name] }

  public func mayHaveHistory(_ name: KeyspaceName) -> Bool { hasNewKeyspaces || versioned.contains(name) }

  public func mayHaveDeadlines(_ name: KeyspaceName) -> Bool { hasNewKeyspaces || expiring.contains(name) }

  public func createKeyspace(
    _ name: KeyspaceName, kind: KeyspaceKind
  ) throws(StorageError) -> KeyspaceRecord {
    precondition(keyspaces[name] == nil, "keyspace \(name) exists")
    let id = keyspaces.values.map(\.id).reduce(drops.highestID, max) + 1
    let record = KeyspaceRecord(id: id, name: name, kind: kind)
    batch.put(StoreKey.keyspace(name), record.stored)
    keyspaces[name] = record
    writtenKeys.begin(id)
    hasNewKeyspaces = true
    return record
  }

  public func removeKeyspace(_ keyspace: KeyspaceRecord) throws(StorageError) {
    operations += 1
    batch.delete(StoreKey.keyspace(keyspace.name))
    keyspaces[keyspace.name] = nil
    hasNewKeyspaces = true
    removedKeyspaces.append(keyspace.id)
    deletedBytes[keyspace.id, default: 0] += Self.dropGarbage
  }

  public func digest(of key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(StorageError) -> Digest? {
    try digestRecord(of: key, in: keyspace)?.digest
  }

  private func digestRecord(of key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(StorageError)
    -> StoredDigest?
  {
    try key.withRawBytes { (key) throws(StorageError) in
      let hash = TransactionOverlay.hash(key, keyspace.id)
      if writtenKeys.excludes(hash: hash, in: keyspace.id) { return nil }
      switch overlay.find(key, in: keyspace.id, hash: hash) {
      case .present(let record): return record
      case .deleted: return nil
      case nil: return try committed.record(of: key, in: keyspace, reads)
      }
    }
  }

  public func value(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StorageError) -> [UInt8]? {
    switch key.withBytes({ overlay.find($0, in: keyspace.id) }) {
    case nil: return try EngineEntries(reads: reads).value(of: key, in: keyspace)
    case .deleted: return nil
    case .present:
      guard let value = key.withBytes({ overlay.keptValue(of: $0, in: keyspace.id) }) else {
        preconditionFailure("a batch read a long value of keyspace \(keyspace.name) that it had written")
      }
      return value
    }
  }

  public func entries(
    in keyspace: KeyspaceRecord, from lower: [UInt8], below upper: [UInt8], limit: Int
  ) throws(StorageError) -> [(key: [UInt8], value: [UInt8])] {
    var changed: Set<[UInt8]> = []
    overlay.forEach { key, id, _ in
      guard id == keyspace.id else { return }
      let key = Array(key)
      if !KeyOrder.precedes(key, lower), KeyOrder.precedes(key, upper) { changed.insert(key) }
    }
    var entries = try EngineEntries(reads: reads).entries(
      in: keyspace, from: lower, below: upper, limit: min(limit, .max - changed.count) + changed.count)
    guard !changed.isEmpty else { return entries }
    entries.removeAll { changed.contains($0.key) }
    for key in changed {
      if let value = try value(of: key, in: keyspace) { entries.append((key, value)) }
    }
    return Array(entries.sorted { KeyOrder.precedes($0.key, $1.key) }.prefix(limit))
  }

  public func damage(_ detail: String) -> StorageError { EngineEntries(reads: reads).damage(detail) }

  public func expectAbsence(from first: [UInt8], through last: [UInt8], in keyspace: KeyspaceRecord) {
    committed.findGap(from: first, through: last, in: keyspace, reads)
  }

  public func put(
    key: Span<UInt8>, value: Span<UInt8>, digest: Digest, in keyspace: KeyspaceRecord
  ) throws(StorageError) {
    operations += 1
    let record = StoredDigest(digest: digest, valueBytes: value.count)
    key.withRawBytes { key in
      let hash = TransactionOverlay.hash(key, keyspace.id)
      writtenKeys.insert(hash: hash, in: keyspace.id)
      value.withRawBytes { value in
        if value.count <= TransactionOverlay.keptValueBytes || HistoryKey.isMetadata(key.bytes, in: keyspace)
        {
          overlay.set(key, in: keyspace.id, hash: hash, to: record, keeping: value)
        } else if packs?.takes(key: key.bytes, valueBytes: value.count, in: keyspace) == true,
          let placed = offered?.place(of: value).map(record.with) ?? pieces?.add(value, record)
        {
          overlay.set(key, in: keyspace.id, hash: hash, to: placed)
        } else {
          overlay.set(key, in: keyspace.id, hash: hash, to: record)
          write(key, in: keyspace.id, (record, value))
        }
      }
    }
  }

  public func valueBytes(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StorageError) -> Int? {
    try digestRecord(of: key.span, in: keyspace)?.valueBytes
  }

  /// The entry gets its check and no value, so every reader of every release finds it damaged.
  public func putLost(_ entry: DigestRecord, in keyspace: KeyspaceRecord, cause: StorageError)
    throws(StorageError)
  {
    guard cause.provesLoss else { throw cause }
    operations += 1
    let record = StoredDigest(digest: entry.digest, valueBytes: entry.valueBytes)
    entry.key.withBytes { key in
      let hash = TransactionOverlay.hash(key, keyspace.id)
      writtenKeys.insert(hash: hash, in: keyspace.id)
      overlay.set(key, in: keyspace.id, hash: hash, to: record)
      write(key, in: keyspace.id, (record, UnsafeRawBufferPointer(rebasing: key[..<0])))
    }
    let loss = cause.affecting(entry.key, in: keyspace)
    if losses.isEmpty || losses.last?.file?.path != loss.file?.path { losses.append(loss) }
  }

  /// Gives the entry the place of a committed piece. It does so in a damaged or missing pack too, whose bytes may come back.
  public func share(
    _ source: DigestRecord, in origin: KeyspaceRecord, as entry: DigestRecord, in keyspace: KeyspaceRecord
  ) throws(StorageError) -> Bool {
    guard let packs, packs.packsHistory,
      packs.takes(key: entry.key.span.bytes, valueBytes: entry.valueBytes, in: keyspace),
      source.key.withBytes({ overlay.find($0, in: origin.id) }) == nil,
      let stored = try digestRecord(of: source.key.span, in: origin), stored.digest == source.digest,
      let place = stored.place
    else { return false }
    // A draft may have put a piece again that its discard now restores.
    if keyspace.kind == .directory, let replaced = try digestRecord(of: entry.key.span, in: keyspace) {
      if replaced.digest == entry.digest, replaced.place?.pack != place.pack,
        packs.files.isDamaged(place.pack)
      {
        return true
      }
      packedGrowth.add(replaced, isHistory: false, times: -1)
      entry.key.withBytes { write($0, in: keyspace.id, nil) }
    }
    operations += 1
    let record = StoredDigest(digest: entry.digest, valueBytes: entry.valueBytes).with(place)
    entry.key.withBytes { key in
      let hash = TransactionOverlay.hash(key, keyspace.id)
      writtenKeys.insert(hash: hash, in: keyspace.id)
      overlay.set(key, in: keyspace.id, hash: hash, to: record)
    }
    shared.add(
      record, at: entry.key, in: keyspace.id, from: StoreKey.prefix(.digests, origin.id) + source.key)
    packedGrowth.shared += Int(place.length)
    return true
  }

  /// See `SharedPlaces.settle`.
  func settleSharedPlaces(in batch: any EngineBatch) throws(StorageError) -> [PlacedDigest] {
    guard let packs else { return [] }
    return try shared.settle(in: batch, overlay, of: packs)
  }

  /// Puts entries whose records have preliminary places in `buffer`. The transaction must have no other pieces.
  func put(
    _ placed: [(key: [UInt8], record: StoredDigest)], of buffer: PieceBuffer, in keyspace: KeyspaceRecord
  ) {
    precondition(pieces?.bytes.isEmpty == true, "a transaction has one buffer of pieces")
    pieces = buffer
    operations += placed.count
    for (key, record) in placed {
      key.withBytes { key in
        let hash: Int = TransactionOverlay.hash(key, keyspace.id)
        writtenKeys.insert(hash: hash, in: keyspace.id)
        overlay.set(key, in: keyspace.id, hash: hash, to: record)
      }
    }
  }

  public func delete(key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(StorageError) {
    // The size is only an estimate: an entry whose record is damaged can be deleted too.
    let record = try? digestRecord(of: key, in: keyspace)
    if let record { packedGrowth.add(record, isHistory: keyspace.kind != .directory, times: -1) }
    guard let place = record?.place, place == shared.lastPlace else {
      return remove(key, valueBytes: record?.valueBytes, from: keyspace)
    }
    // Another record has just taken the piece over, so its bytes are no garbage.
    packedGrowth.shared -= Int(place.length)
    remove(key, valueBytes: 0, from: keyspace)
  }

  public func delete(key: Span<UInt8>, valueBytes: Int, in keyspace: KeyspaceRecord) throws(StorageError) {
    remove(key, valueBytes: valueBytes, from: keyspace)
  }

  /// - Parameter valueBytes: `nil` if the key is absent.
  private func remove(_ key: Span<UInt8>, valueBytes: Int?, from keyspace: KeyspaceRecord) {
    operations += 1
    if let valueBytes {
      deletedBytes[keyspace.id, default: 0] += UInt64(2 * key.count + valueBytes + StoredDigest.byteCount)
    }
    key.withRawBytes { overlay.set($0, in: keyspace.id, to: nil) }
  }

  public func didSet(_ deadline: KeyDeadline, in keyspace: KeyspaceName) {
    if deadline <= earliestDeadlines[keyspace] ?? .latest { earliestDeadlines[keyspace] = deadline }
  }

  public func didExpireKey() { expiredKeys += 1 }

  /// Adds an entry to the batch, or its deletion.
  private func write(
    _ key: UnsafeRawBufferPointer, in keyspace: UInt32, _ entry: (StoredDigest, UnsafeRawBufferPointer)?
  ) {
    entryKey.set(.entries, keyspace)
    entryKey.with(key) { stored in
      guard let (record, value) = entry else { return batch.delete(stored) }
      StoredEntry.withCheck(of: record.digest) { batch.put(stored, $0, value) }
    }
  }

  public func sessionTable() throws(StorageError) -> SessionTable { sessions.table }
  public func setSessionTable(_ table: SessionTable) throws(StorageError) {
    guard table.records >= 0 else {
      throw StorageError(.damaged, path: reads.path, "more sessions were forgotten than are counted")
    }
    sessions.set(table)
  }

  public func session(_ id: SessionID) throws(StorageError) -> SessionRecord? {
    try sessions.session(id, in: reads)
  }

  public func put(_ record: SessionRecord) throws(StorageError) {
    try sessions.set(record.id, to: record, in: reads)
  }

  public func remove(_ record: SessionRecord) throws(StorageError) {
    try sessions.set(record.id, to: nil, in: reads)
  }

  public func sessions(
    usedBefore time: LogTime, limit: Int
  ) throws(StorageError) -> [SessionRecord] {
    try sessions.sessions(usedBefore: time, limit: limit, in: reads)
  }

  public func writer(of keyspace: KeyspaceName) throws(StorageError) -> KeyspaceWriter? { writers[keyspace] }

  public func setWriter(_ writer: KeyspaceWriter?, of keyspace: KeyspaceName) throws(StorageError) {
    writers[keyspace] = writer
    hasNewWriters = true
    if let writer {
      batch.put(StoreKey.writer(keyspace), StoredSession.value(writer))
    } else {
      batch.delete(StoreKey.writer(keyspace))
    }
  }

  public func setMembers(_ members: GroupMembers) throws(StorageError) {
    self.members = members
    hasNewMembers = true
  }

  /// Completes the batch. The records of each area follow one another, so that RocksDB inserts a record next to the
  /// previous one without a search (4 µs of CPU a put instead of 9 if keys ascend).
  /// - Parameter start: where a pack has `pieces`.
  func seal(appliedIndex index: LogIndex, term: Term, piecesAt start: PackWriter.Start?) -> any EngineBatch {
    // Each change of a deadline alternates between three keyspaces.
    if expiredKeys > 0 || !earliestDeadlines.isEmpty { overlay.groupByKeyspace() }
    overlay.forEachKept { write($0, in: $1, $2) }
    overlay.forEach { key, keyspace, record in
      digestKey.set(.digests, keyspace)
      digestKey.with(key) { stored in
        guard let record else { return batch.delete(stored) }
        guard record.place != nil, let pieces else { return record.withBytes { batch.put(stored, $0) } }
        pieces.put(record, at: stored, in: batch, from: start)
        if start != nil || record.place?.isPreliminary == false {
          packedGrowth.add(record, isHistory: packs?.isHistory(keyspace) == true)
        }
      }
    }
    sessions.write(to: batch)
    let applied = [UInt8](littleEndian: index.rawValue) + [UInt8](littleEndian: term.rawValue)
    batch.put(StoreKey.applied, applied)
    batch.put(SystemCopies.key(of: StoreKey.applied), applied)
    writeCopies()
    return batch
  }

  private func writeCopies() {
    if needsCopies || sessions.tableChanged {
      let table = StoredSession.value(sessions.table)
      batch.put(StoreKey.sessionTable, table)
      batch.put(SystemCopies.key(of: StoreKey.sessionTable), table)
    }
    if needsCopies || hasNewKeyspaces {
      let records = keyspaces.values.sorted { $0.name < $1.name }.map {
        (key: StoreKey.keyspace($0.name), value: $0.stored)
      }
      batch.put(SystemCopies.key(of: StoreKey.keyspaces), SystemCopies.encode(records))
    }
    if needsCopies || hasNewWriters {
      let records = writers.sorted { $0.key < $1.key }.map {
        (key: StoreKey.writer($0.key), value: StoredSession.value($0.value))
      }
      batch.put(SystemCopies.key(of: StoreKey.writers), SystemCopies.encode(records))
    }
    if let members, needsCopies || hasNewMembers {
      let list = members.encode()
      if hasNewMembers { batch.put(StoreKey.members, list) }
      batch.put(SystemCopies.key(of: StoreKey.members), list)
    }
    if featureLevel > .base, needsCopies || hasNewLevel {
      putWithCopy(StoreKey.featureLevel, [featureLevel.rawValue])
    }
    if drops.highestID > 0, needsCopies || hasNewDrops { putWithCopy(StoreKey.drops, drops.encode()) }
    // An empty table is stored too, so that its presence does not depend on when a replica flushed.
    if hasNewControls || (featureLevel >= .control && (needsCopies || hasNewLevel)) {
      putWithCopy(StoreKey.controls, controls.encode())
    }
  }

  private func putWithCopy(_ key: [UInt8], _ value: [UInt8]) {
    batch.put(key, value)
    batch.put(SystemCopies.key(of: key), value)
  }
}

extension KeyspaceRecord {
  fileprivate var stored: [UInt8] { [UInt8](littleEndian: id) + [kind.rawValue] }
}
