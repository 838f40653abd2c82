extension Span<UInt8> {
  /// At least 57 bits from a bit offset on, with the first one lowest, as deflate orders them. Zeros follow the last byte.
  @inline(__always)
  func bits(at offset: Int) -> Int {
    let start = offset >> 3
    guard start >= 0, start &+ 8 <= count else { return lastBytes(from: start) &>> (offset & 7) }
    return Int(littleEndian: unsafe bytes.unsafeLoadUnaligned(fromUncheckedByteOffset: start, as: Int.self))
      &>> (offset & 7)
  }

  private func lastBytes(from start: Int) -> Int {
    var word = 0
    for index in stride(from: count - 1, through: start, by: -1) { word = word << 8 | Int(self[index]) }
    return word
  }
}

extension Int {
  /// The lowest `count` bits.
  @inline(__always)
  func lowest(_ count: Int) -> Int { self & (1 &<< count &- 1) }
}

/// Appends bits to bytes in deflate's order.
struct BitWriter {
  var bytes: [UInt8] = []
  private var pending: Int = 0
  private var pendingCount: Int = 0

  /// - Parameter value: has no bits beyond `count`, which is at most 28.
  @inline(__always)
  mutating func append(_ value: Int, count: Int) {
    pending |= value &<< pendingCount
    pendingCount &+= count
    guard pendingCount >= 32 else { return }
    for _ in 0..<4 { moveByte() }
  }

  mutating func append(bits: Range<Int>, of source: Span<UInt8>) {
    for start in stride(from: bits.lowerBound, to: bits.upperBound, by: 24) {
      let count = min(24, bits.upperBound - start)
      append(source.bits(at: start).lowest(count), count: count)
    }
  }

  /// Completes the last byte with the lowest bits of `padding`. Only then does `bytes` have all bits.
  mutating func align(padding: Int = 0) {
    let count = -pendingCount & 7
    append(padding.lowest(count), count: count)
    while pendingCount > 0 { moveByte() }
  }

  @inline(__always)
  private mutating func moveByte() {
    bytes.append(UInt8(truncatingIfNeeded: pending))
    pending &>>= 8
    pendingCount &-= 8
  }
}
