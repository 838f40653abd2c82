import CCrypto

/// SHA-256 (FIPS 180-4) by libcrypto. One value hashes many inputs, one after another.
///
/// It uses the low-level calls, which cannot fail. In OpenSSL 3.0 the EVP interface allocates for every digest, which costs
/// more than hashing a small entry.
public struct SHA256: ~Copyable, Sendable {
  private var context = SHA256_CTX()

  public init() { unsafe SHA256_Init(&context) }

  public mutating func update(_ bytes: RawSpan) {
    _ = unsafe bytes.withUnsafeBytes { unsafe SHA256_Update(&context, $0.baseAddress, $0.count) }
  }

  public mutating func update(_ bytes: [UInt8]) { unsafe update(bytes.span.bytes) }

  /// Returns the digest of everything since the last `finish`, and starts over.
  public mutating func finish() -> Digest {
    unsafe withUnsafeTemporaryAllocation(byteCount: Digest.byteCount, alignment: 8) { buffer in
      unsafe SHA256_Final(buffer.baseAddress?.assumingMemoryBound(to: UInt8.self), &context)
      unsafe SHA256_Init(&context)
      return unsafe Digest(copying: buffer.bytes)
    }
  }

  /// The digest of `bytes` alone.
  public static func digest(_ bytes: RawSpan) -> Digest {
    var hash = SHA256()
    hash.update(bytes)
    return hash.finish()
  }

  public static func digest(_ bytes: [UInt8]) -> Digest { unsafe digest(bytes.span.bytes) }
}
