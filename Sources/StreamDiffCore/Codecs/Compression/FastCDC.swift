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

  private static let rareLimit: UInt64 = 1 << 49
  private static let commonLimit: UInt64 = 1 << 53

  static let gear: [UInt64] = {
    var hash = SHA256()
    return (0..<256).map { index in
      hash.update(Array("StreamDiff gear ".utf8) + [UInt8(index)])
      return hash.finish().leadingWord
    }
  }()

  /// `gear` four times, shifted left by 0 to 3 bits.
  private static let tables = (0..<4).flatMap { shift in gear.map { $0 << shift } }

  /// The length of the first piece: all of `bytes` if there are at most `minimum`.
  /// - Parameter bytes: at least `maximum` bytes or all that is left; otherwise the cut depends on where reading
  ///   stopped.
  public static func cut(_ bytes: RawSpan) -> Int {
    guard bytes.byteCount > minimum else { return bytes.byteCount }
    let end = min(bytes.byteCount, maximum)
    let middle = min(end, average)
    return unsafe bytes.withUnsafeBytes { bytes in
      unsafe tables.withUnsafeBufferPointer { tables in
        let search = unsafe CutSearch(bytes: bytes, tables: tables)
        // A cut is unlikely in the first range. In the second it comes soon, and long lanes would search far beyond it.
        return search.firstCut(in: minimum..<middle, below: rareLimit, laneBytes: average)
          ?? search.firstCut(in: middle..<end, below: commonLimit, laneBytes: 512) ?? end
      }
    }
  }
}

/// Finds where the gear hash falls below a limit. Every range begins at least 64 bytes after the start of `bytes`.
@safe private struct CutSearch {
  let bytes: UnsafeRawBufferPointer
  let tables: UnsafeBufferPointer<UInt64>

  /// How many of the last bytes the hash covers.
  private static let window = 64
  private static let step = 8

  /// Searches two adjacent stretches (lanes) at once, because each step of one hash has to wait for the step before.
  /// - Returns: the offset after the first byte of `range` at which the hash is below `limit`.
  func firstCut(in range: Range<Int>, below limit: UInt64, laneBytes: Int) -> Int? {
    var offset = range.lowerBound
    var near = hash(before: offset)
    while range.upperBound - offset >= 2 * Self.window {
      let distance = min(laneBytes, (range.upperBound - offset) / (2 * Self.step) * Self.step)
      let end = offset + distance
      var far = hash(before: end)
      while true {
        offset = skip(from: offset, to: end, distance: distance, limit, &near, &far)
        guard offset < end else { break }
        let next = offset + Self.step
        if let cut = roll(&near, over: offset..<next, untilBelow: limit) { return cut }
        if let cut = roll(&far, over: offset + distance..<next + distance, untilBelow: limit) {
          return firstCut(in: next..<end, below: limit, laneBytes: laneBytes) ?? cut
        }
        offset = next
      }
      (offset, near) = (end + distance, far)
    }
    return roll(&near, over: offset..<range.upperBound, untilBelow: limit)
  }

  /// Advances both lanes in whole steps, up to the first step in which one of them may have a cut.
  /// - Returns: the offset of the near lane.
  @inline(never)  // Alone, the loop keeps all its variables in registers.
  private func skip(
    from start: Int, to end: Int, distance: Int, _ limit: UInt64, _ near: inout UInt64, _ far: inout UInt64
  ) -> Int {
    guard let base = unsafe bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return start }
    let (nearBytes, farBytes) = unsafe (base, base + distance)
    var (offset, hashes) = (start, (near: near, far: far))
    while offset < end {
      var next = hashes
      guard unsafe passes(nearBytes + offset, &next.near, limit),
        unsafe passes(farBytes + offset, &next.far, limit),
        unsafe passes(nearBytes + offset + 4, &next.near, limit),
        unsafe passes(farBytes + offset + 4, &next.far, limit)
      else { break }
      hashes = next
      offset &+= Self.step
    }
    (near, far) = hashes
    return offset
  }

  /// Adds four bytes to `hash` with a single shift. The first three sums are the hash times 8, 4 and 2. They lack its top bits,
  /// so they reveal every cut, and some false ones.
  /// - Returns: false if there may be a cut. Then `hash` is invalid.
  @inline(__always)
  private func passes(_ four: UnsafePointer<UInt8>, _ hash: inout UInt64, _ limit: UInt64) -> Bool {
    hash = unsafe hash << 4 &+ tables[768 &+ Int(four[0])]
    if _slowPath(hash < limit << 3) { return false }
    hash &+= unsafe tables[512 &+ Int(four[1])]
    if _slowPath(hash < limit << 2) { return false }
    hash &+= unsafe tables[256 &+ Int(four[2])]
    if _slowPath(hash < limit << 1) { return false }
    hash &+= unsafe tables[Int(four[3])]
    return _fastPath(hash >= limit)
  }

  private func hash(before offset: Int) -> UInt64 {
    var hash: UInt64 = 0
    _ = roll(&hash, over: offset - Self.window..<offset, untilBelow: 0)
    return hash
  }

  /// - Returns: the offset after the byte that brings `hash` below `limit`.
  @inline(__always)
  private func roll(_ hash: inout UInt64, over range: Range<Int>, untilBelow limit: UInt64) -> Int? {
    for offset in range {
      hash = unsafe hash << 1 &+ tables[Int(bytes[offset])]
      if hash < limit { return offset + 1 }
    }
    return nil
  }
}
