/// Cuts content into pieces at positions that depend on the content nearby, so that an insertion moves
/// only the cuts next to it (Xia et al., FastCDC, ATC 2016: gear hash, normalized chunking).
///
/// The gear hash at n is the sum over the 64 bytes before n of `gear[byte] << age`, modulo 2⁶⁴, the
/// newest byte having age 0; `gear[i]` is the first 8 bytes of SHA-256("StreamDiff gear " ‖ byte i) as
/// a big-endian integer. A piece ends at the first n above 2 KiB where the hash is below 2⁴⁹ (n up
/// to 8 KiB) or 2⁵³ (n above), and at 32 KiB at the latest. These numbers must never change: with
/// another rule, every piece of every directory would differ. With pieces of 64 KiB on average,
/// an update of 127 MB of JSON sent 64 MB of new pieces; with these it sends 37 MB.
public enum FastCDC {
  public static let minimum = 2 << 10
  public static let average = 8 << 10
  public static let maximum = 32 << 10

  /// How many of the last bytes the hash covers.
  private static let window = 64
  private static let rareLimit: UInt64 = 1 << 49
  private static let commonLimit: UInt64 = 1 << 53

  static let gear: [UInt64] = {
    var hash = SHA256()
    return (0..<256).map { index in
      hash.update(Array("StreamDiff gear ".utf8) + [UInt8(index)])
      return hash.finish().leadingWord
    }
  }()

  /// The length of the first piece: all of `bytes` if there are at most `minimum`.
  /// - Parameter bytes: at least `maximum` bytes or all that is left; otherwise the cut depends on where reading
  ///   stopped.
  public static func cut(_ bytes: RawSpan) -> Int {
    guard bytes.byteCount > minimum else { return bytes.byteCount }
    let end = min(bytes.byteCount, maximum)
    return unsafe bytes.withUnsafeBytes { bytes in
      unsafe gear.withUnsafeBufferPointer { gear in
        var hash: UInt64 = 0
        for offset in (minimum - window)..<minimum { hash = unsafe hash << 1 &+ gear[Int(bytes[offset])] }
        let middle = min(end, average)
        if let cut = unsafe scan(bytes, minimum..<middle, rareLimit, gear, &hash) { return cut }
        return unsafe scan(bytes, middle..<end, commonLimit, gear, &hash) ?? end
      }
    }
  }

  /// - Returns: the offset after the first byte of `range` at which the hash is below `limit`.
  @inline(__always)
  private static func scan(
    _ bytes: UnsafeRawBufferPointer, _ range: Range<Int>, _ limit: UInt64,
    _ gear: UnsafeBufferPointer<UInt64>, _ state: inout UInt64
  ) -> Int? {
    var hash = state
    var offset = range.lowerBound
    // Unrolled, because the loop itself costs as much as the hash.
    while offset &+ 4 <= range.upperBound {
      let first = unsafe hash &* 2 &+ gear[Int(bytes[offset])]
      let second = unsafe first &* 2 &+ gear[Int(bytes[offset &+ 1])]
      let third = unsafe second &* 2 &+ gear[Int(bytes[offset &+ 2])]
      let fourth = unsafe third &* 2 &+ gear[Int(bytes[offset &+ 3])]
      if first < limit { return offset + 1 }
      if second < limit { return offset + 2 }
      if third < limit { return offset + 3 }
      if fourth < limit { return offset + 4 }
      hash = fourth
      offset &+= 4
    }
    while offset < range.upperBound {
      hash = unsafe hash << 1 &+ gear[Int(bytes[offset])]
      offset += 1
      if hash < limit { return offset }
    }
    state = hash
    return nil
  }
}
