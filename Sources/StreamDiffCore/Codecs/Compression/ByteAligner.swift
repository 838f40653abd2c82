/// Aligns bytes with a prefix at any boundaries, as compiled code needs it: functions move by different distances, and the
/// addresses within them change.
///
/// A run starts from a few equal bytes, and grows in both directions while most bytes agree. Time is linear in
/// both sizes, because a run that is kept is not searched again, and one that is rejected has cost a bounded number of steps.
package struct ByteAligner {
  /// The equal bytes from which a run at a new distance starts.
  private static let seedBytes: Int = 24
  /// The distance between indexed seeds. Any 39 equal bytes contain one.
  private static let spacing: Int = 16
  /// A shorter run costs more to describe than it saves.
  private static let leastRunBytes: Int = 48
  /// So few bytes between two runs at the same distance are cheaper as edits.
  private static let bridgedBytes: Int = 32
  /// An equal byte scores one point, and a changed byte loses this many.
  private static let penalty: Int = 1
  /// A run ends at its best score once it has lost so many points, or has not improved for `longestPlateau` bytes.
  private static let largestLoss: Int = 32
  private static let longestPlateau: Int = 256
  /// The search takes longer steps after each stretch of this size without a run, so that unrelated bytes cost little.
  private static let stretchBits: Int = 11
  private static let longestStep: Int = 15

  private let prefix: [UInt8]
  /// The number of a seed plus one in the upper 24 bits, and eight more bits of its hash; 0 if empty.
  private var slots: [UInt32]
  private let slotShift: UInt64

  package init(prefix: [UInt8]) {
    precondition(
      prefix.count <= PrefixCodec.maximumBytes, "a prefix of \(prefix.count) bytes has too many seeds")
    self.prefix = prefix
    let seeds = max(0, prefix.count - Self.seedBytes + Self.spacing) / Self.spacing
    let bits = Int.bitWidth - (seeds + seeds / 2 + 1).leadingZeroBitCount
    slotShift = UInt64(64 - bits)
    var slots = [UInt32](repeating: 0, count: 1 << bits)
    let old = unsafe prefix.span.bytes
    // The index keeps the first of several equal seeds, because it allows the longest match.
    for seed in (0..<seeds).reversed() {
      let hash = Self.hash(old, at: seed &* Self.spacing)
      slots[Int(truncatingIfNeeded: hash &>> slotShift)] =
        UInt32(truncatingIfNeeded: seed &+ 1) &<< 8 | Self.check(hash)
    }
    self.slots = slots
  }

  /// Finds ascending runs that do not overlap.
  package func runs(in plain: [UInt8]) -> [DenseRun] { search(plain).runs }

  /// - Returns: the runs, and the number of bytes that were compared to extend them.
  package func search(_ plain: [UInt8]) -> (runs: [DenseRun], comparedBytes: Int) {
    let new = unsafe plain.span.bytes
    let old = unsafe prefix.span.bytes
    var runs: [DenseRun] = []
    var last = DenseRun(start: 0, source: 0, count: 0)
    var compared = 0
    var offset = 0
    while offset <= plain.count &- Self.seedBytes {
      guard let shift = seed(at: offset, of: new, in: old, after: last.shift) else {
        // An odd step meets every indexed position in turn.
        offset &+= min(Self.longestStep, (offset &- last.end) &>> Self.stretchBits | 1)
        continue
      }
      let end = Self.end(from: offset, new, old, shift: shift, &compared)
      let start = Self.start(from: offset, downTo: last.end, new, old, shift: shift, &compared)
      let continuesLast = !runs.isEmpty && shift == last.shift && start - last.end <= Self.bridgedBytes
      if continuesLast {
        last.count = end - last.start
        runs[runs.count - 1] = last
      } else if end - start >= Self.leastRunBytes {
        last = DenseRun(start: start, source: start + shift, count: end - start)
        runs.append(last)
      } else {
        offset += 1
        continue
      }
      offset = end
    }
    return (runs, compared)
  }

  /// The distance from `offset` to equal bytes in the prefix. The last distance comes first, and needs only half a seed.
  @inline(__always)
  private func seed(at offset: Int, of new: RawSpan, in old: RawSpan, after shift: Int) -> Int? {
    let first = new.word(at: offset)
    let expected = offset &+ shift
    if expected <= old.byteCount &- Self.seedBytes, old.word(at: expected) == first,
      old.word(at: expected &+ 4) == new.word(at: offset &+ 4)
    {
      return shift
    }
    let hash = Self.hash(new, at: offset)
    let slot = slots[Int(truncatingIfNeeded: hash &>> slotShift)]
    guard slot & 0xff == Self.check(hash), slot != 0 else { return nil }
    let source = Int(slot &>> 8 &- 1) &* Self.spacing
    return Self.hash(old, at: source) == hash && old.word(at: source) == first ? source &- offset : nil
  }

  private static func end(from seed: Int, _ new: RawSpan, _ old: RawSpan, shift: Int, _ compared: inout Int)
    -> Int
  {
    let limit = min(new.byteCount, old.byteCount - shift)
    var end = seed
    var offset = seed
    var score = 0
    while offset <= limit &- 8, score > -largestLoss, offset &- end < longestPlateau {
      let changed = new.word(at: offset) ^ old.word(at: offset &+ shift)
      offset &+= 8
      score &+= 8 &- (penalty &+ 1) &* changed.nonzeroByteCount
      if score > 0 {
        end = offset
        score = 0
      }
    }
    compared += offset - seed
    while end < limit, new.byte(at: end) == old.byte(at: end + shift) { end += 1 }
    while new.byte(at: end - 1) != old.byte(at: end - 1 + shift) { end -= 1 }
    return end
  }

  private static func start(
    from seed: Int, downTo lowest: Int, _ new: RawSpan, _ old: RawSpan, shift: Int, _ compared: inout Int
  ) -> Int {
    let limit = max(lowest, -shift)
    var start = seed
    var offset = seed
    var score = 0
    while offset > limit, score > -largestLoss, start &- offset < longestPlateau {
      offset &-= 1
      score &+= new.byte(at: offset) == old.byte(at: offset &+ shift) ? 1 : -penalty
      if score > 0 {
        start = offset
        score = 0
      }
    }
    compared += seed - offset
    return start
  }

  @inline(__always)
  private static func hash(_ bytes: RawSpan, at offset: Int) -> UInt64 {
    let first = bytes.word(at: offset) &* 0x9e37_79b9_7f4a_7c15
    let second = bytes.word(at: offset &+ 8) &* 0xbf58_476d_1ce4_e5b9
    return first &+ second &+ bytes.word(at: offset &+ 16) &* 0x94d0_49bb_1331_11eb
  }

  private static func check(_ hash: UInt64) -> UInt32 { UInt32(truncatingIfNeeded: hash &>> 32) & 0xff }
}

extension RawSpan {
  fileprivate func byte(at offset: Int) -> UInt8 { unsafe unsafeLoad(fromByteOffset: offset, as: UInt8.self) }
}

extension UInt64 {
  /// A multiplication sums the bytes, because the baseline of x86-64 has no instruction that counts bits.
  var nonzeroByteCount: Int {
    let low: UInt64 = 0x7f7f_7f7f_7f7f_7f7f
    let ones = ((((self & low) &+ low) | self) & ~low) &>> 7
    return Int(truncatingIfNeeded: (ones &* 0x0101_0101_0101_0101) &>> 56)
  }
}
