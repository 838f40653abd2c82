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

  /// `NAME`.
  package let owner: KeyspaceName
  package let deadlines: KeyspaceRecord
  package let expiries: KeyspaceRecord

  package init(of owner: KeyspaceName, deadlines: KeyspaceRecord, expiries: KeyspaceRecord) {
    self.owner = owner
    self.deadlines = deadlines
    self.expiries = expiries
  }

  /// A key's entry in `expiries`.
  package static func expiry(of key: [UInt8], at deadline: KeyDeadline) -> (key: [UInt8], value: [UInt8]) {
    guard key.count + prefixBytes <= Limits.keyBytes else {
      return (deadline.bytes + [1] + SHA256.digest(key).bytes, key)
    }
    var position: [UInt8] = []
    position.reserveCapacity(prefixBytes + key.count)
    position += deadline.bytes
    position.append(0)
    position += key
    return (position, [])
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
    if let old {
      let (position, value) = Self.expiry(of: key, at: old)
      try transaction.delete(key: position.span, valueBytes: value.count, in: expiries)
    }
    guard let deadline else {
      return try transaction.delete(key: key.span, valueBytes: KeyDeadline.byteCount, in: deadlines)
    }
    let entry = Self.expiry(of: key, at: deadline)
    try transaction.set(entry.key, to: entry.value, in: expiries, &hasher)
    try transaction.set(key, to: deadline.bytes, in: deadlines, &hasher)
    transaction.didSet(deadline, in: owner)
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

  /// Keys in the order of their deadlines.
  /// - Parameter floor: a key of `index.expiries`, or a prefix of one.
  package func expiries(in index: DeadlineIndex, from floor: [UInt8], before end: KeyDeadline, limit: Int)
    throws(StoreError) -> [(key: [UInt8], deadline: KeyDeadline)]
  {
    try entries(in: index.expiries, from: floor, below: end.bytes, limit: limit).map {
      (entry) throws(StoreError) in
      guard let expiry = DeadlineIndex.decode(expiry: entry) else {
        throw damage("keyspace \(index.expiries.name) has an invalid entry")
      }
      return expiry
    }
  }
}

extension StateTransaction {
  /// - Returns: `nil` if no key of the keyspace has ever had a deadline.
  mutating func deadlineIndex(of name: KeyspaceName) throws(StoreError) -> DeadlineIndex? {
    guard featureLevel >= .deadlines, mayHaveDeadlines(name),
      let deadlines = try keyspace(named: name.deadlines),
      let expiries = try keyspace(named: name.expiries)
    else { return nil }
    return DeadlineIndex(of: name, deadlines: deadlines, expiries: expiries)
  }

  mutating func createDeadlineIndex(of name: KeyspaceName) throws(StoreError) -> DeadlineIndex {
    DeadlineIndex(
      of: name, deadlines: try createKeyspace(name.deadlines, kind: .plain),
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
