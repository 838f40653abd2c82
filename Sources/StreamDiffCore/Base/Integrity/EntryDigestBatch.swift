/// Computes the ``EntryDigest`` of many entries at once: first the digests of all values, then those of all entries.
@safe package struct EntryDigestBatch {
  /// What is hashed for each entry, one after another. The last 32 bytes of a frame are its value's digest.
  private var frames = [UInt8]()
  private var frameRanges = [Range<Int>]()
  /// The values that remain to be hashed, each with the offset in `frames` where its digest belongs.
  private var borrowed: [(value: UnsafeRawBufferPointer, slot: Int)] = unsafe []

  package init() {}

  /// - Parameter value: must stay valid and unchanged until `finish` returns.
  package mutating func add(key: RawSpan, value: UnsafeRawBufferPointer) {
    let slot = appendFrame(key: key, valueBytes: value.count)
    unsafe borrowed.append((value, slot))
  }

  /// - Parameter valueDigest: SHA-256 of the value alone.
  package mutating func add(key: RawSpan, valueDigest: Digest, valueBytes: Int) {
    store(valueDigest, at: appendFrame(key: key, valueBytes: valueBytes))
  }

  /// Returns the digests in the order of `add`, and empties the batch.
  package mutating func finish() -> [Digest] {
    for (digest, entry) in unsafe zip(
      SHA256.digests(of: borrowed.map { unsafe $0.value }), borrowed.map { unsafe $0.slot })
    {
      store(digest, at: entry)
    }
    let digests = unsafe SHA256.digests(of: frames.span.bytes, in: frameRanges)
    frames.removeAll(keepingCapacity: true)
    frameRanges.removeAll(keepingCapacity: true)
    unsafe borrowed.removeAll(keepingCapacity: true)
    return digests
  }

  /// - Returns: the offset in `frames` where the value's digest belongs.
  private mutating func appendFrame(key: RawSpan, valueBytes: Int) -> Int {
    let start = frames.count
    frames.append(contentsOf: repeatElement(0, count: EntryDigest.frameBytes + key.byteCount))
    frameRanges.append(start..<frames.count)
    unsafe frames.withUnsafeMutableBytes {
      unsafe EntryDigest.writeFrame(
        key: key, valueBytes: valueBytes, into: UnsafeMutableRawBufferPointer(rebasing: $0[start...]))
    }
    return frames.count - Digest.byteCount
  }

  private mutating func store(_ digest: Digest, at slot: Int) {
    unsafe frames.withUnsafeMutableBytes {
      unsafe $0.storeBytes(of: digest, toByteOffset: slot, as: Digest.self)
    }
  }
}
