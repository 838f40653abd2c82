extension ControlTable {
  /// Whether this group deletes the keyspace's keys at their deadlines. A mirror's target copies the expiry of its source
  /// instead, and a migrating keyspace that of the store that owns it.
  package func letsKeysExpire(in name: KeyspaceName) -> Bool {
    mirror(of: name) == nil && migration(of: name)?.writeRoute ?? .group == .group
  }
}
