public import StreamDiffCore
import Synchronization

/// The entries that a state stores at one index, including drafts, histories and keyspaces that were never published.
///
/// It is for the writer, and for repair, scrub, check and compaction. Nothing in it may reach a reader: use `StateView`.
public final class StoredView: EntryView {
  let reads: any EngineReads
  private let records: [KeyspaceName: KeyspaceRecord]
  private let trees: Mutex<[UInt32: MerkleTree]>
  private let audit: DigestAudit?
  /// By keyspace id, the ranges whose leaves this view has rebuilt without a complete search for orphans.
  private let unread: Mutex<[UInt32: UnreadRanges]> = Mutex([:])

  init(
    _ reads: any EngineReads, _ records: [KeyspaceName: KeyspaceRecord], _ trees: [UInt32: MerkleTree],
    audit: DigestAudit? = nil
  ) {
    self.audit = audit
    self.reads = reads
    self.records = records
    self.trees = Mutex(trees)
  }

  public var keyspaces: [KeyspaceRecord] { records.values.sorted { $0.name < $1.name } }

  public func keyspace(named name: KeyspaceName) -> KeyspaceRecord? { records[name] }

  /// Reads the records of histories.
  var source: EngineEntries { EngineEntries(reads: reads) }

  public func reads(of keyspace: KeyspaceRecord) -> any EngineReads { reads }

  /// If the store's tree has dirty leaves, the first call reads their digest records.
  public func tree(of keyspace: KeyspaceRecord) throws(StorageError) -> MerkleTree {
    try refresh(keyspace).tree
  }

  public func position(of keyspace: KeyspaceRecord) throws(StorageError) -> KeyspacePosition {
    let tree = try tree(of: keyspace)
    return KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
  }

  /// The Merkle tree as it is: leaves are dirty whose entries changed since the last refresh.
  func presentTree(of keyspace: KeyspaceRecord) -> MerkleTree {
    trees.withLock { $0[keyspace.id] } ?? MerkleTree()
  }

  /// `nil` for a history: the reader of an old version compares its tree with the published root.
  func audit(of keyspace: KeyspaceRecord) -> DigestAudit? {
    keyspace.name.historyOwner == nil ? audit : nil
  }

  public func searchForLostDigests(in range: KeyRange, of keyspace: KeyspaceRecord)
    throws(StorageError) -> StorageError?
  {
    guard let audit = audit(of: keyspace), !audit.isOfSnapshot,
      !audit.unsearched(in: range, of: keyspace).isEmpty
    else { return nil }
    var unread = UnreadRanges()
    try audit.check(range, with: proof(of: keyspace), unread: &unread)
    return unread.error
  }

  /// Throws if the root that this view has computed may lack an entry, because a search for orphans has failed.
  func checkRoot(of keyspace: KeyspaceRecord) throws(StorageError) {
    if let error = unread.withLock({ $0[keyspace.id]?.error }) { throw error }
  }

  func proof(of keyspace: KeyspaceRecord) -> DigestProof {
    DigestProof(view: self, keyspace: keyspace, tree: trustedTree(of: keyspace))
  }

  /// The present tree, in which the leaves of a failed search are still dirty. The store keeps this one, so that the next
  /// refresh searches them again, also after a restart.
  func trustedTree(of keyspace: KeyspaceRecord) -> MerkleTree {
    var tree = presentTree(of: keyspace)
    for range in unread.withLock({ $0[keyspace.id]?.keys.ranges }) ?? [] {
      for (leaf, _) in tree.leaves(overlapping: range) { _ = tree.touch(leaf.lower) }
    }
    return tree
  }

  /// Brings the tree of a keyspace up to date.
  /// - Returns: the tree, and what changed in it; `nil` if it was up to date.
  func refresh(
    _ keyspace: KeyspaceRecord
  ) throws(StorageError) -> (tree: MerkleTree, changes: MerkleTree.LeafChanges?) {
    try trees.withLock { (trees) throws(StorageError) in
      guard var tree = trees[keyspace.id] else { return (MerkleTree(), nil) }
      guard !tree.isClean else { return (tree, nil) }
      let proof = DigestProof(view: self, keyspace: keyspace, tree: tree)
      var cursor = AuditedDigests(DigestCursor(reads, keyspace), proof: proof)
      let changes = try tree.refresh(reading: &cursor)
      unread.withLock { [ranges = cursor.unread] in $0[keyspace.id] = ranges }
      trees[keyspace.id] = tree
      return (tree, changes)
    }
  }
}
