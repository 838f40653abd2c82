/// The digest of one entry of a keyspace, from which Merkle trees are built:
/// `SHA-256(0x02 | key length u32 LE | key | value length u32 LE | SHA-256(value))`.
///
/// It contains the value's digest instead of the value, so that a caller who knows that digest (a file's piece is named
/// by it) does not hash the value again.
public enum EntryDigest {
  public static func of(key: RawSpan, value: RawSpan, using hash: inout SHA256) -> Digest {
    hash.update(value)
    return of(key: key, valueDigest: hash.finish(), valueBytes: value.byteCount, using: &hash)
  }

  public static func of(key: [UInt8], value: [UInt8], using hash: inout SHA256) -> Digest {
    unsafe of(key: key.span.bytes, value: value.span.bytes, using: &hash)
  }

  /// - Parameters:
  ///   - valueDigest: SHA-256 of the value alone.
  ///   - valueBytes: the value's length.
  public static func of(
    key: RawSpan, valueDigest: Digest, valueBytes: Int, using hash: inout SHA256
  ) -> Digest {
    // One update with contiguous input costs less than four short ones.
    unsafe withUnsafeTemporaryAllocation(byteCount: frameBytes + key.byteCount, alignment: 1) { buffer in
      unsafe writeFrame(key: key, valueBytes: valueBytes, into: buffer)
      unsafe buffer.storeBytes(
        of: valueDigest, toByteOffset: buffer.count - Digest.byteCount, as: Digest.self)
      unsafe hash.update(UnsafeRawBufferPointer(buffer).bytes)
      return hash.finish()
    }
  }

  /// How many bytes are hashed besides the key.
  static let frameBytes = 1 + 4 + 4 + Digest.byteCount

  /// Writes what is hashed, up to the value's digest.
  static func writeFrame(key: RawSpan, valueBytes: Int, into buffer: UnsafeMutableRawBufferPointer) {
    unsafe buffer[0] = 2
    unsafe buffer.storeBytes(of: UInt32(key.byteCount).littleEndian, toByteOffset: 1, as: UInt32.self)
    unsafe key.withUnsafeBytes {
      unsafe UnsafeMutableRawBufferPointer(rebasing: buffer[5...]).copyMemory(from: $0)
    }
    unsafe buffer.storeBytes(
      of: UInt32(valueBytes).littleEndian, toByteOffset: 5 + key.byteCount, as: UInt32.self)
  }
}
