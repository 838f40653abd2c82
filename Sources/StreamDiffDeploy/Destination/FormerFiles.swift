import StreamDiffCore

/// For each kept tree, the scanned files that its successor has replaced or removed. The scan cache has only the current tree,
/// so a rollback would have to read them again. Calls block.
///
/// Each list is a cache in the encoding of `CachedScan`. An entry counts only while a file has its stamp, and all failures are ignored.
struct FormerFiles {
  private let path: String
  private let files: PrivateDirectory

  init(at path: String) {
    self.path = path
    files = PrivateDirectory("\(Deployment.statePath(in: path))/former", suffix: "")
  }

  /// In key order.
  func load(of tree: TreeName) -> [DirectoryEntry] {
    guard let bytes = files.peek(tree.digest, limit: 1 << 30) else { return [] }
    return CachedScan(decoding: bytes, of: [place(of: tree)])?.knownFiles ?? []
  }

  /// - Parameter entries: cacheable ones. They replace those with the same paths.
  func add(_ entries: [DirectoryEntry], to tree: TreeName) {
    guard !entries.isEmpty else { return }
    var previous: [UInt8]?
    // The sort is stable, so a new entry precedes an old one.
    let all = (entries + load(of: tree)).sorted { KeyOrder.precedes($0.path, $1.path) }
    save(all.filter { exchange(&previous, with: $0.path) != $0.path }, of: tree)
  }

  /// Adds the files that a pull has replaced in a linked copy of the tree, if nothing else has changed their stamps.
  func add(_ replaced: [DirectoryEntry], after changes: NameChanges, to tree: TreeName) {
    guard let directory = open(tree), StampTrust.isReliable(directory.root) else { return }
    var entries = replaced.sorted { KeyOrder.precedes($0.path, $1.path) }
    changes.renew(&entries, directory.stamp)
    for index in entries.indices { entries[index].isCacheable = true }
    add(entries, to: tree)
  }

  func renew(after changes: NameChanges, in trees: [TreeName]) {
    for tree in trees where !changes.isEmpty {
      var entries = load(of: tree)
      if let directory = open(tree), changes.renew(&entries, directory.stamp) { save(entries, of: tree) }
    }
  }

  /// Removes the lists of all other trees.
  func keep(of trees: [TreeName]) { files.keep(trees.map(\.digest)) }

  private func save(_ entries: [DirectoryEntry], of tree: TreeName) {
    guard fileSizeLimit == .max else { return }
    try? files.replace(tree.digest, isDurable: false) {
      try CachedScan.write(
        entries, MerkleTree(), of: [place(of: tree)], to: SpillFile($0, path: files.path(of: tree.digest)))
    }
  }

  private func open(_ tree: TreeName) -> RootedDirectory? {
    try? RootedDirectory(opening: TreeLocation(directory: place(of: tree)))
  }

  private func place(of tree: TreeName) -> String { Deployment.path(of: tree.description, in: path) }
}
