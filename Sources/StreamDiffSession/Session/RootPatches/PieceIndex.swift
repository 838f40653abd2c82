import StreamDiffCore

/// Finds the first piece with a digest in a `PieceArray`, with under eight bytes for each piece.
///
/// It is a hash table with linear probing. A slot has 17 bits of the hash and a piece's index, and the list confirms each
/// match. The hash is seeded and covers the whole digest, because a hostile list can state any digests.
struct PieceIndex: Sendable {
  private enum Mark {
    /// The first piece with its digest, without and with later ones.
    case unique, repeated
    /// A piece that the table lacks.
    case other
  }

  /// Where the search for a digest has ended: at its piece, or at a free slot.
  private struct Probe {
    var slot: Int
    let tag: UInt8
    let highBits: UInt32
    var found: Int?
  }

  private static let indexBits: UInt32 = 23
  private static let indexMask: UInt32 = 1 << indexBits - 1

  /// Eight bits of each slot's hash; 0 for a free slot.
  private var tags: [UInt8] = []
  /// Nine more bits of the hash, above the index.
  private var slots: [UInt32] = []
  /// One for each piece of the list.
  private var marks: [Mark] = []
  private var capacity = 0
  private var used = 0

  /// - Parameter capacity: the distinct pieces for which the table need not grow.
  init(capacity: Int = 16) {
    allocate(capacity)
    marks.reserveCapacity(capacity)
  }

  func isFirst(_ index: Int) -> Bool { marks[index] != .other }
  func isUnique(_ index: Int) -> Bool { marks[index] == .unique }

  func find(_ digest: Digest, in pieces: PieceArray) throws -> Int? { try probe(digest, in: pieces).found }

  /// Adds the next piece of the list.
  /// - Returns: the index of an earlier piece with this digest.
  mutating func add(_ digest: Digest, in pieces: PieceArray) throws -> Int? {
    precondition(marks.count <= Self.indexMask, "a list has over \(marks.count) pieces")
    if used == capacity { try grow(pieces) }
    let probe = try probe(digest, in: pieces)
    if let first = probe.found {
      marks[first] = .repeated
      marks.append(.other)
    } else {
      insert(marks.count, at: probe)
      marks.append(.unique)
    }
    return probe.found
  }

  /// Passes over the next piece of the list, which `find` will not return.
  mutating func skip() { marks.append(.other) }

  private func probe(_ digest: Digest, in pieces: PieceArray) throws -> Probe {
    var hasher = Hasher()
    withUnsafeBytes(of: digest) { hasher.combine(bytes: $0) }
    let hash = UInt64(truncatingIfNeeded: hasher.finalize())
    var probe = Probe(
      slot: Int(((hash >> 32) * UInt64(tags.count)) >> 32), tag: max(1, UInt8(truncatingIfNeeded: hash)),
      highBits: UInt32(truncatingIfNeeded: hash >> 8) << Self.indexBits)
    while tags[probe.slot] != 0 {
      if tags[probe.slot] == probe.tag, slots[probe.slot] & ~Self.indexMask == probe.highBits {
        let index = Int(slots[probe.slot] & Self.indexMask)
        if try pieces[index].digest == digest {
          probe.found = index
          break
        }
      }
      probe.slot = probe.slot + 1 == tags.count ? 0 : probe.slot + 1
    }
    return probe
  }

  private mutating func insert(_ index: Int, at probe: Probe) {
    tags[probe.slot] = probe.tag
    slots[probe.slot] = probe.highBits | UInt32(index)
    used += 1
  }

  private mutating func allocate(_ capacity: Int) {
    // The old table is freed first.
    (tags, slots, used, self.capacity) = ([], [], 0, capacity)
    tags = Array(repeating: 0, count: capacity + capacity / 3 + 1)
    slots = Array(repeating: 0, count: tags.count)
  }

  private mutating func grow(_ pieces: PieceArray) throws {
    allocate(max(1, 2 * capacity))
    for index in marks.indices where isFirst(index) {
      insert(index, at: try probe(pieces[index].digest, in: pieces))
    }
  }
}
