import CISAL

/// A 64-bit checksum of a file, to which its pieces are added in any order. It detects accidental changes, not forgery.
///
/// It is not built on CRC32C, because disk images and databases hold records that end in their own CRC32C, and an edit of
/// such a record leaves the CRC32C of the surrounding bytes unchanged. No common format uses this CRC-64.
package struct FileFingerprint: Hashable, Sendable {
  private static let hasFastRoutine: Bool = streamdiff_has_fast_crc64()

  package private(set) var rawValue: UInt64

  /// The default is the fingerprint of no pieces.
  package init(rawValue: UInt64 = 0) { self.rawValue = rawValue }

  /// Adds the fingerprint of other pieces of the same file.
  package mutating func add(_ other: FileFingerprint) { rawValue &+= other.rawValue }

  /// Call this once for each piece of the file.
  package mutating func add(_ piece: RawSpan, at offset: UInt64) {
    let checksum = unsafe piece.withUnsafeBytes { bytes in
      let start = unsafe bytes.baseAddress?.assumingMemoryBound(to: UInt8.self)
      guard Self.hasFastRoutine else { return unsafe crc64_jones_norm_base(0, start, UInt64(bytes.count)) }
      return unsafe crc64_jones_norm(0, start, UInt64(bytes.count))
    }
    // An odd factor loses no bits, and makes the sum depend on where each piece lies.
    rawValue &+= checksum &* (offset &* 2 &+ 1)
  }
}
