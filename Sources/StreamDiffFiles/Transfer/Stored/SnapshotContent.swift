import StreamDiffCore
import StreamDiffWire

/// One version of a keyspace in a snapshot, as the source of a push. It has only the Merkle tree, and fetches the records and
/// values that a session asks for. So only what differs travels, and nothing is stored. Calls block.
///
/// A damaged value shows only when the push needs it. A keyspace with versions then stays as it was. For any other,
/// `snapshot rollback` reads the differing values before its first write.
final class SnapshotContent: BackupContent {
  /// Keeps a request far below the size of a message.
  private static let keyBytesPerCall: Int = 1 << 20

  let kind: KeyspaceKind
  let tree: MerkleTree
  let countedEntries: Int
  let pushState: PushState
  let deadlines: (any SyncSource)?
  private let reader: SnapshotReader
  /// Names this content in each call.
  private let request: ContentRequest
  /// In key order.
  private let leaves: [MerkleTree.LeafRecord]

  var isPartial: Bool { false }
  var warnings: [String] { [] }

  /// Fetches the tree.
  /// - Parameter known: another version of the keyspace, whose leaves need not travel again.
  init(
    _ request: ContentRequest, from reader: SnapshotReader, after known: SnapshotContent? = nil,
    kind: KeyspaceKind, pushState: PushState, deadlines: (any SyncSource)? = nil
  ) async throws {
    var question = request
    question.part = .leaves
    question.knownVersion = known?.request.version
    let answer = try await reader.call(question)
    var found: [[UInt8]: MerkleTree.LeafRecord] = [:]
    for leaf in known?.leaves ?? [] { found[leaf.lower] = leaf }
    for item in answer.items {
      let encoded: [UInt8] = item.value
      let leaf = MerkleTree.LeafRecord(lower: item.key, encoded: encoded.span)
      guard encoded.isEmpty || leaf?.isDirty == false else { throw reader.damage }
      found[item.key] = leaf
    }
    guard found[[]] != nil else { throw reader.damage }
    leaves = found.values.inKeyOrder(by: \.lower)
    tree = MerkleTree(leaves: leaves)
    countedEntries = kind == .directory ? answer.files : tree.count
    self.kind = kind
    self.pushState = pushState
    self.deadlines = deadlines
    self.reader = reader
    self.request = request
  }

  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter { sorter(of: kind, rules) }

  // MARK: Records

  func expectRecords(in ranges: [KeyRange]) throws {
    _ = try entries(ofLeaves: leaves(in: ranges, limit: SyncLimits.recordsPerRead))
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    let range = KeyRange(from: lower, to: upper)
    let found = try entries(ofLeaves: leaves(in: [range], limit: limit))
    records += found.joined().map(\.record).filter { range.contains($0.key) }.prefix(limit)
  }

  private func leaf(covering key: [UInt8]) -> Int {
    leaves.partitioningIndex { KeyOrder.precedes(key, $0.lower) } - 1
  }

  /// The positions of the leaves that have the first `limit` entries of rising ranges.
  private func leaves(in ranges: [KeyRange], limit: Int) -> [Int] {
    var positions: [Int] = []
    var covered: Int = 0
    for range in ranges where !range.isEmpty {
      for position in leaf(covering: range.lower)..<leaves.count {
        let isInside: Bool = range.contains(leaves[position].lower)
        guard covered < limit, isInside || KeyOrder.precedes(leaves[position].lower, range.lower) else {
          break
        }
        if positions.last != position { positions.append(position) }
        if isInside { covered += leaves[position].count }
      }
    }
    return positions
  }

  /// Fetches those that the reader lacks together, and checks them against the tree.
  private func entries(ofLeaves positions: [Int]) throws -> [[SnapshotReader.Entry]] {
    var found: [[SnapshotReader.Entry]?] = positions.map { reader.entries(of: leaves[$0].digest) }
    let missing: [Int] = found.indices.filter { found[$0] == nil }
    var items = try fetch(.records, missing.map { bounds(ofLeaf: positions[$0]) })[...]
    var audit = MerkleLeafAudit()
    for index in missing {
      let leaf: MerkleTree.LeafRecord = leaves[positions[index]]
      let entries: [SnapshotReader.Entry] = try items.prefix(leaf.count).map(entry)
      items = items.dropFirst(leaf.count)
      audit.begin()
      for record in entries.map(\.record) {
        let key: [UInt8] = record.key
        audit.add(key: key.span, digest: record.digest, valueBytes: record.valueBytes)
      }
      guard audit.difference(from: leaf) == nil else { throw reader.damage }
      reader.keep(entries, of: leaf.digest)
      found[index] = entries
    }
    return found.compactMap(\.self)
  }

  private func bounds(ofLeaf position: Int) -> [[UInt8]] {
    [leaves[position].lower, position + 1 < leaves.count ? leaves[position + 1].lower : []]
  }

  private func entry(_ item: ContentItem) throws -> SnapshotReader.Entry {
    var fields = LittleEndianReader(item.value)
    guard let digest = fields.digest(), let length = fields.u32().map({ Int($0) }) else {
      throw reader.damage
    }
    return SnapshotReader.Entry(
      record: DigestRecord(key: item.key, digest: digest, valueBytes: length),
      value: fields.take(length).map { Array($0) })
  }

  // MARK: Values

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var values: [[UInt8]: [UInt8]] = [:]
    for key in keys where kind == .directory && DirectoryKey.isRecord(key) {
      let entries = reader.entries(of: leaves[leaf(covering: key)].digest)
      values[key] = entries?.first { $0.record.key == key }?.value
    }
    let missing: [[UInt8]] = Set(keys.filter { values[$0] == nil }).inKeyOrder()
    for (key, item) in zip(missing, try fetch(.values, missing.map { [$0] })) { values[key] = item.value }
    for (index, key) in keys.enumerated() {
      guard let value = values[key] else { throw reader.damage }
      try visit(index, value.span.bytes)
    }
  }

  /// - Parameter groups: the keys of a group stay in one call.
  private func fetch(_ part: ContentRequest.Part, _ groups: [[[UInt8]]]) throws -> [ContentItem] {
    var items: [ContentItem] = []
    var rest = groups[...]
    while !rest.isEmpty {
      var call = request
      call.part = part
      var bytes: Int = 0
      while bytes < Self.keyBytesPerCall, let keys = rest.popFirst() {
        call.keys += keys
        bytes += keys.reduce(0) { $0 + $1.count + 2 }
      }
      items += try reader.wait(for: call)
    }
    return items
  }
}
