extension ControlTable {
  /// Whether this group deletes the keyspace's keys at their deadlines. A mirror's target copies the expiry of its source
  /// instead, and a migrating keyspace that of the store that owns it, except for the keys that `MigrationRecord.expires`.
  package func letsKeysExpire(in name: KeyspaceName) -> Bool {
    mirror(of: name) == nil && migration(of: name)?.expiresAnyKey != false
  }
}
