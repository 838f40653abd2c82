/// A versioned keyspace while one command changes it. It keeps the stored entries, the undo records and the version records
/// consistent with each other; `StateMachine` decides whether a command may change them.
///
/// A push writes in place. Staging it elsewhere would write each new value twice, and the history would still need undo
/// records. RocksDB's checkpoints would not do either: they are local to a member, so the group root and repairs would
/// miss them. Until its first version, a keyspace saves no undo records, and readers treat it as missing.
///
/// No undo record is ever skipped. A piece with a wrong checksum is saved as lost, under the true digest from its key.
/// Any other failed read halts the replica until the read succeeds or a repair replaces its state. A replica with the
/// last copy therefore reads such values before it proposes to replace them.
struct VersionedKeyspace {
  let keyspace: KeyspaceRecord
  let history: KeyspaceRecord
  /// `save` stores it.
  var state: VersionState
  /// By how many bytes the layers have grown. `saveSizes` stores it.
  var growth: [VersionNumber: Int64] = [:]

  var name: KeyspaceName { keyspace.name }

  func refused(_ reason: VersionRefusal) -> StateMachine.Outcome { .refused(.version(name, reason)) }

  func save<T: StateTransaction>(to transaction: inout T, _ hasher: inout SHA256) throws(T.StoreError) {
    try transaction.set(HistoryKey.state, to: state.encode(), in: history, &hasher)
  }

  func saveSizes<T: StateTransaction>(to transaction: inout T, _ hasher: inout SHA256) throws(T.StoreError) {
    for (layer, change) in growth.sorted(by: { $0.key < $1.key }) where change != 0 {
      try add(change, toCounter: HistoryKey.size(of: layer), &transaction, &hasher)
    }
  }

  // MARK: Version records

  func save<T: StateTransaction>(_ version: VersionRecord, to transaction: inout T, _ hasher: inout SHA256)
    throws(T.StoreError)
  {
    try transaction.set(HistoryKey.version(version.number), to: version.encode(), in: history, &hasher)
  }

  /// Makes the stored entries the new head. The former head's layer is complete from here on.
  /// - Parameter versions: the retained versions before this one.
  mutating func add<T: StateTransaction>(
    _ version: VersionRecord, after versions: [VersionRecord], to transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) {
    if var head = versions.last {
      head.replaced = version.index
      try save(head, to: &transaction, &hasher)
    }
    try save(version, to: &transaction, &hasher)
    state.retained.append(version.number)
    state.draft = nil
    state.job = nil
    try forgetExpired(of: versions + [version], in: &transaction)
  }

  /// Removes the records of expired versions, and leaves their layers to the leader. A revert keeps its target, and a
  /// rollout its candidate.
  mutating func forgetExpired<T: StateTransaction>(of versions: [VersionRecord], in transaction: inout T)
    throws(T.StoreError)
  {
    let candidates = try candidates(&transaction)
    var released: Set<VersionNumber> = []
    if transaction.featureLevel >= .ledger {
      released = try transaction.released(among: versions, in: history)
    }
    let expired: [VersionNumber] = versions.expired(keeping: state.keep, preferring: released)
    for number in expired where !candidates.contains(number) {
      if case .revert(number, _) = state.job?.goal { continue }
      try transaction.remove(HistoryKey.version(number), from: history)
      state.retained.removeAll { $0 == number }
      state.forgotten.append(number)
    }
    state.forgotten.sort()
  }

  // MARK: Undo records

  /// Saves a stored entry in the head's layer before it changes, unless it has changed since the head was published.
  /// - Parameter digest: the digest of the stored entry; `nil` if the key is absent.
  /// - Returns: the size of the value that was saved, whether or not the store has copied it.
  /// - Throws: if the value is damaged and cannot be recorded as lost. Going on would change the history's root.
  @discardableResult
  mutating func preserve<T: StateTransaction>(
    _ key: [UInt8], digest: Digest?, in transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) -> Int {
    guard let head = state.head else { return 0 }
    let recordKey = HistoryKey.record(of: key, in: head)
    guard try transaction.digest(of: recordKey.span, in: history) == nil else { return 0 }
    guard let digest else {
      try add(.absent, of: key, to: head, in: &transaction, &hasher)
      return 0
    }
    let (keyspace, history) = (keyspace, history)
    if keyspace.kind == .directory {
      let shared = try preserveUnread(key, digest: digest, in: head, &transaction, &hasher) {
        (piece, saved, transaction) throws(T.StoreError) in
        try transaction.share(piece, in: keyspace, as: saved, in: history)
      }
      if let shared { return shared }
    }
    let stored: [UInt8]?
    do throws(T.StoreError) { stored = try transaction.value(of: key, in: keyspace) } catch {
      let lost = try preserveUnread(key, digest: digest, in: head, &transaction, &hasher) {
        (_, saved, transaction) throws(T.StoreError) in
        try transaction.putLost(saved, in: history, cause: error)
        return true
      }
      guard let lost else { throw error }
      return lost
    }
    let value = stored ?? []
    unsafe hasher.update(value.span.bytes)
    let valueDigest = hasher.finish()
    func entryDigest(under key: [UInt8]) -> Digest {
      unsafe EntryDigest.of(
        key: key.span.bytes, valueDigest: valueDigest, valueBytes: value.count, using: &hasher)
    }
    guard stored != nil, entryDigest(under: key) == digest else {
      throw transaction.damage("an entry of keyspace \(name) does not match its digest record")
    }
    var record = UndoRecord.inline(value)
    if value.count > UndoRecord.inlineBytes {
      let valueKey = HistoryKey.value(digest, savedIn: head)
      try transaction.put(
        key: valueKey.span, value: value.span, digest: entryDigest(under: valueKey), in: history)
      record = .separate(digest, valueBytes: value.count, layer: head)
    }
    try add(record, of: key, to: head, in: &transaction, &hasher)
    return value.count
  }

  /// The entry in which a layer saves a long piece or page. Its digest follows from the key, without the bytes.
  /// - Returns: `nil` for all other entries.
  private func savedEntry(of piece: DigestRecord, in layer: VersionNumber, _ hasher: inout SHA256)
    -> DigestRecord?
  {
    guard let valueDigest = UndoRecord.valueDigest(inKeyOf: piece, using: &hasher) else { return nil }
    let key = HistoryKey.value(piece.digest, savedIn: layer)
    let digest = unsafe EntryDigest.of(
      key: key.span.bytes, valueDigest: valueDigest, valueBytes: piece.valueBytes, using: &hasher)
    return DigestRecord(key: key, digest: digest, valueBytes: piece.valueBytes)
  }

  /// Saves a piece without its bytes. All records and digests are those that a copy would give.
  /// - Parameter store: stores the history's entry for the piece, or returns false.
  /// - Returns: its size, so that a step ends where it would have; `nil` if nothing was saved.
  private mutating func preserveUnread<T: StateTransaction>(
    _ key: [UInt8], digest: Digest, in layer: VersionNumber, _ transaction: inout T, _ hasher: inout SHA256,
    store: (_ piece: DigestRecord, _ saved: DigestRecord, inout T) throws(T.StoreError) -> Bool
  ) throws(T.StoreError) -> Int? {
    guard let valueBytes = try transaction.valueBytes(of: key, in: keyspace) else { return nil }
    let piece = DigestRecord(key: key, digest: digest, valueBytes: valueBytes)
    guard let saved = savedEntry(of: piece, in: layer, &hasher), try store(piece, saved, &transaction) else {
      return nil
    }
    try add(
      .separate(digest, valueBytes: valueBytes, layer: layer), of: key, to: layer, in: &transaction, &hasher)
    return valueBytes
  }

  /// Gives a key the entry that an undo record has saved. A lost value stays lost.
  /// - Returns: the size of the value.
  func restore<T: StateTransaction>(
    _ record: UndoRecord, of key: [UInt8], in transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) -> Int {
    if keyspace.kind == .directory, case .separate(let digest, let valueBytes, let layer) = record {
      let piece = DigestRecord(key: key, digest: digest, valueBytes: valueBytes)
      if let saved = savedEntry(of: piece, in: layer, &hasher),
        try transaction.share(saved, in: history, as: piece, in: keyspace)
      {
        return valueBytes
      }
    }
    let value: [UInt8]?
    do throws(T.StoreError) { value = try transaction.oldValue(of: record, in: history) } catch {
      guard case .separate(let digest, let valueBytes, _) = record else { throw error }
      try transaction.putLost(
        DigestRecord(key: key, digest: digest, valueBytes: valueBytes), in: keyspace, cause: error)
      return valueBytes
    }
    try transaction.set(key, to: value, in: keyspace, &hasher)
    return value?.count ?? 0
  }

  /// Adds a record to a layer that has none for the key.
  mutating func add<T: StateTransaction>(
    _ record: UndoRecord, of key: [UInt8], to layer: VersionNumber, in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) {
    try transaction.set(HistoryKey.record(of: key, in: layer), to: record.encode(), in: history, &hasher)
    try count(1, record, of: key, in: layer, &transaction, &hasher)
  }

  /// Removes a record that the layer has, but not its separate value.
  mutating func remove<T: StateTransaction>(
    _ record: UndoRecord, of key: [UInt8], from layer: VersionNumber, in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) {
    try transaction.remove(HistoryKey.record(of: key, in: layer), from: history)
    try count(-1, record, of: key, in: layer, &transaction, &hasher)
  }

  func removeValue<T: StateTransaction>(of record: UndoRecord, in transaction: inout T) throws(T.StoreError) {
    guard case .separate(let digest, _, let layer) = record else { return }
    try transaction.remove(HistoryKey.value(digest, savedIn: layer), from: history)
  }

  private mutating func count<T: StateTransaction>(
    _ change: Int64, _ record: UndoRecord, of key: [UInt8], in layer: VersionNumber, _ transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) {
    growth[layer, default: 0] += change * Int64(key.count + (record.valueBytes ?? 0))
    guard let stem = HistoryKey.stem(of: key, in: layer) else { return }
    try add(change, toCounter: stem, &transaction, &hasher)
  }

  /// A counter of zero has no entry.
  private func add<T: StateTransaction>(
    _ change: Int64, toCounter key: [UInt8], _ transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) {
    var reader = LittleEndianReader(try transaction.value(of: key, in: history) ?? [])
    let count = Int64(truncatingIfNeeded: reader.u64() ?? 0) &+ change
    try transaction.set(key, to: count > 0 ? [UInt8](littleEndian: count) : nil, in: history, &hasher)
  }
}

extension StateTransaction {
  /// The hidden keyspace of a versioned one. A group that has never used versions pays one comparison.
  mutating func history(of name: KeyspaceName) throws(StoreError) -> KeyspaceRecord? {
    mayHaveHistory(name) && featureLevel >= .versions ? try keyspace(named: name.history) : nil
  }

  /// - Returns: `nil` unless the keyspace is versioned.
  mutating func versioned(_ name: KeyspaceName) throws(StoreError) -> VersionedKeyspace? {
    guard let history = try history(of: name), let keyspace = try keyspace(named: name) else { return nil }
    return VersionedKeyspace(keyspace: keyspace, history: history, state: try versionState(in: history))
  }

  /// Refuses a change that bypasses the versions of a keyspace.
  mutating func versionRefusal(toChange name: KeyspaceName) throws(StoreError) -> StateMachine.Refusal? {
    try history(of: name) == nil ? nil : .version(name, .versioned)
  }

  /// Removes a keyspace that clients never saw, so that no push needs to learn of it. Its id is not used again.
  mutating func removeUnseen(_ keyspace: KeyspaceRecord) throws(StoreError) {
    try removeKeyspace(keyspace)
    drops.reserve(keyspace.id)
  }

  /// - Parameter value: `nil` deletes the entry.
  mutating func set(_ key: [UInt8], to value: [UInt8]?, in keyspace: KeyspaceRecord, _ hasher: inout SHA256)
    throws(StoreError)
  {
    guard let value else { return try remove(key, from: keyspace) }
    let digest = EntryDigest.of(key: key, value: value, using: &hasher)
    try put(key: key.span, value: value.span, digest: digest, in: keyspace)
  }

  fileprivate mutating func remove(_ key: [UInt8], from keyspace: KeyspaceRecord) throws(StoreError) {
    try delete(key: key.span, in: keyspace)
  }
}
