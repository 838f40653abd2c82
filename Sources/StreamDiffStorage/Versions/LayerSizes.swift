package import StreamDiffCore

extension StateView {
  /// The size of the keys and old values in the layer of each retained version. The head's layer belongs to the draft.
  package func layerBytes(of name: KeyspaceName) throws(StorageError) -> [VersionNumber: Int] {
    guard let versioned = try versioned(name) else { return [:] }
    var sizes: [VersionNumber: Int] = [:]
    for layer in versioned.state.retained {
      sizes[layer] = Int(clamping: try stored.source.replacedBytes(of: layer, in: versioned.history))
    }
    return sizes
  }

  /// The latest moves of a tag, oldest first.
  package func moves(of tag: VersionTag, in name: KeyspaceName) throws(StorageError) -> [TagMove] {
    guard let versioned = try versioned(name) else { return [] }
    return try stored.source.moves(of: tag, in: versioned.history)
  }

  /// Empty if the keyspace has no versions.
  package func ledger(of name: KeyspaceName) throws(StorageError) -> ReleaseLedger {
    guard let versioned = try versioned(name) else { return ReleaseLedger() }
    return try stored.source.ledger(in: versioned.history)
  }

  /// Whether `stable` was removed, and has not been created again.
  package func lacksStable(_ name: KeyspaceName) throws(StorageError) -> Bool {
    guard try ledger(of: name).wasStableRemoved else { return false }
    return try versions(of: name)?.version(.tag(.stable)) == nil
  }

  /// `false` if no retained version has the key. It costs one read for each version.
  package func anyVersionMayHave(_ key: [UInt8], in name: KeyspaceName) throws(StorageError) -> Bool {
    guard let versioned = try versioned(name) else { return false }
    if try stored.get(key, in: versioned.keyspace) != nil { return true }
    return try versioned.layers(versioned.state.allLayers).record(of: key) != nil
  }

  /// The ledger for a backup, which has no moves. See `EntrySource.completeLedger`.
  package func completeLedger(of name: KeyspaceName) throws(StorageError) -> ReleaseLedger {
    guard let versioned = try versioned(name) else { return ReleaseLedger() }
    return try stored.source.completeLedger(in: versioned.history)
  }

  /// See `EntrySource.shortensHistory`.
  package func shortensHistory(_ action: VersionCommand.Action, of name: KeyspaceName) throws(StorageError)
    -> Bool
  {
    guard let versioned = try versioned(name) else { return false }
    return try stored.source.shortensHistory(action, in: versioned.history)
  }

  /// The rollouts in batches, by channel.
  package func rollouts(of name: KeyspaceName) throws(StorageError) -> [BatchRollout] {
    guard let versioned = try versioned(name) else { return [] }
    return try stored.source.rollouts(in: versioned.history, at: index)
  }
}
