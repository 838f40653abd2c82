import StreamDiffCore

/// A source without the keys that are due, with a tree of its own. It keeps those keys in memory.
struct UnexpiredSource: SyncSource {
  private let base: any SyncSource
  private let due: Set<[UInt8]>
  let tree: MerkleTree
  let deadlines: (any SyncSource)?

  /// Returns `source` itself if none of its keys is due. Blocks.
  static func of(_ source: any SyncSource, at now: KeyDeadline) throws -> any SyncSource {
    let due = Set(try source.dueKeys(at: now))
    return due.isEmpty ? source : try UnexpiredSource(source, without: due)
  }

  private init(_ base: any SyncSource, without due: Set<[UInt8]>) throws {
    (self.base, self.due) = (base, due)
    var builder = MerkleTreeBuilder()
    try base.forEachPage { page in
      for record in page where !due.contains(record.key) {
        builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
      }
    }
    tree = builder.finish()
    let remaining = try base.deadlines.map { try UnexpiredSource($0, without: due) }
    deadlines = remaining?.tree.count == 0 ? nil : remaining
  }

  var index: LogIndex { base.index }
  var pushState: PushState { base.pushState }

  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    var (next, room) = (lower, limit)
    while room > 0 {
      var page: [DigestRecord] = []
      try base.readRecords(from: next, to: upper, limit: limit, into: &page)
      let live = page.filter { !due.contains($0.key) }.prefix(room)
      records += live
      room -= live.count
      guard page.count == limit, let last = page.last else { return }
      next = last.key + [0]
    }
  }

  func expectRecords(in ranges: [KeyRange]) throws { try base.expectRecords(in: ranges) }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try base.readValues(of: keys, visit)
  }

  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    base.sorter(rules, for: kind)
  }
}
