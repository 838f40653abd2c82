/// Keeps the `ReleaseLedger` of a keyspace. Below `FeatureLevel.ledger` no command reads or writes it, so that the replay
/// of an older log reaches the same state.
extension VersionedKeyspace {
  func changeLedger<T: StateTransaction>(
    in transaction: inout T, _ hasher: inout SHA256, _ change: (inout ReleaseLedger) -> Void
  ) throws(T.StoreError) {
    guard transaction.featureLevel >= .ledger else { return }
    let stored: ReleaseLedger = try transaction.ledger(in: history)
    var ledger = stored
    change(&ledger)
    guard ledger != stored else { return }
    try transaction.set(HistoryKey.ledger, to: ledger.isEmpty ? nil : ledger.encode(), in: history, &hasher)
  }

  func amendLedger<T: StateTransaction>(
    by amendment: ReleaseLedger, in transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) {
    let retained = Set(try transaction.versions(in: history).map(\.root))
    var added = amendment
    added.removeKeptBack { !retained.contains($0) }
    try changeLedger(in: &transaction, &hasher) { ledger in
      ledger.removeKeptBack { !retained.contains($0) }
      ledger.merge(added)
    }
  }
}

extension ReleaseLedger {
  /// - Parameter moves: the oldest first.
  mutating func record(_ moves: [TagMove], of channel: VersionTag, among versions: [VersionRecord]) {
    let roots = Dictionary(versions.map { ($0.number.rawValue, $0.root) }) { first, _ in first }
    record(moves.reversed().map(VersionLog.Move.init), of: channel, roots: roots)
  }
}

extension EntrySource {
  package func ledger(in history: KeyspaceRecord) throws(StoreError) -> ReleaseLedger {
    guard let bytes = try value(of: HistoryKey.ledger, in: history) else { return ReleaseLedger() }
    guard let ledger = ReleaseLedger(decoding: bytes) else {
      throw damage("keyspace \(history.name) has an invalid ledger")
    }
    return ledger
  }

  /// The ledger with the rollbacks that only the moves of tags show, because they preceded `FeatureLevel.ledger`.
  package func completeLedger(in history: KeyspaceRecord) throws(StoreError) -> ReleaseLedger {
    var ledger: ReleaseLedger = try ledger(in: history)
    let versions: [VersionRecord] = try versions(in: history)
    for tag in versions.flatMap(\.tags) {
      ledger.record(try moves(of: tag, in: history), of: tag, among: versions)
    }
    return ledger
  }
}
