/// Remembers what a migration wrote to its store until the change feed has shown it. Any other change is a direct write.
package struct WriteLedger: Sendable {
  /// The content of one key.
  package enum Write: Hashable, Sendable {
    case put(entry: Digest, deadline: KeyDeadline?)
    case delete(key: Digest)
    /// The deletion that a put with a deadline leads to. The key may be gone before the copier has read that deadline.
    case expiry(key: Digest, at: KeyDeadline)

    package init(key: [UInt8], value: [UInt8]?, deadline: KeyDeadline? = nil, using hash: inout SHA256) {
      let digest = EntryDigest.of(key: key, value: value ?? [], using: &hash)
      self = value == nil ? .delete(key: digest) : .put(entry: digest, deadline: deadline)
    }

    package init(_ operation: Operation, using hash: inout SHA256) {
      switch operation.change {
      case .put(let value):
        self.init(key: operation.key, value: value, deadline: operation.deadline, using: &hash)
      case .delete: self.init(key: operation.key, value: nil, using: &hash)
      }
    }

    /// All that the store's feed may show because of an operation.
    package static func effects(of operation: Operation, using hash: inout SHA256) -> [Self] {
      let write = Self(operation, using: &hash)
      guard case .put(_, let deadline?) = write else { return [write] }
      return [write, .expiry(key: EntryDigest.of(key: operation.key, value: [], using: &hash), at: deadline)]
    }
  }

  /// Why a key of the store has changed.
  package enum Cause: Sendable { case migration, expiry, directWrite }

  private struct Entry {
    var inFlight = 0
    var endedInRound = 0
  }

  /// About 20 MB. Further writes are taken for direct ones, which delays a cutover.
  private static let capacity = 190_000

  private var entries: [Write: Entry] = [:]
  /// The earliest `expiry` among the entries, for each key.
  private var expiries: [Digest: KeyDeadline] = [:]
  private var round = 0
  /// The number of keys with a remembered deletion.
  package private(set) var deletions = 0

  package init() {}

  package var isEmpty: Bool { entries.isEmpty }
  package var isFull: Bool { entries.count >= Self.capacity }
  package func contains(_ write: Write) -> Bool { entries[write] != nil }

  /// - Parameters:
  ///   - found: what the key holds now.
  ///   - deadline: the one that it had when it was read before.
  ///   - storeTime: the store's clock after it was read now; `nil` if the migration moves no deadlines.
  package func cause(of found: Write, replacing deadline: KeyDeadline?, storeTime: KeyDeadline?) -> Cause {
    if contains(found) { return .migration }
    guard case .delete(let key) = found else { return .directWrite }
    return deadline.isDue(at: storeTime) || expiries[key].isDue(at: storeTime) ? .expiry : .directWrite
  }

  package mutating func begin(_ write: Write) {
    guard !isFull || contains(write) else { return }
    if case .delete = write, !contains(write) { deletions += 1 }
    entries[write, default: Entry()].inFlight += 1
    noteExpiry(write)
  }

  package mutating func end(_ write: Write) {
    guard let entry = entries[write] else { return }
    entries[write] = Entry(inFlight: max(0, entry.inFlight - 1), endedInRound: round)
  }

  package mutating func beginBarrier() { round += 1 }

  /// Forgets the writes that ended before `beginBarrier`. Call it once the feed is read up to that barrier.
  package mutating func endBarrier() {
    entries = entries.filter { $0.value.inFlight > 0 || $0.value.endedInRound == round }
    deletions = entries.keys.count { if case .delete = $0 { true } else { false } }
    guard !expiries.isEmpty else { return }
    expiries = [:]
    for write in entries.keys { noteExpiry(write) }
  }

  private mutating func noteExpiry(_ write: Write) {
    if case .expiry(let key, let deadline) = write {
      expiries[key] = min(expiries[key] ?? deadline, deadline)
    }
  }
}

extension KeyDeadline? {
  /// False for a key without a deadline, and if the time is not known.
  package func isDue(at time: KeyDeadline?) -> Bool {
    guard let deadline = self, let time else { return false }
    return deadline <= time
  }
}
