package import StreamDiffCore
import Synchronization

/// The damage that this process has found in a state, and that has not ended since.
package struct KnownDamage: Sendable {
  /// Sorted by keyspace and path.
  package let files: [DamagedFile]
  /// One error for each damaged pack.
  package let packs: [StorageError]

  package var isEmpty: Bool { files.isEmpty && packs.isEmpty }
}

extension StateStore {
  /// Reads nothing.
  package var knownDamage: KnownDamage {
    let packs = (try? current().0.packs?.files.damage) ?? [:]
    return KnownDamage(
      files: damagedFiles.all.map(\.file), packs: packs.sorted { $0.key < $1.key }.map(\.value.error))
  }

  /// Whether a read has met a damaged table or blob file.
  package var hasMetDamagedTable: Bool {
    (try? current().0.database?.hasMetDamage.load(ordering: .relaxed)) ?? false
  }

  /// Call it when a pass over the whole state has found no damage.
  package func forgetDamagedTables() {
    try? current().0.database?.hasMetDamage.store(false, ordering: .relaxed)
  }

  /// Blocks.
  /// - Throws: `.damaged` if the version has a value that is known to be lost.
  package func checkKnownDamage(in version: VersionNumber, of name: KeyspaceName) throws(StorageError) {
    // A start knows a missing pack, but not yet its files.
    if !knownDamage.packs.isEmpty { try recheckDamage() }
    let keys = damagedFiles.keys(in: name)
    guard !keys.isEmpty, let view = try view().pinned(to: version, of: name),
      let keyspace = view.keyspace(named: name)
    else { return }
    for key in keys { _ = try view.get(key, in: keyspace) }
  }

  /// Reads the long values that a revert to the version would restore. Where history is in packs, neither the push that
  /// replaced them nor the revert reads them. Blocks.
  /// - Throws: `.damaged`, naming the file.
  package func checkSavedValues(of version: VersionNumber, in name: KeyspaceName) throws {
    guard packsHistory else { return }
    let view = try view()
    guard let versioned = try view.versioned(name), versioned.keyspace.kind == .directory,
      versioned.state.retained.contains(version)
    else { return }
    let (layers, reads) = (versioned.layers(of: version), versioned.reads(of: version))
    var next: [UInt8]? = []
    do {
      while let lower = next {
        let page = try layers.page(from: lower, below: nil, limit: UndoLayers.pageRecords)
        let keys = page.records.filter { $0.record.valueBytes ?? 0 > UndoRecord.inlineBytes }.map(\.key)
        try EntryBatchReader.read(keys, in: versioned.keyspace, from: reads, hashesPacked: false, using: nil)
        {
          _, _ in
        }
        next = page.next
      }
    } catch let error as StorageError {
      if let file = error.file { damagedFiles.add(file) }
      throw error
    }
  }

  /// Reads the damaged values again, and forgets those that were healed, deleted or put back. Blocks.
  /// - Returns: whether some damage has ended.
  @discardableResult
  package func recheckDamage() throws(StorageError) -> Bool {
    guard !knownDamage.isEmpty else { return false }
    let view = try view()
    defer { findAffectedVersions(in: view) }
    var hasEnded = false
    for entry in damagedFiles.all {
      let intact = entry.keys.prefix {
        (try? view.stored.read(allVersionsOf: $0, in: entry.name.keyspace)) != nil
      }
      damagedFiles.remove(Array(intact), of: entry.name)
      if intact.count == entry.keys.count { hasEnded = true }
    }
    return try recheckPacks(in: view.stored) || hasEnded
  }

  /// A pack stays damaged while its witness fails. Otherwise all of its live pieces are read.
  private func recheckPacks(in view: StoredView) throws(StorageError) -> Bool {
    guard let reads = view.reads as? PackedReads else { return false }
    let files = reads.engine.files
    let doubtful = files.damage.filter { pack, damage in
      guard let key = damage.witness, let place = try? reads.digestRecord(at: key)?.place else { return true }
      return place.pack != pack || (try? LoadedPieces([place], from: files)) != nil
    }
    guard !doubtful.isEmpty else { return false }
    let keyspaces = Dictionary(uniqueKeysWithValues: view.keyspaces.map { ($0.id, $0) })
    var found: [UInt32: PackFiles.Damage] = [:]
    var failure: StorageError?
    var oldValues: [KeyspaceRecord: Set<Digest>] = [:]
    try reads.forEachPlace { key, _, place in
      guard doubtful[place.pack] != nil, let keyspace = StoreKey.keyspace(in: key).flatMap({ keyspaces[$0] })
      else { return }
      do throws(StorageError) { _ = try LoadedPieces([place], from: files) } catch {
        let error = error.affecting(key.dropFirst(StoreKey.prefixBytes), in: keyspace)
        if let file = error.file {
          damagedFiles.add(file)
        } else if error.code == .damaged,
          let digest = HistoryKey.digest(ofValueAt: Array(key.dropFirst(StoreKey.prefixBytes)))
        {
          oldValues[keyspace, default: []].insert(digest)
        } else {
          return failure = error
        }
        found[place.pack] = PackFiles.Damage(error: error, witness: Array(key))
      }
    }
    if let failure { throw failure }
    for (history, digests) in oldValues {
      view.forEachFile(withOldValues: digests, in: history) { file, _ in damagedFiles.add(file) }
    }
    for pack in doubtful.keys {
      // A snapshot links only the packs that are known to exist.
      if found[pack] == nil, !files.contains(pack) { files.measure(pack) }
      files.setDamage(found[pack], of: pack)
    }
    return found.count < doubtful.count
  }
}

extension StoredView {
  /// Finds the files that long values of a history belong to. Only undo records know them, so it reads all that it can.
  /// - Parameter digests: the entry digests that those records have.
  func forEachFile(
    withOldValues digests: Set<Digest>, in history: KeyspaceRecord, _ body: (DamagedFile, Digest) -> Void
  ) {
    guard let owner = history.name.historyOwner else { return }
    for layer in (try? source.versionState(in: history))?.allLayers ?? [] {
      try? UndoLayers(stored: self, history: history, numbers: [layer]).forEach { key, record in
        guard case .separate(let digest, _, _) = record, digests.contains(digest), ContentID(key: key) != nil
        else { return }
        body(DamagedFile(keyspace: owner, key: key), digest)
      }
    }
  }

  /// Reads a key in the stored entries and in every layer.
  fileprivate func read(allVersionsOf key: [UInt8], in name: KeyspaceName) throws(StorageError) {
    guard let keyspace = keyspace(named: name) else { return }
    _ = try get(key, in: keyspace)
    guard let versioned = try VersionReader(keyspace, in: self) else { return }
    for layer in versioned.state.allLayers.map({ versioned.layers([$0]) }) {
      if let record = try layer.record(of: key) { _ = try layer.value(of: record) }
    }
  }
}
