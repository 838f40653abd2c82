import StreamDiffCore

/// One keyspace in memory, sorted by key: a source to read from, and a store to apply to. Call `settle` after a
/// transaction.
struct Content: RemembersSessions {
  static let name = KeyspaceName("content")!

  private(set) var records: [DigestRecord] = []
  private(set) var values: [[UInt8]: [UInt8]] = [:]
  /// The changes of the present batch; `nil` deletes.
  private var changes: [[UInt8]: DigestRecord?] = [:]

  var sessions = MemorySessions()

  init() {}

  init(_ entries: [[UInt8]: [UInt8]]) {
    values = entries
    var hash = SHA256()
    records = entries.map { key, value in
      DigestRecord(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
    records.sort { KeyOrder.precedes($0.key, $1.key) }
  }

  var tree: MerkleTree {
    var builder = MerkleTreeBuilder()
    for record in records {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    return builder.finish()
  }

  /// Reads a page as `RecordRequest` prescribes, of at most `limit` records.
  func page(_ ranges: [KeyRange], limit: Int) -> (records: [DigestRecord], isEnd: Bool) {
    var page: [DigestRecord] = []
    var keyBytes = 0
    for range in ranges {
      var index = firstIndex(atOrAfter: range.lower)
      while index < records.count, range.contains(records[index].key) {
        if !page.isEmpty, page.count >= limit || keyBytes >= SyncLimits.keyBytesPerRead {
          return (page, false)
        }
        page.append(records[index])
        keyBytes += records[index].key.count
        index += 1
      }
    }
    return (page, true)
  }

  private func firstIndex(atOrAfter key: [UInt8]) -> Int {
    var (low, high) = (0, records.count)
    while low < high {
      let middle = (low + high) / 2
      if KeyOrder.precedes(records[middle].key, key) { low = middle + 1 } else { high = middle }
    }
    return low
  }

  mutating func put(_ key: [UInt8], _ value: [UInt8]) {
    put(key, value, EntryDigest.of(key, value))
    settle()
  }

  mutating func delete(_ key: [UInt8]) {
    values[key] = nil
    changes[key] = .some(nil)
    settle()
  }

  /// Merges the changes of a batch into `records`, in one pass.
  mutating func settle() {
    guard !changes.isEmpty else { return }
    if changes.count == 1, let (key, record) = changes.first {
      let index = firstIndex(atOrAfter: key)
      let isThere = index < records.count && records[index].key == key
      records.replaceSubrange(index..<index + (isThere ? 1 : 0), with: record.map { [$0] } ?? [])
    } else {
      var merged: [DigestRecord] = []
      merged.reserveCapacity(records.count + changes.count)
      var old = records[...]
      for (key, record) in changes.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
        let end = firstIndex(atOrAfter: key)
        merged += old[..<end]
        old = records[(end < records.count && records[end].key == key ? end + 1 : end)...]
        if let record { merged.append(record) }
      }
      records = merged + old
    }
    changes = [:]
  }

  private mutating func put(_ key: [UInt8], _ value: [UInt8], _ digest: Digest) {
    values[key] = value
    changes[key] = DigestRecord(key: key, digest: digest, valueBytes: value.count)
  }

  // MARK: StateTransaction

  private static let record = KeyspaceRecord(id: 1, name: name, kind: .plain)

  func keyspace(named: KeyspaceName) throws(Never) -> KeyspaceRecord? { Self.record }
  func createKeyspace(_: KeyspaceName, kind: KeyspaceKind) throws(Never) -> KeyspaceRecord { Self.record }

  var drops = DropHistory()
  var controls = ControlTable()
  var featureLevel = FeatureLevel.base
  func removeKeyspace(_: KeyspaceRecord) throws(Never) { preconditionFailure("a sync drops no keyspace") }
  func value(of key: [UInt8], in: KeyspaceRecord) throws(Never) -> [UInt8]? { values[key] }
  func entries(in: KeyspaceRecord, from: [UInt8], below: [UInt8], limit: Int) throws(Never)
    -> [(key: [UInt8], value: [UInt8])]
  { preconditionFailure("a sync scans no history") }
  func damage(_ detail: String) -> Never { preconditionFailure(detail) }

  func digest(of key: Span<UInt8>, in: KeyspaceRecord) throws(Never) -> Digest? {
    let key = key.copied
    return values[key].map { EntryDigest.of(key, $0) }
  }

  mutating func put(
    key: Span<UInt8>, value: Span<UInt8>, digest: Digest, in: KeyspaceRecord
  ) throws(Never) {
    put(key.copied, value.copied, digest)
  }

  mutating func delete(key: Span<UInt8>, in: KeyspaceRecord) throws(Never) {
    let key = key.copied
    if values.removeValue(forKey: key) != nil { changes[key] = .some(nil) }
  }
}

extension Content {
  /// The keys of all entries that differ between this content and `other`.
  func differences(from other: Content) -> Set<[UInt8]> {
    var keys: Set<[UInt8]> = []
    for (key, value) in values where other.values[key] != value { keys.insert(key) }
    for key in other.values.keys where values[key] == nil { keys.insert(key) }
    return keys
  }

  static func numbered(_ numbers: some Sequence<Int>, value: (Int) -> [UInt8]) -> Content {
    Content(Dictionary(uniqueKeysWithValues: numbers.map { (key($0), value($0)) }))
  }

  static func key(_ number: Int) -> [UInt8] {
    let digits = String(number)
    return Array("key-".utf8) + Array(repeating: UInt8(ascii: "0"), count: 8 - digits.utf8.count)
      + digits.utf8
  }
}
