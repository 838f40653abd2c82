import StreamDiffCore

/// Tells the bytecode that a version has shipped from what Python has written since. Calls block.
///
/// A pull gives sources new modification times, so Python rewrites the files in `__pycache__`. That is no edit of the tree.
/// But nothing has verified such a file, so no other tree may get it.
final class PythonCache {
  private static let name: [UInt8] = Array("__pycache__".utf8)

  private let tree: TreeName
  private let deployment: String
  private let local: LocalPaths
  /// Most trees have no bytecode, and need not read their seal.
  private lazy var shipped: Set<[UInt8]>? = findShipped()

  init(of tree: TreeName, at deployment: String, _ local: LocalPaths) {
    self.tree = tree
    self.deployment = deployment
    self.local = local
  }

  /// Whether a path is a directory `__pycache__`, or lies in one.
  static func contains(_ path: [UInt8]) -> Bool {
    var start = 0
    for end in path.indices where path[end] == UInt8(ascii: "/") {
      if end - start == name.count, path[start..<end].elementsEqual(name) { return true }
      start = end + 1
    }
    return false
  }

  /// Whether Python has added or rewritten this entry. A user's `--exclude` comes first.
  func isGenerated(_ path: [UInt8]) -> Bool {
    Self.contains(path) && shipped?.contains(path) == false && !local.isKept(path)
  }

  /// - Returns: `nil` for a tree without a seal. The pull then compares its bytecode like any other file.
  private func findShipped() -> Set<[UInt8]>? {
    let place = TreeLocation(directory: Deployment.path(of: tree.description, in: deployment))
    guard let seal = TreeSeal(of: tree, at: deployment), let directory = try? RootedDirectory(opening: place)
    else { return nil }
    let intact = seal.entries(in: directory).entries.filter { entry in
      entry.isBytecode && (try? directory.status(of: entry.path)).map(entry.state) == .intact
    }
    return Set(intact.flatMap { [$0.path] + DirectoryKey.parents(of: $0.path) })
  }
}
