import StreamDiffCore

/// Checks that each retained version of a keyspace can be read, and has the root that was published.
struct VersionInspection {
  private let versioned: VersionReader

  /// - Returns: `nil` if the keyspace is not versioned.
  init?(_ keyspace: KeyspaceRecord, in stored: StoredView) throws(StorageError) {
    guard let versioned = try VersionReader(keyspace, in: stored) else { return nil }
    self.versioned = versioned
  }

  /// - Parameter visitor: receives the entries that readers see.
  /// - Returns: their position; `nil` if no version has been published.
  func run(visitor: StateInspection.EntryVisitor?) throws(StorageError) -> KeyspacePosition? {
    let (stored, keyspace, state) = (versioned.stored, versioned.keyspace, versioned.state)
    guard !state.isUnpublished else { return nil }
    // The trees of the versions are derived from this one.
    var position = try stored.position(of: keyspace)
    for (offset, number) in state.retained.enumerated() {
      guard let version = try versioned.version(number) else { continue }
      _ = try versioned.tree(of: version)
      let next = state.retained.dropFirst(offset + 1).first ?? number.next
      try checkValues(in: versioned.layers(from: number, below: next))
      position = version.position
    }
    if let visitor {
      var scanner = EntryScanner(state.head.map(versioned.reads) ?? stored.reads, keyspace)
      try scanner.seek([])
      while let key = scanner.key {
        let value = try scanner.value()
        key.withSpan { key in value.withSpan { visitor(key, $0) } }
        try scanner.next()
      }
    }
    return position
  }

  /// Trees need only the digests of old values, so a missing value has to be looked for.
  private func checkValues(in layers: UndoLayers) throws(StorageError) {
    var hash = SHA256()
    try layers.forEach { (key, record) throws(StorageError) in
      let value: [UInt8]?
      do throws(StorageError) { value = try layers.value(of: record) } catch {
        throw error.affecting(key, in: versioned.keyspace)
      }
      guard case .separate(let digest, _, _) = record, let value,
        EntryDigest.of(key: key, value: value, using: &hash) != digest
      else { return }
      throw key.withBytes {
        StorageError.mismatch($0, in: versioned.keyspace, path: layers.stored.reads.path)
      }
    }
  }
}

extension Findings {
  /// Adds findings about the long values of a history. Those about pieces are reported once for each file.
  /// - Parameter oldValues: by the entry digest that their undo records have.
  func add(oldValues: [Digest: Finding], in history: KeyspaceRecord, _ reads: any EngineReads) {
    guard let owner = history.name.historyOwner, !oldValues.isEmpty else { return }
    var unnamed = oldValues
    StoredView(reads, [:], [:]).forEachFile(withOldValues: Set(oldValues.keys), in: history) { file, digest in
      guard let finding = unnamed.removeValue(forKey: digest) else { return }
      let lost = StorageError(.damaged, path: reads.path, "a piece of an old version is lost")
      addOnce(finding.error.isPackDamage ? finding.error : lost, toFileOf: file.key, in: owner)
    }
    for (_, finding) in unnamed.sorted(by: { $0.key < $1.key }) { add(finding) }
  }
}

extension StateInspection.Summary {
  /// Checks the versioned keyspaces, and then lists them as readers see them.
  mutating func inspectVersions(
    _ reads: any EngineReads, findings: Findings, visitor: (KeyspaceRecord) -> StateInspection.EntryVisitor?
  ) {
    let records = Dictionary(keyspaces.map { ($0.record.name, $0.record) }) { first, _ in first }
    let trees = Dictionary(keyspaces.map { ($0.record.id, MerkleTree.unread) }) { first, _ in first }
    let stored = StoredView(reads, records, trees)
    keyspaces = keyspaces.compactMap { keyspace in
      var keyspace = keyspace
      do throws(StorageError) {
        guard let inspection = try VersionInspection(keyspace.record, in: stored) else { return keyspace }
        keyspace.position = try inspection.run(visitor: visitor(keyspace.record))
        return keyspace.position == nil ? nil : keyspace
      } catch {
        findings.add(error)
        keyspace.position = nil
        return keyspace
      }
    }
  }
}
