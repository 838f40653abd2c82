extension SHA256 {
  /// How many bytes a caller should gather for one call of `digests`, so that all lanes are busy most of the time.
  package static let batchBytes = 1 << 20

  /// The digest of each buffer, in order.
  package static func digests(of buffers: [UnsafeRawBufferPointer]) -> [Digest] {
    if let lanes = unsafe SHA256Method.lanes(for: buffers), let digests = unsafe lanes.digests(of: buffers) {
      return digests
    }
    return unsafe buffers.map { unsafe digest($0.bytes) }
  }

  /// The digest of each range of `bytes`, in order.
  package static func digests(of bytes: RawSpan, in ranges: [Range<Int>]) -> [Digest] {
    unsafe bytes.withUnsafeBytes { bytes in
      unsafe digests(
        of: ranges.map { range in
          precondition(range.lowerBound >= 0 && range.upperBound <= bytes.count, "a range exceeds the bytes")
          return unsafe UnsafeRawBufferPointer(rebasing: bytes[range])
        })
    }
  }

  /// The digest of each array, in order.
  package static func digests(of arrays: [[UInt8]]) -> [Digest] { digests(of: arrays.map { $0[...] }) }

  /// The digest of each slice, in order.
  package static func digests(of slices: [ArraySlice<UInt8>]) -> [Digest] {
    // An array's elements stay in place while it lives unchanged.
    withExtendedLifetime(slices) {
      unsafe digests(of: slices.map { unsafe $0.withUnsafeBytes { unsafe $0 } })
    }
  }
}
