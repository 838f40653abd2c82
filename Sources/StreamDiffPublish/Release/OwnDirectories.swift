import StreamDiffCore

/// StreamDiff's cache and state inside the source of a release. Some CI systems cache only paths in the project's directory.
///
/// The cache holds copies of other keyspaces' files, so a version must not include it. All functions block.
struct OwnDirectories {
  private static let slash: UInt8 = UInt8(ascii: "/")

  private let source: String
  /// Relative to the source, each with a final "/". They need not exist yet.
  private let paths: [[UInt8]]

  init(in source: String, cache: ScanCache) {
    self.source = source
    guard let resolved = PathText.resolved(source) else {
      paths = []
      return
    }
    let root = PathText.bytes(resolved == "/" ? resolved : resolved + "/")
    let candidates: [String?] = [
      cache.directory, ScanCache.standard.directory, UserDirectory.cache.path(), UserDirectory.state.path(),
    ]
    let absolute = candidates.compactMap { $0.flatMap(ScanCacheFile.resolve) }.map {
      PathText.bytes($0 + "/")
    }
    paths = absolute.filter { $0.count > root.count && $0.starts(with: root) }.map {
      Array($0[root.count...])
    }
  }

  /// They include the parents that hold nothing else, because the release itself may create those during its scan.
  var patterns: [String] {
    var patterns: [String] = []
    for path in paths {
      let parents = path.indices.filter { path[$0] == Self.slash }.map { Array(path[...$0]) }
      let pattern = ExposedCredential.pattern(for: parents.first(where: holdsNothingElse) ?? path)
      if !patterns.contains(pattern) { patterns.append(pattern) }
    }
    return patterns
  }

  private func holdsNothingElse(_ directory: [UInt8]) -> Bool {
    if paths.contains(directory) { return true }
    guard paths.contains(where: { $0.starts(with: directory) }) else { return false }
    let path = "\(source)/\(PathText.string(directory))"
    guard PathText.exists(path) else { return true }
    guard let names = try? RootedDirectory(opening: TreeLocation(directory: path)).names(in: []) else {
      return false
    }
    return names.allSatisfy { holdsNothingElse(directory + $0 + [Self.slash]) }
  }
}
