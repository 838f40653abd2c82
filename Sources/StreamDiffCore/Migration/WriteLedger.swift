/// Remembers what a migration wrote to its store until the change feed has shown it. Any other change is a direct write.
package struct WriteLedger: Sendable {
  /// The content of one key.
  package enum Write: Hashable, Sendable {
    case put(entry: Digest)
    case delete(key: Digest)

    package init(key: [UInt8], value: [UInt8]?, using hash: inout SHA256) {
      let digest = EntryDigest.of(key: key, value: value ?? [], using: &hash)
      self = value == nil ? .delete(key: digest) : .put(entry: digest)
    }

    package init(_ operation: Operation, using hash: inout SHA256) {
      switch operation.change {
      case .put(let value): self.init(key: operation.key, value: value, using: &hash)
      case .delete: self.init(key: operation.key, value: nil, using: &hash)
      }
    }
  }

  private struct Entry {
    var inFlight = 0
    var endedInRound = 0
  }

  /// About 15 MB. Further writes are taken for direct ones, which delays a cutover.
  private static let capacity = 190_000

  private var entries: [Write: Entry] = [:]
  private var round = 0
  /// The number of keys with a remembered deletion.
  package private(set) var deletions = 0

  package init() {}

  package var isEmpty: Bool { entries.isEmpty }
  package var isFull: Bool { entries.count >= Self.capacity }
  package func contains(_ write: Write) -> Bool { entries[write] != nil }

  package mutating func begin(_ write: Write) {
    guard !isFull || contains(write) else { return }
    if case .delete = write, !contains(write) { deletions += 1 }
    entries[write, default: Entry()].inFlight += 1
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
  }
}
