import Glibc

/// A Bloom filter of all keys in the keyspaces that this process created. Every put of a first push expects an absent key,
/// and the filter confirms that without a search of the write buffers and of each flushed file.
///
/// A full filter forgets its keyspaces, and their lookups go to the store.
// Only transactions use it, and there is one at a time.
package final class WrittenKeys: @unchecked Sendable {
  /// 1 MiB.
  private static let wordCount = 1 << 17

  private let capacity: Int
  /// Allocated with the first keyspace.
  private var words: UnsafeMutablePointer<UInt64>?
  private var keyspaces: ClosedRange<UInt32>?
  private var count = 0

  /// - Parameter capacity: with the default number of keys, about 3 % of the absent keys are looked up.
  package init(capacity: Int = 1 << 20) { self.capacity = capacity }

  deinit { free(words) }

  /// Starts to record the keys of a keyspace that has no entries.
  package func begin(_ keyspace: UInt32) {
    words = words ?? calloc(Self.wordCount, MemoryLayout<UInt64>.size)?.assumingMemoryBound(to: UInt64.self)
    guard words != nil else { return }  // a later filter would lack this keyspace's first keys
    if let known = keyspaces, known.upperBound + 1 == keyspace {
      keyspaces = known.lowerBound...keyspace
    } else {
      keyspaces = keyspace...keyspace
    }
  }

  /// Records a key, whether or not its transaction is committed later.
  package func insert(hash: Int, in keyspace: UInt32) {
    guard let (word, bits) = place(of: hash, in: keyspace), word.pointee & bits != bits else { return }
    word.pointee |= bits
    count += 1
    guard count >= capacity else { return }
    free(words)
    (words, keyspaces, count) = (nil, nil, 0)
  }

  /// Whether the key is certainly absent.
  package func excludes(hash: Int, in keyspace: UInt32) -> Bool {
    guard let (word, bits) = place(of: hash, in: keyspace) else { return false }
    return word.pointee & bits != bits
  }

  /// A key has four bits in one word, so that it costs one cache miss.
  private func place(of hash: Int, in keyspace: UInt32) -> (UnsafeMutablePointer<UInt64>, bits: UInt64)? {
    guard let words, keyspaces?.contains(keyspace) == true else { return nil }
    var bits: UInt64 = 0
    for field in 0..<4 { bits |= 1 << UInt64((hash >> (32 + 6 * field)) & 63) }
    return (words + (hash & (Self.wordCount - 1)), bits)
  }
}
