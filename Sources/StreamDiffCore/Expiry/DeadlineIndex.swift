/// The two hidden keyspaces that hold the deadlines of a plain keyspace. Its first deadline creates them. As keyspaces, they
/// have Merkle roots, count in the group root, and travel in repairs and snapshots.
///
///     NAME@deadlines   key                                  →  `KeyDeadline.bytes`
///     NAME@expiries    deadline | 0 | key                   →  nothing
///                      deadline | 1 | SHA-256 of the key    →  the key, if the first form would be too long
///
/// Both have one entry for each key that has a deadline, and that key exists in `NAME`.
package struct DeadlineIndex: Hashable, Sendable {
  private static let prefixBytes = KeyDeadline.byteCount + 1

  package let deadlines: KeyspaceRecord
  package let expiries: KeyspaceRecord

  package init(deadlines: KeyspaceRecord, expiries: KeyspaceRecord) {
    self.deadlines = deadlines
    self.expiries = expiries
  }

  /// A key's entry in `expiries`.
  package static func expiry(of key: [UInt8], at deadline: KeyDeadline) -> (key: [UInt8], value: [UInt8]) {
    key.count + prefixBytes <= Limits.keyBytes
      ? (deadline.bytes + [0] + key, []) : (deadline.bytes + [1] + SHA256.digest(key).bytes, key)
  }

  /// - Returns: `nil` unless the entry is a result of `expiry(of:at:)`.
  package static func decode(expiry entry: (key: [UInt8], value: [UInt8])) -> (
    key: [UInt8], deadline: KeyDeadline
  )? {
    guard let deadline = KeyDeadline(bytes: Array(entry.key.prefix(KeyDeadline.byteCount))) else {
      return nil
    }
    let key = entry.value.isEmpty ? Array(entry.key.dropFirst(prefixBytes)) : entry.value
    return !key.isEmpty && expiry(of: key, at: deadline) == entry ? (key, deadline) : nil
  }

  /// - Parameter deadline: `nil` removes the key's deadline.
  func set<T: StateTransaction>(
    _ deadline: KeyDeadline?, replacing old: KeyDeadline?, of key: [UInt8], in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) {
    guard deadline != old else { return }
    if let old { try transaction.set(Self.expiry(of: key, at: old).key, to: nil, in: expiries, &hasher) }
    if let entry = deadline.map({ Self.expiry(of: key, at: $0) }) {
      try transaction.set(entry.key, to: entry.value, in: expiries, &hasher)
    }
    try transaction.set(key, to: deadline?.bytes, in: deadlines, &hasher)
  }
}

extension EntrySource {
  package func deadline(of key: [UInt8], in index: DeadlineIndex) throws(StoreError) -> KeyDeadline? {
    guard let bytes = try value(of: key, in: index.deadlines) else { return nil }
    guard let deadline = KeyDeadline(bytes: bytes) else {
      throw damage("keyspace \(index.deadlines.name) has an invalid deadline")
    }
    return deadline
  }
}

extension StateTransaction {
  /// - Returns: `nil` if no key of the keyspace has ever had a deadline.
  mutating func deadlineIndex(of name: KeyspaceName) throws(StoreError) -> DeadlineIndex? {
    guard featureLevel >= .deadlines, mayHaveDeadlines(name),
      let deadlines = try keyspace(named: name.deadlines),
      let expiries = try keyspace(named: name.expiries)
    else { return nil }
    return DeadlineIndex(deadlines: deadlines, expiries: expiries)
  }

  mutating func createDeadlineIndex(of name: KeyspaceName) throws(StoreError) -> DeadlineIndex {
    DeadlineIndex(
      deadlines: try createKeyspace(name.deadlines, kind: .plain),
      expiries: try createKeyspace(name.expiries, kind: .plain))
  }

  mutating func removeDeadlineIndex(of name: KeyspaceName) throws(StoreError) {
    guard let index = try deadlineIndex(of: name) else { return }
    try removeUnseen(index.deadlines)
    try removeUnseen(index.expiries)
  }

  /// Whether a key of the keyspace has a deadline now. It searches the store, so writes must not call it.
  mutating func hasDeadlines(_ name: KeyspaceName) throws(StoreError) -> Bool {
    guard let index = try deadlineIndex(of: name) else { return false }
    let aboveAllKeys = [UInt8](repeating: .max, count: Limits.keyBytes + 1)
    return try !entries(in: index.deadlines, from: [], below: aboveAllKeys, limit: 1).isEmpty
  }
}
