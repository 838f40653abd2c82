extension MigrationRecord {
  /// The entry that changes only the store's address. It is a control update, and no migration step.
  /// The epoch stays, so the `StoreProof` remains in force.
  package func update(of keyspace: KeyspaceName, toStore address: String) -> ControlUpdate {
    var next = self
    next.plan.store = address
    return ControlUpdate(
      key: ControlKey(kind: .migration, keyspace: keyspace), expected: encode(), value: next.encode())
  }
}
