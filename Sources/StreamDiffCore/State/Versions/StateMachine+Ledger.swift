/// Keeps the `ReleaseLedger` of a keyspace. Below `FeatureLevel.ledger` no command reads or writes it, so that all members
/// of a mixed group, and every replay, reach the same state.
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

  /// Whether a command would lose something below `FeatureLevel.ledger`. A group that never does so can still be downgraded.
  package func gainsFromLedger(_ action: VersionCommand.Action, in history: KeyspaceRecord) throws(StoreError)
    -> Bool
  {
    let versions: [VersionRecord] = try versions(in: history)
    switch action {
    case .untag(.stable): return versions.version(.tag(.stable)) != nil
    case .move(let change): if change.leadsBack(among: versions) { return true }
    case .batches(let batches): if case .rollBack = batches.kind { return true }
    case .publish, .revert, .tag, .untag, .keep: break
    case .enable, .begin, .discard, .step, .finish, .amend: return false
    }
    let released: Set<VersionNumber> = try released(among: versions, in: history)
    let hasPreview = !released.isEmpty && versions.dropLast().contains { !released.contains($0.number) }
    if hasPreview { return true }
    return try !completeLedger(in: history).isEmpty
  }
}

extension TagChange {
  fileprivate func leadsBack(among versions: [VersionRecord]) -> Bool {
    guard let target else { return true }
    guard let current = versions.version(.tag(tag)), let next = versions.version(target) else { return false }
    return next.number < current.number || note.isOfSkippingRollback
  }
}
