public import StreamDiffCore
import Synchronization

/// Brings the Merkle trees of a state up to date while commits go on.
///
/// `StateStore.beginRefresh` takes a view, `run` computes the trees of that view, and `StateStore.adopt` puts them into
/// the store, dirty where entries changed since. A refresh that is released without `adopt` changes nothing. Several may
/// be in progress.
public final class TreeRefresh: Sendable {
  /// The state at the index where the refresh began. After `run` its trees are up to date.
  public let view: StateView
  /// Keyspaces whose trees were not up to date, sorted by name.
  private let keyspaces: [KeyspaceRecord]
  /// The store's commits before the view.
  fileprivate let commits: UInt64
  let changes: LaterChanges
  private let result = Mutex(Result())

  private struct Result {
    var hasRun = false
    var recordsRead = 0
    var nodesHashed = 0
    /// The refreshed trees, dirty where entries changed that were taken from `changes`.
    var trees: [(keyspace: UInt32, tree: MerkleTree)] = []

    mutating func mark(_ changes: LaterChanges.Lists?) {
      guard let changes else { return trees = [] }
      for (keyspace, keys) in changes {
        guard let index = trees.firstIndex(where: { $0.keyspace == keyspace }) else { continue }
        keys.mark(in: &trees[index].tree)
      }
    }
  }

  /// Later changes that are marked while commits wait, which takes about a millisecond: each copies a path of the tree.
  private static let fewKeys = 200

  init(_ view: StateView, _ keyspaces: [KeyspaceRecord], commits: UInt64, maximumNoteBytes: Int) {
    (self.view, self.keyspaces, self.commits) = (view, keyspaces, commits)
    changes = LaterChanges(in: keyspaces.map(\.id), maximumBytes: maximumNoteBytes)
  }

  /// Whether there is anything to do. If not, the trees of `view` are up to date already.
  public var isNeeded: Bool { !keyspaces.isEmpty }
  /// Digest records that `run` read.
  public var recordsRead: Int { result.withLock { $0.recordsRead } }
  /// Merkle nodes whose digest `run` computed.
  public var nodesHashed: Int { result.withLock { $0.nodesHashed } }

  /// Reads the digest records of changed leaves and computes the trees, which may take seconds. Call it once, from any
  /// thread.
  /// - Returns: the errors of keyspaces whose digest records cannot be read. All others are refreshed.
  public func run() -> [KeyspaceName: StorageError] {
    var errors: [KeyspaceName: StorageError] = [:]
    result.withLock { result in
      precondition(!result.hasRun, "a refresh runs once")
      result.hasRun = true
      for keyspace in keyspaces {
        do throws(StorageError) {
          let refreshed = try view.stored.refresh(keyspace)
          result.trees.append((keyspace.id, view.stored.trustedTree(of: keyspace)))
          result.recordsRead += refreshed.changes?.recordsRead ?? 0
          result.nodesHashed += refreshed.changes?.nodesHashed ?? 0
        } catch {
          errors[keyspace.name] = error
        }
      }
    }
    return errors
  }

  /// Marks most of what changed since the view. Commits go on meanwhile.
  fileprivate func catchUp() {
    result.withLock { result in
      // Each turn takes less time than the one before, unless entries change faster than they can be marked.
      for _ in 0..<10 where changes.count > Self.fewKeys { result.mark(changes.take()) }
    }
  }

  /// Ends the refresh. Commits must wait meanwhile.
  /// - Returns: the trees, dirty where entries changed since the view. None if `run` was not called, if too much changed,
  ///   or in a second call.
  fileprivate func finish() -> [(keyspace: UInt32, tree: MerkleTree)] {
    result.withLock { result in
      guard result.hasRun else { return [] }
      result.mark(changes.take())
      changes.stop()
      defer { result.trees = [] }
      return result.trees
    }
  }
}

extension StateStore {
  /// Begins to bring Merkle trees up to date at the present index. Waits for a commit in progress.
  /// - Parameters:
  ///   - names: keyspaces whose trees are needed, with those of their deadlines; `nil` for all.
  ///   - maximumNoteBytes: memory for keys that change until `adopt`. If it is exceeded, the refresh still answers for
  ///     its view, but the store keeps its old trees.
  public func beginRefresh(
    of names: Set<KeyspaceName>? = nil, maximumNoteBytes: Int = 64 << 20
  ) throws(StorageError) -> TreeRefresh {
    try restoreDigests()
    return try trees.withLock { (trees) throws(StorageError) in
      let (engine, state) = try current()
      let keyspaces = state.keyspaces.values.filter { keyspace in
        let isWanted = names.map {
          $0.contains(keyspace.name) || keyspace.name.deadlinesOwner.map($0.contains) == true
        }
        return isWanted != false && !trees.isClean(keyspace.id)
      }
      let refresh = TreeRefresh(
        StateView(engine.readView(), state, trees.latest), keyspaces.sorted { $0.name < $1.name },
        commits: trees.commits, maximumNoteBytes: maximumNoteBytes)
      if refresh.isNeeded { trees.add(refresh.changes) }
      return refresh
    }
  }

  /// Brings Merkle trees up to date on this thread.
  /// - Parameter names: keyspaces whose trees are needed; `nil` for all.
  /// - Returns: a view that has them.
  /// - Throws: also where the entries of a keyspace cannot be read.
  public func refreshedView(of names: Set<KeyspaceName>? = nil) throws(StorageError) -> StateView {
    let refresh = try beginRefresh(of: names)
    if let error = refresh.run().values.first { throw error }
    try adopt(refresh)
    return refresh.view
  }

  /// Puts refreshed trees in place of the store's own, dirty where entries changed since. Call it after `run`, from any
  /// thread. It writes the changed leaves in parts, so that a commit waits for a millisecond or two, however many there
  /// are; a crash between two parts costs reads at the next refresh. After a failed write or flush, trees are kept in
  /// memory only.
  /// - Returns: whether a tree was replaced. Not if trees of the same or a later state are in place, or if too much
  ///   changed since the refresh began.
  @discardableResult
  public func adopt(_ refresh: TreeRefresh) throws(StorageError) -> Bool {
    while true {
      let isReplaced = try replaceTrees(by: refresh)
      // Those of this refresh, or first those of an earlier one.
      while try storeLeaves() {}
      if let isReplaced { return isReplaced }
    }
  }

  /// Puts refreshed trees in place, in memory.
  /// - Returns: whether a tree was replaced; `nil` if `storeLeaves` must first end for an earlier refresh.
  package func replaceTrees(by refresh: TreeRefresh) throws(StorageError) -> Bool? {
    refresh.catchUp()
    return try trees.withLock { (trees) throws(StorageError) in
      let isWritable = try current().1.failure == nil
      if !isWritable { trees.stopStoring() }
      guard !trees.hasUnstoredLeaves else { return nil }
      return trees.replace(by: refresh.finish(), after: refresh.commits, storesLeaves: isWritable)
    }
  }

  /// Writes the next leaves of refreshed trees.
  /// - Parameter steps: how many tree nodes to compare: about twice the number of leaves.
  /// - Returns: whether there are more.
  package func storeLeaves(steps: Int = 500) throws(StorageError) -> Bool {
    let engine = try current().0
    do throws(StorageError) {
      // The former tree is released after the lock.
      let (hasMore, _) = try trees.withLock { (trees) throws(StorageError) -> (Bool, MerkleTree?) in
        guard trees.hasUnstoredLeaves else { return (false, nil) }
        try checkUsable()
        let batch = engine.makeBatch()
        let former = trees.store(steps: steps, in: batch)
        try engine.write(batch, .stateLeaves)
        return (trees.hasUnstoredLeaves, former)
      }
      return hasMore
    } catch {
      throw stopped(by: error)
    }
  }
}
