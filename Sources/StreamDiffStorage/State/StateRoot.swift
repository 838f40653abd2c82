public import StreamDiffCore

extension StateView {
  /// A digest of everything that whole replicas have in common at this index.
  public func groupRoot() throws(StorageError) -> GroupRoot {
    try groupRoot(after: EntryID(index, term: term))
  }

  /// The root that the state had after an entry, provided that no later one has changed it.
  package func groupRoot(after entry: EntryID) throws(StorageError) -> GroupRoot {
    var found: [GroupRoot.Keyspace] = []
    for keyspace in stored.keyspaces {
      found.append(GroupRoot.Keyspace(keyspace, root: try stored.tree(of: keyspace).root))
    }
    return GroupRoot(
      after: entry, members: members, sessions: try digestOfSessions(), found)
  }

  /// SHA-256 of the record of all sessions, and of those of single sessions and writers, each as length u32 | key | length u32 |
  /// value, in the order of their keys. Integers are little-endian. The feature level, the drops and the control records follow if the state has them.
  private func digestOfSessions() throws(StorageError) -> Digest {
    var hash = SHA256()
    hash.update(StoredSession.value(sessions))
    for area in [
      StoreKey.sessions, StoreKey.writers, StoreKey.featureLevel, StoreKey.drops, StoreKey.controls,
    ] {
      let iterator = stored.reads.iterator(below: StoreKey.end(of: area))
      area.withBytes { iterator.seek($0) }
      while iterator.isValid, iterator.key.starts(with: area) {
        for part in [iterator.key, iterator.value] {
          hash.update([UInt8](littleEndian: UInt32(part.count)))
          hash.update(part.bytes)
        }
        iterator.next()
      }
      if !iterator.isValid { try iterator.check() }
    }
    return hash.finish()
  }
}
