import StreamDiffCore

/// A state store in memory that commits at once: a dictionary per keyspace, roots built from nothing.
struct MemoryStore: StateTransaction, RemembersSessions {
  struct Failure: Error, Equatable {}
  typealias StoreError = Failure

  private(set) var records: [KeyspaceRecord] = []
  private(set) var contents: [UInt32: ReferenceKeyspace] = [:]
  private var digests: [UInt32: [[UInt8]: Digest]] = [:]
  private(set) var digestReads = 0
  /// Every call fails.
  var isBroken = false

  func keyspace(named name: KeyspaceName) throws(Failure) -> KeyspaceRecord? {
    if isBroken { throw Failure() }
    return records.first { $0.name == name }
  }

  mutating func createKeyspace(_ name: KeyspaceName, kind: KeyspaceKind) throws(Failure) -> KeyspaceRecord {
    let record = KeyspaceRecord(
      id: records.map(\.id).reduce(drops.highestID, max) + 1, name: name, kind: kind)
    records.append(record)
    contents[record.id] = ReferenceKeyspace()
    digests[record.id] = [:]
    return record
  }

  mutating func removeKeyspace(_ keyspace: KeyspaceRecord) throws(Failure) {
    records.removeAll { $0 == keyspace }
    contents[keyspace.id] = nil
    digests[keyspace.id] = nil
  }

  mutating func digest(of key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(Failure) -> Digest? {
    digestReads += 1
    return digests[keyspace.id]?[key.copied]
  }

  mutating func put(
    key: Span<UInt8>, value: Span<UInt8>, digest: Digest, in keyspace: KeyspaceRecord
  ) throws(Failure) {
    contents[keyspace.id]?.put(key.copied, value.copied)
    digests[keyspace.id]?[key.copied] = digest
  }

  mutating func delete(key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(Failure) {
    contents[keyspace.id]?.delete(key.copied)
    digests[keyspace.id]?[key.copied] = nil
  }

  func value(of key: [UInt8], in keyspace: KeyspaceRecord) throws(Failure) -> [UInt8]? {
    (contents[keyspace.id]?.values ?? [:])[key]
  }

  func entries(
    in keyspace: KeyspaceRecord, from lower: [UInt8], below upper: [UInt8], limit: Int
  ) throws(Failure) -> [(key: [UInt8], value: [UInt8])] {
    let found = (contents[keyspace.id]?.values ?? [:]).filter {
      !KeyOrder.precedes($0.key, lower) && KeyOrder.precedes($0.key, upper)
    }
    return Array(found.sorted { KeyOrder.precedes($0.key, $1.key) }.prefix(limit))
  }

  func damage(_ detail: String) -> Failure { Failure() }

  var sessions = MemorySessions()
  var drops = DropHistory()
  var controls = ControlTable()
  var featureLevel = FeatureLevel.base

  mutating func tree(of name: KeyspaceName) -> MerkleTree {
    guard let record = records.first(where: { $0.name == name }) else { return MerkleTree() }
    return contents[record.id]?.rebuilt() ?? MerkleTree()
  }

  /// The entries of a keyspace; empty when there is none.
  func values(of name: KeyspaceName) -> [[UInt8]: [UInt8]] {
    records.first { $0.name == name }.flatMap { contents[$0.id]?.values } ?? [:]
  }
}

/// The sessions of a store in memory.
struct MemorySessions {
  var records: [SessionID: SessionRecord] = [:]
  var table = SessionTable()
  var writers: [KeyspaceName: KeyspaceWriter] = [:]
  var members: GroupMembers?
}

protocol RemembersSessions: StateTransaction {
  var sessions: MemorySessions { get set }
}

extension RemembersSessions {
  func sessionTable() -> SessionTable { sessions.table }
  mutating func setSessionTable(_ table: SessionTable) { sessions.table = table }
  func session(_ id: SessionID) -> SessionRecord? { sessions.records[id] }
  mutating func put(_ record: SessionRecord) { sessions.records[record.id] = record }
  mutating func remove(_ record: SessionRecord) { sessions.records[record.id] = nil }
  func writer(of keyspace: KeyspaceName) -> KeyspaceWriter? { sessions.writers[keyspace] }
  mutating func setWriter(_ writer: KeyspaceWriter?, of keyspace: KeyspaceName) {
    sessions.writers[keyspace] = writer
  }
  mutating func setMembers(_ members: GroupMembers) { sessions.members = members }

  func sessions(usedBefore time: LogTime, limit: Int) -> [SessionRecord] {
    let old = sessions.records.values.filter { $0.used.time < time }
    return Array(old.sorted { $0.used.index < $1.used.index }.prefix(limit))
  }
}

extension Span<UInt8> {
  var copied: [UInt8] { withUnsafeBytes { Array($0) } }
}
