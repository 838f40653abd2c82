import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles

/// Lists the keys in which a keyspace and a store's index differ, except those that cannot be carried over: first those
/// that differ in their values, then those that differ in their deadlines alone.
struct DifferencePages {
  struct Difference {
    let key: [UInt8]
    /// Each is a `.value`, or `nil` if that side lacks the key.
    var group: ScratchIndex.Entry?
    var store: ScratchIndex.Entry?

    /// Whether the store lacks the key, and may have expired it.
    func isExpiry(at storeTime: KeyDeadline?) -> Bool {
      store == nil && (group?.deadline).isDue(at: storeTime)
    }
  }

  private static let pageKeys = 1024
  /// The size of the keys and values that one page stands for.
  private static let pageBytes = 4 << 20

  private let group: ReplicaContent
  private let index: ScratchIndex
  private var part = ScratchIndex.Part.values
  /// Descending.
  private var ranges: [KeyRange]

  init(_ group: ReplicaContent, _ index: StoreIndex) throws {
    self.group = group
    self.index = index.scratch
    ranges = group.tree.ranges(differingFrom: try index.scratch.refreshedTree()).reversed()
  }

  /// - Returns: differences in key order; `nil` at the end.
  mutating func next() throws -> [Difference]? {
    if let page = try nextOfPart() { return page }
    guard exchange(&part, with: .deadlines) == .values else { return nil }
    ranges = group.deadlineTree.ranges(differingFrom: try index.refreshedTree(of: .deadlines)).reversed()
    return try nextOfPart()
  }

  private mutating func nextOfPart() throws -> [Difference]? {
    let source: (any SyncSource)? = part == .values ? group : group.deadlines
    var page: [Difference] = []
    var bytes = 0
    var hasRoom: Bool { page.count < Self.pageKeys && bytes < Self.pageBytes }
    while hasRoom, let range = ranges.popLast() {
      var records: [DigestRecord] = []
      try source?.readRecords(from: range.lower, to: range.upper, limit: Self.pageKeys, into: &records)
      var ours = records[...]
      var theirs = try index.records(of: part, in: range, limit: Self.pageKeys)[...]
      // A side that filled its page is unknown behind its last key.
      let known = [ours, theirs].filter { $0.count == Self.pageKeys }.compactMap(\.last?.key).min(
        by: KeyOrder.precedes)
      while let merged = DigestPair(takingFrom: &ours, &theirs) {
        if merged.differs, let pair = try part == .values ? ofValues(merged) : ofDeadlines(merged.key) {
          page.append(pair)
          bytes += pair.key.count + max(pair.group?.bytes ?? 0, pair.store?.bytes ?? 0)
        }
        guard hasRoom, merged.key != known else {
          ranges.append(KeyRange(from: merged.key + [0], to: range.upper))
          break
        }
      }
    }
    return page.isEmpty ? nil : page
  }

  private func ofValues(_ pair: DigestPair) throws -> Difference? {
    let store = try pair.right != nil || index.excludedCount > 0 ? index.entry(of: pair.key) : nil
    if case .excluded = store { return nil }
    return Difference(key: pair.key, group: try pair.left.map(entry), store: store)
  }

  /// - Returns: `nil` if the values differ too, so that an earlier page had the key.
  private func ofDeadlines(_ key: [UInt8]) throws -> Difference? {
    guard let store = try index.entry(of: key) else { return nil }
    var records: [DigestRecord] = []
    try group.readRecords(from: key, to: key + [0], limit: 1, into: &records)
    guard let record = records.first, record.digest == store.digest else { return nil }
    return Difference(key: key, group: try entry(record), store: store)
  }

  private func entry(_ record: DigestRecord) throws -> ScratchIndex.Entry {
    let deadline = try group.keyspace.flatMap {
      try group.publishedView?.deadline(of: record.key, in: $0.name)
    }
    return .value(record.digest, bytes: record.valueBytes, deadline: deadline)
  }
}

extension ReplicaContent {
  var deadlineTree: MerkleTree { deadlines?.tree ?? MerkleTree() }
}

extension ScratchIndex.Entry {
  fileprivate var bytes: Int { if case .value(_, let bytes, _) = self { bytes } else { 0 } }
}
