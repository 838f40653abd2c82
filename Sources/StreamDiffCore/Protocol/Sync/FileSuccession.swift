/// Pairs deleted files with the new ones that succeed them under another number or hash, such as those of the next
/// checkpoint. Their content may differ entirely, so a pair is safe only while the deleted file can be restored.
///
/// It sorts the files once for each `PathKinship`, and needs memory in proportion to their paths.
///
/// Only an atomic push accepts successors, because an ordinary push, a pull and a mirror do not keep the old files. A
/// successor must be new in the push that deletes the old file, so `--follow` needs a `--settle` that covers both
/// changes.
package enum FileSuccession {
  package struct File: Hashable, Sendable {
    package let path: [UInt8]
    package let size: UInt64
    /// The number of different pieces.
    package let pieces: Int

    package init(path: [UInt8], size: UInt64, pieces: Int) {
      self.path = path
      self.size = size
      self.pieces = pieces
    }
  }

  /// Indices of a deleted and of a new file.
  package struct Pair: Hashable, Sendable {
    package let old: Int
    package let new: Int
  }

  /// Decides which paths are related closely enough.
  package enum Scope: Sendable {
    /// The paths are equal apart from numbers and hashes.
    case push
    /// They may also differ in the letters of a version.
    case releaseOfOneFile
    /// Files of the same directory and extension pair too, however a bundler has named them.
    case release
  }

  private struct Group {
    var old: [Int] = []
    var new: [Int] = []
  }

  /// A successor has at least this share of the old size. A smaller file may be truncated.
  private static let leastShare = 0.8
  /// The same where about as many bytes are divided among more files, as when two shards become three.
  private static let leastShareOfShard = 0.45
  private static let mostGrowth = 2.25
  /// A file with so many times fewer different pieces was allocated, but not filled.
  private static let hollowFactor = 8

  /// Names a new path of the same stem for each deleted path that has one. Only those need their sizes looked up.
  package static func namesakes(of deleted: [[UInt8]], among added: [[UInt8]]) -> [Pair] {
    var found: [Int: Int] = [:]
    for stem in PathStem.allCases {
      let first = Dictionary(added.indices.lazy.map { (stem.of(added[$0]), $0) }) { first, _ in first }
      for old in deleted.indices where found[old] == nil { found[old] = first[stem.of(deleted[old])] }
    }
    return deleted.indices.compactMap { old in found[old].map { Pair(old: old, new: $0) } }
  }

  /// Whether each deleted path may have a successor. Only those need their sizes looked up.
  package static func candidates(of deleted: [[UInt8]], among added: [[UInt8]], in scope: Scope) -> [Bool] {
    var isCandidate = [Bool](repeating: false, count: deleted.count)
    for kinship in kinships(in: scope) {
      let keys = Set(added.compactMap(kinship.key))
      for old in deleted.indices where !isCandidate[old] {
        isCandidate[old] = kinship.key(deleted[old]).map(keys.contains) ?? false
      }
    }
    return isCandidate
  }

  /// - Returns: pairs in the order of `deleted`. No file is in two of them.
  package static func pairs(of deleted: [File], among added: [File], in scope: Scope = .push) -> [Pair] {
    var (old, new) = (largestFirst(deleted), largestFirst(added))
    var pairs: [Pair] = []
    for kinship in kinships(in: scope) {
      var groups: [[UInt8]: Group] = [:]
      for index in old {
        if let key = kinship.key(deleted[index].path) { groups[key, default: Group()].old.append(index) }
      }
      for index in new {
        if let key = kinship.key(added[index].path) { groups[key]?.new.append(index) }
      }
      var found = groups.values.flatMap { match($0, deleted, added) }
      if kinship == .place, !holdsHalf(added, of: deleted) { found = [] }
      let (pairedOld, pairedNew) = (Set(found.map(\.old)), Set(found.map(\.new)))
      old.removeAll(where: pairedOld.contains)
      new.removeAll(where: pairedNew.contains)
      pairs += found
    }
    return pairs.sorted { $0.old < $1.old }
  }

  /// The closest comes first.
  private static func kinships(in scope: Scope) -> [PathKinship] {
    let stems = PathStem.allCases.map(PathKinship.stem)
    switch scope {
    case .push: return stems
    case .releaseOfOneFile: return stems + [.version]
    case .release: return stems + [.version, .place]
    }
  }

  /// A part of a build has the same directories and extensions as the whole, but fewer bytes.
  private static func holdsHalf(_ added: [File], of deleted: [File]) -> Bool {
    let oldBytes = deleted.reduce(0) { $0 + Double($1.size) }
    let newBytes = added.reduce(0) { $0 + Double($1.size) }
    return 2 * newBytes >= oldBytes
  }

  /// Leaves out empty files.
  private static func largestFirst(_ files: [File]) -> [Int] {
    files.indices.filter { files[$0].size > 0 }.sorted { files[$0].size > files[$1].size }
  }

  /// Gives each deleted file the largest new one that fits, which leaves the smaller ones to those that follow.
  private static func match(_ group: Group, _ deleted: [File], _ added: [File]) -> [Pair] {
    let oldBytes = group.old.reduce(0) { $0 + Double(deleted[$1].size) }
    let newBytes = group.new.reduce(0) { $0 + Double(added[$1].size) }
    let isResharded = group.new.count > group.old.count && newBytes >= leastShare * oldBytes
    let share = isResharded ? leastShareOfShard : leastShare
    var candidates = group.new[...]
    return group.old.compactMap { old in
      let (size, pieces) = (Double(deleted[old].size), deleted[old].pieces)
      candidates = candidates.drop {
        Double(added[$0].size) > mostGrowth * size || added[$0].pieces < pieces / hollowFactor
      }
      guard let new = candidates.first, Double(added[new].size) >= share * size else { return nil }
      candidates.removeFirst()
      return Pair(old: old, new: new)
    }
  }
}
