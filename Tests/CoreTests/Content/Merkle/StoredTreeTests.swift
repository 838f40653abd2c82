import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Storage takes the leaves of a refreshed tree in parts")
struct StoredTreeTests {
  /// Entries, their tree, and the leaves that storage has.
  private struct Model {
    var random: SplitMix64
    let space: Int
    var keyspace = ReferenceKeyspace()
    var tree = StoredTree(MerkleTree())
    var stored: [[UInt8]: MerkleTree.LeafRecord] = [:]
    /// Changes since the refresh in progress began.
    var later: [[UInt8]] = []

    init(seed: Int) {
      random = SplitMix64(seed: seed)
      space = [70, 150, 400][seed % 3]
    }

    mutating func change(_ count: Int) {
      let isShrinking = Int.random(in: 0..<4, using: &random) == 0
      var number = Int.random(in: 0..<space, using: &random)
      let isScattered = Bool.random(using: &random)
      for _ in 0..<count {
        number = isScattered ? Int.random(in: 0..<space, using: &random) : (number + 1) % space
        let key = Array("\(1_000_000 + number)".utf8)
        if isShrinking { keyspace.delete(key) } else { keyspace.put(key, random.bytes(2)) }
        if let leaf = tree.touch(key.span) { stored[leaf.lower] = leaf }
        later.append(key)
      }
    }

    /// Refreshes a copy of the tree while entries change.
    mutating func refresh() throws {
      var copy = tree.tree
      _ = try copy.refresh(reading: &keyspace)
      later = []
      if Bool.random(using: &random) { change(Int.random(in: 1...30, using: &random)) }
      for key in later { _ = copy.touch(key.span) }
      tree.replace(by: copy)
    }

    /// - Returns: whether storage has lost no leaf and the former tree is released with the last part only.
    mutating func store(steps: Int) -> Bool {
      var isConsistent = true
      let former = tree.store(steps: steps) { change in
        switch change {
        case .removed(let lower): isConsistent = stored.removeValue(forKey: lower) != nil && isConsistent
        case .written(let leaf): stored[leaf.lower] = leaf
        }
      }
      return isConsistent && (former != nil) == tree.isStored
    }

    var leaves: [MerkleTree.LeafRecord] {
      stored.values.sorted { KeyOrder.precedes($0.lower, $1.lower) }
    }

    /// What a restart computes from the stored leaves.
    mutating func restartedRoot() throws -> Digest {
      var tree = MerkleTree(leaves: leaves)
      _ = try tree.refresh(reading: &keyspace)
      return tree.root
    }
  }

  @Test(
    "the leaves in storage give the right root after every part and every change",
    arguments: 0..<testSize(40, sample: 12))
  func parts(seed: Int) throws {
    var model = Model(seed: seed)
    model.change(model.space / 2)
    for step in 0..<40 {
      if model.tree.isStored {
        #expect(model.leaves == model.tree.tree.leaves, "seed \(seed), step \(step)")
        try model.refresh()
      } else if Bool.random(using: &model.random) {
        let isConsistent = model.store(steps: Int.random(in: 1...20, using: &model.random))
        #expect(isConsistent, "seed \(seed), step \(step)")
      } else {
        model.change(Int.random(in: 1...40, using: &model.random))
      }
      let (root, expected) = (try model.restartedRoot(), model.keyspace.rebuilt().root)
      try #require(root == expected, "seed \(seed), step \(step)")
    }
  }

  @Test(
    "each part makes progress and is short, also where all entries are new or deleted",
    arguments: [1, 40])
  func progress(steps: Int) throws {
    var model = Model(seed: 2)
    for isGrowing in [true, false] {
      for number in 0..<1000 {
        let key = Array("\(1_000_000 + number)".utf8)
        if isGrowing { model.keyspace.put(key, [1]) } else { model.keyspace.delete(key) }
        if let leaf = model.tree.touch(key.span) { model.stored[leaf.lower] = leaf }
      }
      let old = model.tree.tree.leafCount
      try model.refresh()
      model.later = []
      var parts = 0
      while !model.tree.isStored {
        let before = model.stored
        let isConsistent = model.store(steps: steps)
        #expect(isConsistent)
        let changed = Set(before.keys).symmetricDifference(model.stored.keys)
        #expect(changed.count <= steps + 2)
        parts += 1
      }
      #expect(parts <= 2 * (old + model.tree.tree.leafCount))
      #expect(model.leaves == model.tree.tree.leaves)
    }
  }
}
