/// Gives a restored keyspace its versions. The keyspace's stored entries must be those of the newest one.
package struct HistoryBuilder {
  private var versioned: VersionedKeyspace

  /// Makes the keyspace versioned. Until `add` has filled their layers, all versions read like the newest.
  /// - Parameters:
  ///   - versions: the oldest first.
  ///   - ledger: raises the state to `FeatureLevel.ledger`, unless it is empty.
  package init<T: StateTransaction>(
    _ versions: [VersionRecord], keep: Int, ledger: ReleaseLedger = ReleaseLedger(),
    of keyspace: KeyspaceRecord,
    at index: LogIndex, in transaction: inout T
  ) throws(T.StoreError) {
    var hasher = SHA256()
    var state = VersionState(since: index)
    (state.keep, state.retained) = (keep, versions.map(\.number))
    let history: KeyspaceRecord = try transaction.createKeyspace(keyspace.name.history, kind: .plain)
    versioned = VersionedKeyspace(keyspace: keyspace, history: history, state: state)
    try versioned.save(to: &transaction, &hasher)
    for version in versions { try versioned.save(version, to: &transaction, &hasher) }
    guard !ledger.isEmpty else { return }
    transaction.featureLevel = max(transaction.featureLevel, .ledger)
    try versioned.amendLedger(by: ledger, in: &transaction, &hasher)
  }

  /// Records what keys hold in a version. It needs every key in which the version differs from the next one.
  package mutating func add<T: StateTransaction>(
    _ changes: [VersionChange], to layer: VersionNumber, in transaction: inout T
  ) throws(T.StoreError) {
    var hasher = SHA256()
    for change in changes {
      let recordKey: [UInt8] = HistoryKey.record(of: change.key, in: layer)
      guard try transaction.digest(of: recordKey.span, in: versioned.history) == nil else { continue }
      var record: UndoRecord = change.value.map { .inline($0) } ?? .absent
      if let value = change.value, value.count > UndoRecord.inlineBytes {
        let digest: Digest = EntryDigest.of(key: change.key, value: value, using: &hasher)
        try transaction.set(
          HistoryKey.value(digest, savedIn: layer), to: value, in: versioned.history, &hasher)
        record = .separate(digest, valueBytes: value.count, layer: layer)
      }
      try versioned.add(record, of: change.key, to: layer, in: &transaction, &hasher)
    }
    try versioned.saveSizes(to: &transaction, &hasher)
    versioned.growth = [:]
  }
}
