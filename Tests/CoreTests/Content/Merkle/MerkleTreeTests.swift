import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct MerkleTreeTests {
  private func keyspace(_ count: Int) -> ReferenceKeyspace {
    var keyspace = ReferenceKeyspace()
    for number in 0..<count { keyspace.put(Array("key-\(number)".utf8), [UInt8(truncatingIfNeeded: number)]) }
    return keyspace
  }

  @Test("a leaf becomes dirty once: the second touch returns nil")
  func touchOnce() throws {
    var keyspace = keyspace(1000)
    var tree = keyspace.rebuilt()
    var bounds: Set<[UInt8]> = []
    for key in keyspace.values.keys {
      if let lower = tree.touch(key) { #expect(bounds.insert(lower).inserted) }
      #expect(tree.leaf(covering: key.span).isDirty)
    }
    #expect(bounds == Set(tree.leaves.map(\.lower)) && bounds.contains([]))
    #expect(tree.dirtyLeafCount == tree.leafCount && !tree.isClean)
    let changes = try tree.refresh(reading: &keyspace)
    #expect(changes.removed.isEmpty && changes.written == tree.leaves, "the marks end")
    let none = try tree.refresh(reading: &keyspace)
    #expect(none.isEmpty)
  }

  @Test("a refresh reads the leaves that changed, and no others")
  func readsFewRecords() throws {
    var keyspace = keyspace(20_000)
    var tree = keyspace.rebuilt()
    for number in stride(from: 0, to: 20_000, by: 1000) {
      keyspace.put(Array("key-\(number)".utf8), [1, 2, 3])
      _ = tree.touch(Array("key-\(number)".utf8))
    }
    let dirty = tree.leaves.filter(\.isDirty)
    let changes = try tree.refresh(reading: &keyspace)
    #expect(keyspace.recordsRead == dirty.reduce(0) { $0 + $1.count })
    #expect(changes.removed.isEmpty && changes.written.map(\.lower) == dirty.map(\.lower))
  }

  @Test(
    "parts of a tree follow each other without gaps, within their size, each clean or dirty",
    arguments: [1, 500, 1 << 30])
  func parts(maximumBytes: Int) {
    var keyspace = keyspace(3000)
    var tree = keyspace.rebuilt()
    for number in stride(from: 0, to: 300, by: 10) { _ = tree.touch(Array("key-\(number)".utf8)) }
    var (leaves, parts): ([MerkleTree.LeafRecord], Int) = ([], 0)
    var start: [UInt8]? = []
    while let from = start {
      let part = tree.leaves(from: from, maximumBytes: maximumBytes)
      #expect(Set(part.leaves.map(\.isDirty)).count == 1 && part.leaves.first?.lower == from)
      #expect(part.leaves.count == 1 || part.leaves.reduce(0) { $0 + $1.bytes } <= maximumBytes)
      leaves += part.leaves
      (start, parts) = (part.end, parts + 1)
    }
    #expect(leaves == tree.leaves)
    #expect(maximumBytes > 1 || parts == tree.leafCount)
    // A key within a leaf gives that leaf.
    let middle = tree.leaves[7]
    #expect(tree.leaves(from: middle.lower + [0], maximumBytes: 1).leaves == [middle])
  }

  @Test("a change and its reversal leave the same leaves, clean")
  func undone() throws {
    var keyspace = keyspace(5000)
    var tree = keyspace.rebuilt()
    let before = tree.leaves
    for number in 0..<testSize(40, sample: 5) {
      let key = Array("key-\(number)-new".utf8)
      for isPut in [true, false] {
        if isPut { keyspace.put(key, []) } else { keyspace.delete(key) }
        _ = tree.touch(key)
        _ = try tree.refresh(reading: &keyspace)
        #expect((tree.leaves == before) != isPut)
      }
    }
  }

  @Test(
    "subtrees of any level are adjacent, count their entries and hash to their parent",
    arguments: [0, 1, 64, 65, 3000])
  func subtrees(count: Int) {
    var keyspace = keyspace(count)
    let tree = keyspace.rebuilt()
    let root = tree.rootSubtree
    #expect(root.range == .all && root.count == count && root.digest == tree.root)
    for levels in [0, 1, 2, 6, 100_000] {
      let subtrees = root.expanded(levels: levels)
      #expect(subtrees.count <= 1 << min(levels, 20) && subtrees.reduce(0) { $0 + $1.count } == count)
      #expect(subtrees.first?.range.lower == [] && subtrees.last?.range.upper == nil)
      for (subtree, next) in zip(subtrees, subtrees.dropFirst()) {
        #expect(subtree.range.upper == next.range.lower)
      }
      for subtree in subtrees {
        #expect(subtree.isLeaf == (subtree.count <= MerkleTree.leafCapacity))
        let children = subtree.expanded(levels: 1)
        if subtree.isLeaf {
          #expect(children.count == 1 && children[0].digest == subtree.digest)
        } else {
          #expect(children.count == 2)
          #expect(SHA256.digest([1] + children.flatMap(\.digest.bytes)) == subtree.digest)
        }
      }
    }
    let leaves = root.expanded(levels: .max)
    #expect(leaves.map(\.range.lower) == tree.leaves.map(\.lower))
  }

  @Test("equal subtrees have equal fingerprints; another range, digest or salt gives another")
  func fingerprints() {
    var keyspace = keyspace(3000)
    let subtrees = keyspace.rebuilt().rootSubtree.expanded(levels: 20)
    var hash = SHA256()
    let first = subtrees.map { $0.fingerprint(salt: 1, using: &hash) }
    #expect(first == subtrees.map { $0.fingerprint(salt: 1, using: &hash) })
    let second = subtrees.map { $0.fingerprint(salt: 2, using: &hash) }
    #expect(Set(first + second).count == 2 * subtrees.count)
  }

  @Test("malformed leaf records are refused")
  func badRecords() {
    var keyspace = keyspace(100)
    var tree = keyspace.rebuilt()
    _ = tree.touch([0])
    for record in tree.leaves {
      let bytes = record.encode()
      #expect(bytes.count == 50)
      #expect(MerkleTree.LeafRecord(lower: record.lower, encoded: bytes.span) == record)
      var bad = [bytes.dropLast(), bytes + [0], []].map { Array($0) }
      for (offset, value) in [(0, UInt8(2)), (1, 65), (9, 0x80)] {
        var changed = bytes
        changed[offset] = value
        bad.append(changed)
      }
      for bytes in bad { #expect(MerkleTree.LeafRecord(lower: [], encoded: bytes.span) == nil) }
    }
  }

  /// Keys whose priorities only get weaker make the deepest tree that so many keys can make.
  @Test("a path of keys searched for their priorities is slow, and correct")
  func groundPath() throws {
    let depth = testSize(700, sample: 200)
    var hash = SHA256()
    var keys: [[UInt8]] = []
    for level in 0..<depth {
      for nonce in 0... {
        let suffix = (0..<4).map { UInt8(truncatingIfNeeded: nonce >> (8 * $0)) }
        let key = [UInt8(level >> 8), UInt8(level & 255)] + suffix
        hash.update(key)
        let priority = hash.finish().bytes[..<8].reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        let slot = UInt64.max / UInt64(depth)
        if priority / slot == level {
          keys.append(key)
          break
        }
      }
    }
    var keyspace = ReferenceKeyspace()
    for key in keys { keyspace.put(key, [0]) }
    var tree = keyspace.rebuilt()
    var expected = keyspace.root()
    #expect(tree.root == expected)
    #expect(tree.rootSubtree.expanded(levels: depth - 65).count == depth - 64, "a list, not a tree")
    // A leaf at the far end, one in the middle, and a key in front that becomes the first.
    for key in [keys[depth - 1], keys[depth / 2], [0]] {
      if key.count == 1 { keyspace.put(key, [1]) } else { keyspace.delete(key) }
      _ = tree.touch(key)
      let copy = tree
      _ = try tree.refresh(reading: &keyspace)
      expected = keyspace.root()
      #expect(tree.root == expected && !copy.isClean)
    }
  }
}

@Suite struct MerkleLeafAuditTests {
  @Test("an audit accepts the leaves of any tree, and detects a changed or missing record")
  func leaves() {
    var hash = SHA256()
    let records = (0..<500).map { number in
      let key = Array("key \(1000 + number)".utf8)
      return (key, EntryDigest.of(key: key, value: [UInt8(number & 255)], using: &hash), 1 + number % 7)
    }
    var builder = MerkleTreeBuilder()
    for (key, digest, bytes) in records { builder.append(key: key, digest: digest, valueBytes: bytes) }
    let tree = builder.finish()
    var leaves: [MerkleTree.LeafRecord] = []
    tree.forEachLeaf { leaves.append($0) }
    #expect(leaves.count > 5)
    var audit = MerkleLeafAudit()
    var rest = records[...]
    for leaf in leaves {
      let own = rest.prefix(leaf.count)
      rest = rest.dropFirst(leaf.count)
      func difference(_ records: [([UInt8], Digest, Int)]) -> String? {
        audit.begin()
        for (key, digest, bytes) in records { audit.add(key: key.span, digest: digest, valueBytes: bytes) }
        return audit.difference(from: leaf)
      }
      #expect(difference(Array(own)) == nil)
      #expect(difference(Array(own.dropLast()))?.contains("entries") == true)
      var other = Array(own)
      other[0].1 = EntryDigest.of(key: [1], value: [2], using: &hash)
      #expect(difference(other)?.contains("digest") == true)
      other = Array(own)
      other[0].2 += 1
      #expect(difference(other)?.contains("bytes") == true)
    }
    #expect(rest.isEmpty)
  }
}
