/// Bytes that mostly agree with as many consecutive bytes of a prefix.
package struct DenseRun: Sendable {
  /// The runs of `find` start at multiples of this size.
  static let blockBytes = 512

  package var start: Int
  /// The offset in the prefix that corresponds to `start`.
  package var source: Int
  package var count: Int

  var end: Int { start + count }
  var shift: Int { source - start }

  /// The most runs that a decoder accepts in a frame of this size.
  static func limit(forPlainBytes bytes: Int) -> Int { bytes / blockBytes + 1 }

  /// How well the blocks of a run agree with the prefix.
  enum Likeness {
    /// Somewhat less than half of the bytes, so that numbers whose lower half has changed throughout qualify.
    case bytes
    /// A fifth of the bytes: numbers of four bytes that mostly keep their highest one. Unrelated weights agree in up to
    /// an eighth.
    case numbers

    func isMet(by equal: Int, of count: Int) -> Bool {
      self == .bytes ? 8 * equal >= 3 * count : 5 * equal >= count
    }
  }

  /// The most blocks between two samples.
  private static let longestPause = 64

  /// Finds ascending runs that do not overlap.
  ///
  /// A run continues while its blocks agree well. Otherwise a sample of the block is looked up in the prefix. Samples that
  /// find nothing better become rarer, so unrelated bytes cost little.
  /// - Parameter known: runs with a closer likeness. Rows of an array may resemble each other, and mislead the samples.
  static func find(in plain: [UInt8], prefix: [UInt8], likeness: Likeness = .bytes, known: [DenseRun] = [])
    -> [DenseRun]
  {
    guard plain.count >= blockBytes, prefix.count >= blockBytes else { return [] }
    let index = SampleIndex(prefix, likeness: likeness)
    var runs: [DenseRun] = []
    var (shift, nextSample, pause) = (0, 0, 1)
    var known = known[...]
    for start in stride(from: 0, to: plain.count, by: blockBytes) {
      let count = min(blockBytes, plain.count - start)
      var equal = agreement(plain, start, count, prefix, shift: shift)
      known = known.drop { $0.end <= start }
      if let next = known.first?.shift, next != shift {
        let found = agreement(plain, start, count, prefix, shift: next)
        if likeness.isMet(by: found, of: count), found > equal { (shift, equal) = (next, found) }
      }
      if equal < count / 8 * 7, start >= nextSample {
        pause = min(longestPause, 2 * pause)
        for candidate in index.shifts(for: plain, at: start) where candidate != shift {
          let found = agreement(plain, start, count, prefix, shift: candidate)
          if likeness.isMet(by: found, of: count), found > equal + count / 16 {
            (shift, equal, pause) = (candidate, found, 1)
          }
        }
        nextSample = start + pause * blockBytes
      }
      guard likeness.isMet(by: equal, of: count) else {
        // The end of a run is the likeliest place for the start of another.
        if runs.last?.end == start, runs[runs.count - 1].count > longestPause * blockBytes {
          (nextSample, pause) = (start, 1)
        }
        continue
      }
      if let last = runs.last, last.end == start, last.source - last.start == shift {
        runs[runs.count - 1].count += count
        continue
      }
      // The run may have begun during a pause.
      var first = start
      while first > runs.last?.end ?? 0,
        likeness.isMet(
          by: agreement(plain, first - blockBytes, blockBytes, prefix, shift: shift), of: blockBytes)
      {
        first -= blockBytes
      }
      runs.append(DenseRun(start: first, source: first + shift, count: start + count - first))
    }
    return runs
  }

  /// The number of equal bytes; 0 unless the prefix has all of the counterpart.
  static func agreement(_ plain: [UInt8], _ start: Int, _ count: Int, _ prefix: [UInt8], shift: Int)
    -> Int
  {
    guard start + shift >= 0, start + shift + count <= prefix.count else { return 0 }
    let (new, old) = unsafe (plain.span.bytes, prefix.span.bytes)
    var (offset, equal) = (start, count)
    while offset + 8 <= start + count {
      let changed = new.word(at: offset) ^ old.word(at: offset + shift)
      equal -= changed.nonzeroByteCount
      offset += 8
    }
    for offset in offset..<start + count where plain[offset] != prefix[offset + shift] { equal -= 1 }
    return equal
  }
}

extension [DenseRun] {
  var byteCount: Int { reduce(0) { $0 + $1.count } }

  /// Adds the parts of other runs that lie between these, if they have at least `leastBytes`.
  func filled(from others: [DenseRun], leastBytes: Int) -> [DenseRun] {
    var added: [DenseRun] = []
    for other in others where other.count >= leastBytes {
      let overlapping = self[partitioningIndex { $0.end > other.start }...].prefix { $0.start < other.end }
      let gaps = zip([other.start] + overlapping.map(\.end), overlapping.map(\.start) + [other.end])
      for (start, end) in gaps where end - start >= leastBytes {
        added.append(DenseRun(start: start, source: start + other.shift, count: end - start))
      }
    }
    return (self + added).sorted { $0.start < $1.start }
  }

  /// Drops the shortest runs, until at most `limit` are left.
  func longest(_ limit: Int) -> [DenseRun] {
    guard count > limit else { return self }
    return sorted { $0.count > $1.count }.prefix(limit).sorted { $0.start < $1.start }
  }
}

/// Finds places in a prefix by a hash of every fourth byte of a window. Such a hash survives changes to the low bytes of
/// all numbers in an array, where no eight consecutive bytes do. Larger changes leave little but the signs of the numbers,
/// so `Likeness.numbers` hashes only the highest bit of those bytes, in a longer window.
private struct SampleIndex {
  /// The distance between indexed windows. It is odd, so that they start at every byte of a number in turn.
  private static let spacing = 125
  private static let mostCandidates = 4

  /// The offset of a window plus one in the low half, and more bits of its hash in the high half; 0 if empty.
  private var slots: [UInt64]
  private let slotShift: UInt64
  private let windowBytes: Int
  /// The bits of eight bytes that count.
  private let mask: UInt64
  private let bitsPerByte: UInt64

  init(_ prefix: [UInt8], likeness: DenseRun.Likeness) {
    (windowBytes, mask) = likeness == .bytes ? (64, 0xff_0000_00ff) : (128, 0x80_0000_0080)
    bitsPerByte = UInt64(mask.nonzeroBitCount / 2)
    let bits = Int.bitWidth - (prefix.count / Self.spacing).leadingZeroBitCount + 1
    slots = Array(repeating: 0, count: 1 << bits)
    slotShift = UInt64(64 - bits)
    for offset in stride(from: 0, through: prefix.count - windowBytes, by: Self.spacing) {
      let hash = unsafe self.hash(prefix.span.bytes, at: offset)
      slots[Int(hash >> slotShift)] = hash << 32 | UInt64(offset + 1)
    }
  }

  /// The distances from windows in the block at `start` to similar ones in the prefix.
  func shifts(for plain: [UInt8], at start: Int) -> [Int] {
    var shifts: [Int] = []
    let last = min(start + DenseRun.blockBytes - 1, plain.count - windowBytes)
    for offset in stride(from: start, through: last, by: 1) {
      let hash = unsafe self.hash(plain.span.bytes, at: offset)
      let slot = slots[Int(hash >> slotShift)]
      guard slot != 0, slot >> 32 == hash & 0xffff_ffff else { continue }
      let shift = Int(slot & 0xffff_ffff) - 1 - offset
      if !shifts.contains(shift) { shifts.append(shift) }
      if shifts.count == Self.mostCandidates { break }
    }
    return shifts
  }

  private func hash(_ bytes: RawSpan, at start: Int) -> UInt64 {
    // The bits that count in each half of the window fit one word.
    var (first, second) = (UInt64(0), UInt64(0))
    let half = windowBytes / 2
    var offset = start
    while offset < start &+ half {
      first = first &<< bitsPerByte | bytes.word(at: offset) & mask
      second = second &<< bitsPerByte | bytes.word(at: offset &+ half) & mask
      offset &+= 8
    }
    var hash = first &* 0x9e37_79b9_7f4a_7c15
    hash = ((hash ^ hash >> 32) &+ second) &* 0x9e37_79b9_7f4a_7c15
    return hash ^ hash >> 29
  }
}

extension RawSpan {
  /// The eight bytes at an offset, as a little-endian number. The load checks its bounds.
  func word(at offset: Int) -> UInt64 {
    UInt64(littleEndian: unsafe unsafeLoadUnaligned(fromByteOffset: offset, as: UInt64.self))
  }
}
