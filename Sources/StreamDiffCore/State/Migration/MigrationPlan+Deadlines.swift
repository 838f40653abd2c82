/// A migration without `movesDeadlines` would make copies that never expire, so its keyspace has no deadlines.
extension MigrationPlan {
  private var isWithEtcd: Bool { store.hasPrefix("etcd") }

  /// Why a keyspace that has deadlines cannot start with this plan; `nil` if it can.
  package func refusal(ofDeadlinesIn name: KeyspaceName) -> String? {
    guard !movesDeadlines else { return nil }
    return "keyspace \(name) has keys that expire"
      + (isWithEtcd
        ? ", and a migration with etcd cannot carry deadlines: delete those keys, or run `streamdiff expire KEY never` for each"
        : ": add --ttl to move them with their deadlines")
  }

  /// Why no key may get a deadline while this plan runs; `nil` if one may.
  package func refusal(ofNewDeadlineIn name: KeyspaceName) -> String? {
    guard !movesDeadlines else { return nil }
    return "keyspace \(name) is being migrated "
      + (isWithEtcd
        ? "with etcd, so its keys cannot expire: finish the migration first"
        : "without --ttl, so its keys cannot expire: repeat `streamdiff migrate start` with --ttl")
  }
}
