import StreamDiffCore

/// Finds the files and links of a directory tree by a hash of their content or of their inode.
struct PathIndex: Sendable {
  private struct Item: Hashable, Comparable {
    let key: Int
    let path: [UInt8]

    static func < (left: Item, right: Item) -> Bool { left.compare(right) < 0 }

    func compare(_ other: Item) -> Int {
      key == other.key ? KeyOrder.compare(path, other.path) : key < other.key ? -1 : 1
    }
  }

  private var items: PagedArray<Item>
  private let key: @Sendable (DirectoryEntry) -> Int?

  private init(_ entries: some Sequence<DirectoryEntry>, key: @escaping @Sendable (DirectoryEntry) -> Int?) {
    self.key = key
    items = PagedArray(
      entries.compactMap { entry in key(entry).map { Item(key: $0, path: entry.path) } }.sorted())
  }

  /// The keys are the hash values of `DirectoryRecord.Content`.
  static func byContent(_ entries: some Sequence<DirectoryEntry>) -> PathIndex {
    PathIndex(entries) { $0.kind == .directory ? nil : $0.record.content.hashValue }
  }

  /// The keys are the hash values of `FileStamp.Identity`.
  static func byInode(_ entries: some Sequence<DirectoryEntry>) -> PathIndex {
    PathIndex(entries) { $0.kind == .directory ? nil : $0.stamp?.identity.hashValue }
  }

  /// In key order.
  func paths(with key: Int) -> [[UInt8]] { items[range(of: key)].map(\.path) }

  func count(of key: Int) -> Int { range(of: key).count }

  private func range(of key: Int) -> Range<Int> {
    items.partitioningIndex { $0.key >= key }..<items.partitioningIndex { $0.key > key }
  }

  mutating func replace(_ old: [DirectoryEntry], with new: [DirectoryEntry]) {
    func items(of entries: [DirectoryEntry]) -> Set<Item> {
      Set(entries.compactMap { entry in key(entry).map { Item(key: $0, path: entry.path) } })
    }
    let added = items(of: new)
    let changes = added.symmetricDifference(items(of: old)).sorted().map {
      (key: $0, element: added.contains($0) ? $0 : nil)
    }
    self.items = self.items.merging(changes) { $0.compare($1) }
  }
}

extension PagedArray {
  /// The elements whose paths begin with `prefix`, in an array that is sorted by path.
  func elements(under prefix: [UInt8], path: (Element) -> [UInt8]) -> Slice<Self> {
    self[partitioningIndex { !KeyOrder.precedes(path($0), prefix) }...].prefix {
      path($0).starts(with: prefix)
    }
  }
}

/// The paths at which a scan has met an exclusion.
package struct ExcludedPaths: Sendable {
  private(set) var paths: PagedArray<[UInt8]>

  package init(_ paths: [[UInt8]]) { self.paths = PagedArray(paths.inKeyOrder()) }

  func contains(_ path: [UInt8]) -> Bool {
    let next = paths.partitioningIndex { !KeyOrder.precedes($0, path) }
    return next < paths.count && paths[next] == path
  }

  /// Whether `path` is a directory that holds something excluded, at any depth.
  package func hasPath(below path: [UInt8]) -> Bool {
    guard DirectoryKey.isDirectory(path) else { return false }
    let next = paths.partitioningIndex { KeyOrder.precedes(path, $0) }
    return next < paths.count && paths[next].starts(with: path)
  }

  /// Forgets `names` and everything in `directories`, and adds `new`.
  mutating func replace(names: Set<[UInt8]>, directories: Set<[UInt8]>, with new: [[UInt8]]) {
    var changes: [[UInt8]: Bool] = [:]
    for name in names { changes[name] = false }
    for directory in directories {
      for path in paths.elements(under: directory, path: \.self) { changes[path] = false }
    }
    for path in new { changes[path] = true }
    let sorted = changes.inKeyOrder(by: \.key)
    paths = paths.merging(sorted.map { ($0.key, $0.value ? $0.key : nil) }) { KeyOrder.compare($0, $1) }
  }
}
