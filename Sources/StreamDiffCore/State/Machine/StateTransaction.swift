/// A keyspace's name and kind, and the number under which its entries are stored.
public struct KeyspaceRecord: Hashable, Sendable {
  /// Assigned in order of creation, and so the same on every replica.
  public var id: UInt32
  public var name: KeyspaceName
  public var kind: KeyspaceKind

  public init(id: UInt32, name: KeyspaceName, kind: KeyspaceKind) {
    self.id = id
    self.name = name
    self.kind = kind
  }
}

/// The content of a keyspace at some log index, as root digest and totals.
public struct KeyspacePosition: Hashable, Sendable {
  public var root: Digest
  public var entries: Int
  /// The total size of keys and values.
  public var bytes: Int

  public init(root: Digest, entries: Int, bytes: Int) {
    self.root = root
    self.entries = entries
    self.bytes = bytes
  }

  /// The position of a keyspace that is empty or was never created.
  public static let empty = KeyspacePosition(root: MerkleTree().root, entries: 0, bytes: 0)
}

/// The store as the state machine sees it while it builds one batch. Reads include the batch's own changes. Others
/// see the changes, and they become durable, only when the store commits the batch.
///
/// `value(of:in:)` and `entries(in:from:below:limit:)` need not return a long value that the batch itself wrote, unless
/// `HistoryKey.isMetadata` holds for it. The state machine asks for no other if each `Command.version` has a batch of its own.
public protocol StateTransaction: EntrySource {
  mutating func keyspace(named name: KeyspaceName) throws(StoreError) -> KeyspaceRecord?

  /// False only if `keyspace(named: name.history)` would find nothing. It spares each write that lookup.
  func mayHaveHistory(_ name: KeyspaceName) -> Bool

  /// False only if `keyspace(named: name.deadlines)` would find nothing.
  func mayHaveDeadlines(_ name: KeyspaceName) -> Bool

  /// Called only for a name that `keyspace(named:)` does not find. The id is above all present ones and `drops.highestID`.
  mutating func createKeyspace(
    _ name: KeyspaceName, kind: KeyspaceKind
  ) throws(StoreError) -> KeyspaceRecord

  /// Removes a keyspace and all its entries.
  mutating func removeKeyspace(_ keyspace: KeyspaceRecord) throws(StoreError)

  var drops: DropHistory { get set }
  var controls: ControlTable { get set }
  var featureLevel: FeatureLevel { get set }

  /// The entry digest of `key`; `nil` when it is absent.
  mutating func digest(of key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(StoreError) -> Digest?

  /// A hint that `digest(of:in:)` will be asked for many absent keys from `first` through `last`. It changes no result.
  mutating func expectAbsence(from first: [UInt8], through last: [UInt8], in keyspace: KeyspaceRecord)

  /// `digest` is the entry digest of `key` and `value`.
  mutating func put(
    key: Span<UInt8>, value: Span<UInt8>, digest: Digest, in keyspace: KeyspaceRecord
  ) throws(StoreError)

  /// The size of a key's value, even if that cannot be read; `nil` when it is absent.
  func valueBytes(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StoreError) -> Int?

  /// Stores an entry under its true digest although its value could not be read. Reads of it then fail as damaged.
  /// - Throws: `cause`, unless a wrong checksum has proved the loss.
  mutating func putLost(_ entry: DigestRecord, in keyspace: KeyspaceRecord, cause: StoreError)
    throws(StoreError)

  /// Stores `entry` with the value of `source` if the store can do that without a copy. It does not read the value, so it
  /// does not notice damage.
  /// - Returns: false if nothing has changed. The caller then copies the value, which gives the same entry.
  mutating func share(
    _ source: DigestRecord, in origin: KeyspaceRecord, as entry: DigestRecord, in keyspace: KeyspaceRecord
  ) throws(StoreError) -> Bool

  /// Has no effect if the key is absent.
  mutating func delete(key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(StoreError)

  /// Deletes an entry that exists and whose size the caller knows, which spares the store a lookup.
  mutating func delete(key: Span<UInt8>, valueBytes: Int, in keyspace: KeyspaceRecord) throws(StoreError)

  /// Tells the store that a key has got a deadline. It changes no result.
  mutating func didSet(_ deadline: KeyDeadline, in keyspace: KeyspaceName)
  /// Tells the store that a deletion was an expiry. It changes no result.
  mutating func didExpireKey()

  mutating func sessionTable() throws(StoreError) -> SessionTable
  mutating func setSessionTable(_ table: SessionTable) throws(StoreError)

  mutating func session(_ id: SessionID) throws(StoreError) -> SessionRecord?

  /// Adds the record, or replaces the session's. No two records have the same `used.index`.
  mutating func put(_ record: SessionRecord) throws(StoreError)
  mutating func remove(_ record: SessionRecord) throws(StoreError)

  /// Records whose recorded use was before `time`, oldest use first. Must not read much more than it returns.
  mutating func sessions(usedBefore time: LogTime, limit: Int) throws(StoreError) -> [SessionRecord]

  /// The writer of a directory keyspace, if there is one. The keyspace need not exist yet.
  mutating func writer(of keyspace: KeyspaceName) throws(StoreError) -> KeyspaceWriter?
  mutating func setWriter(_ writer: KeyspaceWriter?, of keyspace: KeyspaceName) throws(StoreError)

  mutating func setMembers(_ members: GroupMembers) throws(StoreError)
}

extension StateTransaction {
  public func mayHaveHistory(_ name: KeyspaceName) -> Bool { true }
  public func mayHaveDeadlines(_ name: KeyspaceName) -> Bool { true }

  public mutating func expectAbsence(from first: [UInt8], through last: [UInt8], in keyspace: KeyspaceRecord)
  {}

  public mutating func delete(key: Span<UInt8>, valueBytes: Int, in keyspace: KeyspaceRecord)
    throws(StoreError)
  {
    try delete(key: key, in: keyspace)
  }

  public func valueBytes(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StoreError) -> Int? {
    try value(of: key, in: keyspace)?.count
  }

  public mutating func putLost(_ entry: DigestRecord, in keyspace: KeyspaceRecord, cause: StoreError)
    throws(StoreError)
  {
    throw cause
  }

  public mutating func share(
    _ source: DigestRecord, in origin: KeyspaceRecord, as entry: DigestRecord, in keyspace: KeyspaceRecord
  ) throws(StoreError) -> Bool { false }

  public mutating func didSet(_ deadline: KeyDeadline, in keyspace: KeyspaceName) {}
  public mutating func didExpireKey() {}
}
