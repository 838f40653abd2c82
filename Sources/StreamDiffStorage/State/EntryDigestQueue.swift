import StreamDiffCore

/// Keeps copies of the stored entries that an iterator has passed, until there are enough to hash them together.
/// `Context` is what the caller needs to judge an entry.
struct EntryDigestQueue<Context> {
  struct Entry {
    let key: UnsafeRawBufferPointer
    /// The check, and then the value.
    let stored: UnsafeRawBufferPointer
    let digest: Digest
    let context: Context

    var value: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: stored[StoredEntry.checkBytes...]) }

    var hasRightCheck: Bool {
      StoredEntry.withCheck(of: digest) {
        $0.loadUnaligned(as: UInt64.self) == stored.loadUnaligned(as: UInt64.self)
      }
    }
  }

  private static var maximumCount: Int { 1024 }

  private var bytes: [UInt8] = []
  private var waiting: [(key: Range<Int>, stored: Range<Int>, context: Context)] = []
  private var batch = EntryDigestBatch()

  /// Whether the caller should call `drain`.
  var isFull: Bool { bytes.count >= SHA256.batchBytes || waiting.count >= Self.maximumCount }

  /// - Parameter stored: at least `StoredEntry.checkBytes`.
  mutating func add(key: UnsafeRawBufferPointer, stored: UnsafeRawBufferPointer, _ context: Context) {
    precondition(stored.count >= StoredEntry.checkBytes, "a stored entry begins with its check")
    let middle = bytes.count + key.count
    waiting.append((bytes.count..<middle, middle..<middle + stored.count, context))
    bytes.append(contentsOf: key)
    bytes.append(contentsOf: stored)
  }

  /// Lends each entry with its digest, in the order of `add`, and empties the queue.
  mutating func drain(_ body: (Entry) -> Void) {
    guard !waiting.isEmpty else { return }
    bytes.withUnsafeBytes { bytes in
      func part(_ range: Range<Int>) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(rebasing: bytes[range])
      }
      for entry in waiting {
        let key = part(entry.key)
        batch.add(key: key.bytes, value: part(entry.stored.dropFirst(StoredEntry.checkBytes)))
      }
      for (entry, digest) in zip(waiting, batch.finish()) {
        body(Entry(key: part(entry.key), stored: part(entry.stored), digest: digest, context: entry.context))
      }
    }
    bytes.removeAll(keepingCapacity: true)
    waiting.removeAll(keepingCapacity: true)
  }
}

extension EntryDigestQueue<StoredDigest>.Entry {
  /// How the entry disagrees with its digest record or its check; `nil` if it is intact.
  var damage: String? {
    guard digest == context.digest, value.count == context.valueBytes else {
      return hasRightCheck
        ? "its digest record is not that of its value"
        : "its value of \(value.count) bytes is not what its digest says"
    }
    return hasRightCheck ? nil : "the eight bytes that check its value are not its digest's"
  }
}
