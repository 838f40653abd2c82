import StreamDiffCore

/// The Merkle trees of all keyspaces, their leaves in the store, and the refreshes in progress.
struct KeyspaceTrees: Sendable {
  private struct Reference { weak var changes: LaterChanges? }

  private var trees: [UInt32: StoredTree]
  /// Keyspaces whose leaves in the store are invalid: their trees exist in memory only.
  private let voidLeaves: Set<UInt32>
  /// How often entries have changed. Not the applied index: a copy of another state changes at one index.
  private(set) var commits: UInt64 = 0
  /// The commits before the refresh that a tree in place is from; none for a tree that a start read.
  private var refreshed: [UInt32: UInt64] = [:]
  /// Keyspaces with refreshed leaves that the store does not have yet.
  private var unstored: [UInt32] = []
  /// Each belongs to whoever began it.
  private var refreshes: [Reference] = []

  init(_ trees: [UInt32: MerkleTree], voidLeaves: Set<UInt32>) {
    self.trees = trees.mapValues(StoredTree.init)
    self.voidLeaves = voidLeaves
  }

  /// The latest trees. A keyspace that was never written may have none.
  var latest: [UInt32: MerkleTree] { trees.mapValues(\.tree) }

  /// Whether there are refreshed leaves that the store does not have yet.
  var hasUnstoredLeaves: Bool { !unstored.isEmpty }

  func isClean(_ keyspace: UInt32) -> Bool { trees[keyspace]?.tree.isClean ?? true }

  /// Marks the leaves of changed entries dirty, in memory and in the batch that changes the entries.
  mutating func mark(_ changes: TransactionOverlay, in batch: any EngineBatch) {
    commits += 1
    var stored = StoreKeyBuffer(.leaves, 0)
    changes.forEach { key, keyspace, _ in
      let leaf = key.withSpan { trees[keyspace, default: StoredTree(MerkleTree())].touch($0) }
      guard let leaf, !voidLeaves.contains(keyspace) else { return }
      stored.set(.leaves, keyspace)
      batch.put(leaf, &stored)
    }
    note(changes)
  }

  /// Tells the refreshes in progress which keys change.
  private mutating func note(_ changes: TransactionOverlay) {
    guard !refreshes.isEmpty else { return }
    refreshes.removeAll { $0.changes?.isNeeded != true }
    guard !refreshes.isEmpty else { return }
    var keys: [UInt32: KeyList] = [:]
    changes.forEach { key, keyspace, _ in keys[keyspace, default: KeyList()].append(key) }
    for refresh in refreshes { refresh.changes?.add(keys) }
  }

  /// Forgets a keyspace that was dropped.
  mutating func remove(_ keyspace: UInt32) {
    trees[keyspace] = nil
    refreshed[keyspace] = nil
    unstored.removeAll { $0 == keyspace }
  }

  mutating func add(_ changes: LaterChanges) { refreshes.append(Reference(changes: changes)) }

  /// Puts refreshed trees in place, except where a tree of the same or a later state is. The store must have all leaves
  /// of the trees before.
  /// - Parameters:
  ///   - commits: those before the refresh began.
  ///   - storesLeaves: whether the store accepts writes; if not, the trees exist in memory only.
  /// - Returns: whether a tree was replaced.
  mutating func replace(
    by new: [(keyspace: UInt32, tree: MerkleTree)], after commits: UInt64, storesLeaves: Bool
  ) -> Bool {
    var isReplaced = false
    for (keyspace, tree) in new where refreshed[keyspace].map({ $0 < commits }) ?? true {
      // The keyspace may have been dropped during the refresh.
      guard trees[keyspace] != nil else { continue }
      if storesLeaves, !voidLeaves.contains(keyspace) {
        trees[keyspace]?.replace(by: tree)
        unstored.append(keyspace)
      } else {
        trees[keyspace] = StoredTree(tree)
      }
      refreshed[keyspace] = commits
      isReplaced = true
    }
    return isReplaced
  }

  /// Adds the next refreshed leaves to a batch.
  /// - Parameter steps: how many nodes to compare: about twice the number of leaves.
  /// - Returns: a tree that is no longer needed. Do not release it under a lock: a large one takes milliseconds.
  mutating func store(steps: Int, in batch: any EngineBatch) -> MerkleTree? {
    guard let keyspace = unstored.first else { return nil }
    var stored = StoreKeyBuffer(.leaves, keyspace)
    let former = trees[keyspace]?.store(steps: steps) { change in
      switch change {
      case .removed(let lower): lower.withBytes { lower in stored.with(lower) { batch.delete($0) } }
      case .written(let leaf): batch.put(leaf, &stored)
      }
    }
    if former != nil { unstored.removeFirst() }
    return former
  }

  /// Leaves the rest of the refreshed leaves in memory, since the store accepts no more writes.
  mutating func stopStoring() { unstored = [] }
}

extension EngineBatch {
  fileprivate func put(_ leaf: MerkleTree.LeafRecord, _ key: inout StoreKeyBuffer) {
    leaf.lower.withBytes { lower in
      key.with(lower) { key in leaf.encode().withBytes { put(key, $0) } }
    }
  }
}
