/// Shares the Merkle trees of filtered content among the clients that exclude the same paths. A root names its content, so no
/// entry ever becomes stale.
package final class FilteredTrees: Sendable {
  package struct Key: Hashable, Sendable {
    private let root: Digest
    private let isDirectory: Bool
    /// As bytes, because strings that differ only in their normalization are equal.
    private let patterns: [[UInt8]]
    private let selection: PathSelection?

    package init(root: Digest, without exclusions: Exclusions, isDirectory: Bool) {
      (self.root, self.isDirectory) = (root, isDirectory)
      (patterns, selection) = (exclusions.texts.map { Array($0.utf8) }, exclusions.selection)
    }
  }

  private struct Entry {
    let key: Key
    /// `nil` if nothing is excluded, which is the usual case.
    let tree: MerkleTree?
  }

  private struct State {
    /// The most recently used comes last.
    var entries: [Entry] = []
    var building: Set<Key> = []
  }

  private let maximumEntries: Int
  private let maximumLeaves: Int
  private let state: AsyncCondition<State> = AsyncCondition(State())

  /// The last tree stays even if it has more leaves.
  package init(maximumEntries: Int = 64, maximumLeaves: Int = 200_000) {
    (self.maximumEntries, self.maximumLeaves) = (maximumEntries, maximumLeaves)
  }

  /// One caller builds a missing tree, and the others wait. If it fails or is cancelled, the next one takes over.
  /// - Parameter whole: the tree with the key's root.
  package func tree(for key: Key, of whole: MerkleTree, build: () async throws -> MerkleTree) async throws
    -> MerkleTree
  {
    let known: Entry? = try await state.waitUnlessCancelled { state -> Entry?? in
      guard let place = state.entries.lastIndex(where: { $0.key == key }) else {
        return state.building.insert(key).inserted ? .some(nil) : nil
      }
      state.entries.append(state.entries.remove(at: place))
      return .some(state.entries.last)
    }
    if let known { return known.tree ?? whole }
    defer { state.update { _ = $0.building.remove(key) } }
    let tree = try await build()
    state.withLock { state in
      state.entries =
        state.entries.suffix(maximumEntries - 1) + [
          Entry(key: key, tree: tree.root == whole.root ? nil : tree)
        ]
      while state.entries.count > 1,
        state.entries.reduce(0, { $0 + ($1.tree?.leafCount ?? 0) }) > maximumLeaves
      {
        state.entries.removeFirst()
      }
    }
    return tree
  }
}
