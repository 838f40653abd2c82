package import StreamDiffCore

/// A versioned keyspace in a stored view. It rebuilds the entries and the Merkle tree of each retained version.
///
/// A reader resolves a tag once. If that version is forgotten meanwhile, the read may fail, but it never continues with
/// another one.
struct VersionReader: Sendable {
  let stored: StoredView
  let keyspace: KeyspaceRecord
  let history: KeyspaceRecord
  let state: VersionState

  /// - Returns: `nil` if the keyspace is not versioned.
  init?(_ keyspace: KeyspaceRecord, in stored: StoredView) throws(StorageError) {
    guard let history = stored.keyspace(named: keyspace.name.history) else { return nil }
    (self.stored, self.keyspace, self.history) = (stored, keyspace, history)
    state = try stored.source.versionState(in: history)
  }

  /// - Returns: `nil` unless the version is retained.
  func version(_ number: VersionNumber) throws(StorageError) -> VersionRecord? {
    guard state.retained.contains(number) else { return nil }
    guard let record = try stored.source.version(number, in: history) else {
      throw stored.source.damage("keyspace \(keyspace.name) lacks the record of \(number)")
    }
    return record
  }

  /// The layers that turn the stored entries into those of a version. The head needs none unless there is a draft.
  func layers(of version: VersionNumber) -> UndoLayers {
    layers(state.layers(from: version).filter { $0 != state.head || state.hasUnpublishedChanges })
  }

  /// The layers that have every key in which two versions differ, with its entry in the older one.
  func layers(from older: VersionNumber, below newer: VersionNumber) -> UndoLayers {
    layers(state.layers(from: older).filter { $0 < newer })
  }

  func layers(_ numbers: [VersionNumber]) -> UndoLayers {
    UndoLayers(stored: stored, history: history, numbers: numbers)
  }

  func reads(of version: VersionNumber) -> any EngineReads {
    let layers = layers(of: version)
    guard !layers.numbers.isEmpty else { return stored.reads }
    return LayeredReads(layers: layers, keyspace: keyspace.id)
  }

  /// Derives the tree of a version from the stored one. Reads the layers, and the leaves that their keys fall into.
  /// - Throws: `.damaged` if the root is not the one that was published.
  func tree(of version: VersionRecord) throws(StorageError) -> MerkleTree {
    var tree: MerkleTree
    if layers(of: version.number).numbers.isEmpty {
      tree = try stored.tree(of: keyspace)
    } else {
      let proof = stored.proof(of: keyspace)
      tree = try dirtyTree(of: version.number, from: proof.tree)
      var digests = AuditedDigests(DigestCursor(reads(of: version.number), keyspace), proof: proof)
      _ = try tree.refresh(reading: &digests)
    }
    guard tree.root == version.root else {
      throw stored.source.damage(
        "the entries of \(version.number) of keyspace \(keyspace.name) do not have the root that was published; "
          + "restore this state from another copy")
    }
    return tree
  }

  /// Whether the head has its published root if the leaves of these keys are rebuilt from their digest records.
  /// - Parameter storedTree: the tree of the stored entries.
  func headIsComplete(rebuilding keys: [[UInt8]], in storedTree: MerkleTree) throws(StorageError) -> Bool {
    guard let number = state.head, let head = try version(number) else { return false }
    var tree = try dirtyTree(of: number, from: storedTree)
    for key in keys { _ = tree.touch(key) }
    var cursor = DigestCursor(reads(of: number), keyspace)
    do { _ = try tree.refresh(reading: &cursor) } catch {
      // A clean leaf that lacks one of its records is an answer, and a read error is none.
      guard error == cursor.disagreement(from: []) else { throw error }
      return false
    }
    return tree.root == head.root
  }

  /// The stored tree, dirty where the version differs from it.
  private func dirtyTree(of version: VersionNumber, from storedTree: MerkleTree)
    throws(StorageError) -> MerkleTree
  {
    var tree = storedTree
    try layers(of: version).forEach { key, _ in _ = tree.touch(key) }
    return tree
  }
}

extension StateView {
  /// Computes the root and the totals of each retained version of a keyspace.
  /// - Throws: `.damaged` if they are not those in its record.
  package func checkVersions(of name: KeyspaceName) throws(StorageError) {
    guard let versioned = try versioned(name) else { return }
    for version in try versions(of: name) ?? [] {
      let tree: MerkleTree = try versioned.tree(of: version)
      guard tree.count == version.position.entries, tree.bytes == version.position.bytes else {
        throw stored.source.damage(
          "\(version.number) of keyspace \(name) does not have the size in its record")
      }
    }
  }
}
