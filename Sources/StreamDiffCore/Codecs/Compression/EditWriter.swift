/// Lists the bytes in which runs differ from the prefix.
struct EditWriter {
  /// For each changed byte, the unchanged bytes before it.
  private(set) var gaps: [UInt8] = []
  /// For each changed byte, the new value minus the old one, modulo 256.
  private(set) var differences: [UInt8] = []
  /// Counts adjacent changed bytes once.
  private(set) var stretches = 0
  private var position = 0

  mutating func add(_ run: DenseRun, of plain: [UInt8], prefix: [UInt8]) {
    let (new, old) = unsafe (plain.span.bytes, prefix.span.bytes)
    let shift = run.source - run.start
    var offset = run.start
    while offset + 8 <= run.end {
      var changed = new.word(at: offset) ^ old.word(at: offset + shift)
      while changed != 0 {
        let byte = changed.trailingZeroBitCount / 8
        add(plain[offset + byte] &- prefix[offset + byte + shift], at: offset + byte)
        changed &= ~(0xff << UInt64(8 * byte))
      }
      offset += 8
    }
    for offset in offset..<run.end where plain[offset] != prefix[offset + shift] {
      add(plain[offset] &- prefix[offset + shift], at: offset)
    }
  }

  private mutating func add(_ difference: UInt8, at offset: Int) {
    var gap = offset - position
    if gap > 0 { stretches += 1 }
    while gap >= DenseCodec.longGap {
      gaps.append(UInt8(DenseCodec.longGap))
      gap -= DenseCodec.longGap
    }
    gaps.append(UInt8(gap))
    differences.append(difference)
    position = offset + 1
  }
}
