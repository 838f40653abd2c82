import StreamDiffCore

/// Guesses from sizes and a few samples whether a tree that has not been read yet has copies of files.
enum EqualFiles {
  private static let leastFileBytes: UInt64 = 16 << 10
  /// Bounds the reads: the sizes that are examined, the files of each size, and the bytes of each file.
  private static let sampled: (sizes: Int, files: Int, bytes: Int) = (64, 8, 512)

  /// Whether `RepeatedPieces` would save much. Blocks.
  static func areSignificant(among found: [FoundEntry], in location: TreeLocation) -> Bool {
    func surplus(_ group: [FoundEntry]) -> Double { Double(group[0].bytes) * Double(group.count - 1) }
    let total = found.reduce(0) { $0 + Double($1.bytes) }
    func isSignificant(_ bytes: Double) -> Bool {
      RepeatedPieces.areSignificant(Int(min(bytes, 1e18)), of: Int(min(total, 1e18)))
    }
    let groups = Dictionary(grouping: found.lazy.filter { $0.bytes >= leastFileBytes }, by: \.bytes).values
      .filter { $0.count > 1 }.sorted { surplus($0) > surplus($1) }
    let possible = groups.reduce(0) { $0 + surplus($1) }
    guard isSignificant(possible), let tree = try? RootedDirectory(opening: location) else { return false }
    let examined = groups.prefix(sampled.sizes)
    let equal = examined.reduce(0) { $0 + surplus($1) * shareOfCopies(in: $1, tree) }
    return isSignificant(possible * equal / examined.reduce(0) { $0 + surplus($1) })
  }

  /// - Parameter group: at least two files of one size.
  private static func shareOfCopies(in group: [FoundEntry], _ tree: RootedDirectory) -> Double {
    let files = group.prefix(sampled.files)
    let samples = files.compactMap { try? tree.file($0.path).bytes(at: $0.bytes / 2, count: sampled.bytes) }
    return Double(samples.count - Set(samples).count) / Double(files.count - 1)
  }

}
