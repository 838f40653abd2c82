package import StreamDiffCore

/// What a store holds under a key.
package enum StoreContent: Hashable, Sendable {
  case absent
  case value([UInt8])
  /// A keyspace cannot represent the entry. No write replaces or deletes it.
  case unsupported(UnsupportedReason)
}

package enum UnsupportedReason: String, Hashable, Sendable, CustomStringConvertible {
  case lease, ttl, type, size, farDeadline

  /// Ends a report that lists a key for the reason `ttl`.
  package static let ttlAdvice = "pass --ttl to include keys with a TTL"

  package var description: String {
    switch self {
    case .lease: "has a lease"
    case .ttl: "has a TTL"
    case .type: "is not a string"
    case .size: "is outside the size limits (keys 1 byte to 8 KiB, values up to 1 MiB)"
    case .farDeadline: "expires after the year 9999"
    }
  }
}

package struct StoreRecord: Hashable, Sendable {
  package let key: [UInt8]
  package let content: StoreContent
  /// When the value expires, if the scope carries deadlines. It is read atomically with the value.
  package let deadline: KeyDeadline?
  /// Redis's name for the type of an entry that is not a string, such as "hash"; `nil` if it is unknown.
  package let type: String?
  /// The value of an entry that is unsupported because of its TTL or lease.
  package let expiringValue: [UInt8]?
  /// The record reflects all changes of its key up to this revision; 0 if the store has no revisions.
  package var revision: Int64 = 0
  /// The revision of the newest event for which a feed has read the record; otherwise 0.
  package var eventRevision: Int64 = 0

  /// Records are equal whenever they were read.
  package static func == (left: Self, right: Self) -> Bool {
    (left.key, left.content, left.deadline, left.type, left.expiringValue)
      == (right.key, right.content, right.deadline, right.type, right.expiringValue)
  }

  package func hash(into hasher: inout Hasher) { hasher.combine(key) }

  package init(
    key: [UInt8], content: StoreContent, deadline: KeyDeadline? = nil, type: String? = nil,
    expiringValue: [UInt8]? = nil
  ) {
    self.key = key
    self.type = type
    self.expiringValue = expiringValue
    if case .value(let value) = content,
      value.count > Limits.valueBytes || !(1...Limits.keyBytes).contains(key.count)
    {
      (self.content, self.deadline) = (.unsupported(.size), nil)
    } else {
      (self.content, self.deadline) = (content, deadline)
    }
  }

  package var value: [UInt8]? { if case .value(let value) = content { value } else { nil } }

  /// The outcome of a write that must not change this record; `nil` if it may.
  func refusal(of write: StoreWrite) -> StoreOutcome? {
    if case .unsupported(let reason) = content { return .unsupported(reason) }
    if write.changesOnlyDeadline, content == .absent { return .conflict(current: nil) }
    let hasExpectedDeadline = write.expectedDeadline == .any || write.expectedDeadline == .exactly(deadline)
    if hasExpectedDeadline, write.expectation == .any { return nil }
    var hash = SHA256()
    let digest = value.map { EntryDigest.of(key: key, value: $0, using: &hash) }
    let holds = hasExpectedDeadline && write.expectation == (digest.map(Expectation.digest) ?? .absent)
    return holds ? nil : .conflict(current: digest)
  }
}

/// The position of a scan.
package struct StoreCursor: Sendable {
  /// Each page shows the store as it is when the page is read.
  package static let start = StoreCursor()
  /// All pages show the revision of the first, if the store has revisions.
  package static let snapshot = StoreCursor(revision: 0)

  /// Like `snapshot`, for an ordered scan that begins behind `key`, or at the start if that is empty.
  package static func snapshot(after key: [UInt8]) -> Self {
    Self(position: key.isEmpty ? [] : key + [0], revision: 0)
  }

  /// etcd: the first key of the next page. Redis: the cursor of SCAN.
  var position: [UInt8] = []
  var revision: Int64?
  /// etcd: the number of keys at which the page ends, and the size of its requests.
  var limit = 64
  var window = EtcdScanWindow()
  /// Redis: the slot map at the start, the number of primaries that are done, and keys that are listed but not read.
  var slots: SlotMap?
  var shard = 0
  var listed: [[UInt8]] = []
  /// Redis: the connection that `position` came from. It means nothing to a restarted server.
  var connection: RedisConnection?
}

package struct StorePage: Sendable {
  /// The size of values at which a bulk read stops.
  static let targetBytes = 4 << 20

  /// No record is `.absent`.
  package let records: [StoreRecord]
  /// `nil` after the last page.
  package let next: StoreCursor?
}

package enum StoreOutcome: Hashable, Sendable {
  case applied
  /// The expectation did not hold. Nothing was written, not even the receipt.
  case conflict(current: Digest?)
  /// The key holds an entry that must stay. Nothing was written.
  case unsupported(UnsupportedReason)
}

/// Proof in the store that a client's operation was applied.
package struct StoreReceipt: Hashable, Sendable {
  package let session: SessionID
  package let ordinal: Ordinal
  /// The operation's key, which decides where a Redis Cluster keeps the receipt.
  package let key: [UInt8]

  package init(session: SessionID, ordinal: Ordinal, key: [UInt8]) {
    self.session = session
    self.ordinal = ordinal
    self.key = key
  }

  /// The receipt's name in a store, `SESSION.ORDINAL`. The value under that name is `key`.
  var name: [UInt8] { Array("\(session).\(ordinal.rawValue)".utf8) }

  init(name: some Collection<UInt8>, key: [UInt8]) throws(StoreError) {
    let parts = String(decoding: name, as: UTF8.self).split(separator: ".")
    guard parts.count == 2, let session = SessionID(parts[0]), let ordinal = UInt64(parts[1]),
      ordinal <= Ordinal.maximum.rawValue
    else { throw StoreError(.unsuitable, "the store holds a damaged receipt, \(printable(name)); delete it") }
    self.init(session: session, ordinal: Ordinal(ordinal), key: key)
  }
}

/// The right of one coordinator to write a store.
package struct StoreClaim: Hashable, Sendable {
  /// Identifies the group and the migration, in letters, digits and "-".
  package let migration: String
  package let epoch: UInt64
  /// Whether `fence` accepts other primaries than the expected ones. The caller then judges them by their marks.
  package var allowsFailover = false

  package init(migration: String, epoch: UInt64) {
    self.migration = migration
    self.epoch = epoch
  }

  /// The epoch in 20 digits, so that it compares as text.
  var guardValue: [UInt8] { Array((String(repeating: "0", count: 20) + String(epoch)).utf8.suffix(20)) }

  /// - Parameter value: the guard key's value; `nil` if it is absent.
  func check(guardValue value: [UInt8]?, of store: StoreAddress) throws(StoreError) {
    guard let value else { throw .wiped(store) }
    guard value != guardValue else { return }
    if guardValue.lexicographicallyPrecedes(value) {
      throw StoreError(.fenced, "a later epoch than \(epoch) has taken over \(store)")
    }
    throw StoreError(.replaced, "\(store) has gone back to an earlier state")
  }
}

/// A compare-and-swap of each shard's mark.
package struct StoreMarkStep: Sendable {
  /// A shard with a lower mark keeps it.
  let least: StoreMark?
  let next: StoreMark

  package init(least: StoreMark?, next: StoreMark) {
    self.least = least
    self.next = next
  }

  func replaces(_ held: StoreMark?) -> Bool {
    guard let held else { return least == nil }
    return held >= least ?? held && held < next
  }
}

/// Tells a store from one that was wiped, restored or replaced. It is printable, and contains no secret.
package struct StoreIdentity: Hashable, Sendable {
  package let text: String

  package init(_ text: String) { self.text = text }
}

package struct StoreDescription: Sendable {
  /// For example "etcd 3.4.23".
  package let product: String
  /// An upper bound for the keys in scope, to show progress.
  package let estimatedKeys: Int
  /// Guarantees that end while this store owns the data, and settings to check.
  package let warnings: [String]
  /// The command that takes an application's write rights away.
  package let revocation: String
}

package struct StoreError: Error, Hashable, Sendable, CustomStringConvertible {
  package enum Code: Sendable {
    /// The request had no effect and can be repeated. Of a batch, a part may have been applied.
    case unavailable
    /// A write may have been applied, or may still be. Fence with a new epoch before the next one.
    case unknownOutcome
    /// A later epoch has fenced the store.
    case fenced
    /// The store lost the guard key, went back in revision or has another identity.
    case replaced
    /// The feed or the scan missed changes.
    case gap
    /// The password, a certificate or the user's rights were not accepted.
    case denied
    /// The store is out of memory or quota.
    case full
    /// The address, the credentials file, the request or the store's configuration cannot work.
    case unsuitable
  }

  package let code: Code
  /// Never contains a password.
  package let detail: String
  /// With `.replaced`: only the primaries have changed, and the new ones may have all the data.
  package var isFailover = false

  package init(_ code: Code, _ detail: String) {
    self.code = code
    self.detail = detail
  }

  package var description: String { detail }

  static let closed = StoreError(.unavailable, "the connection to the store was closed")
  static let cancelled = StoreError(.unavailable, "interrupted")
  static let unfenced = StoreError(.unsuitable, "the store has not been fenced")
  package static let leases = StoreError(
    .unsuitable,
    "--ttl works only with Redis: an etcd lease belongs to a live client, so keys with one are skipped")

  package static func replica(_ server: String) -> StoreError {
    StoreError(
      .unavailable,
      "\(server) is a replica: make it the primary again, or repeat `streamdiff migrate start` with the primary's address"
    )
  }

  package static func readOnly(_ store: StoreAddress) -> StoreError {
    StoreError(
      .full,
      "\(store) is full, so the leader can read it but cannot fence it: compact and defragment it, or raise "
        + "--quota-backend-bytes, then run `etcdctl alarm disarm`")
  }

  static func wiped(_ store: StoreAddress) -> StoreError {
    StoreError(.replaced, "\(store) has lost the migration's guard key: it was wiped or replaced")
  }
}
