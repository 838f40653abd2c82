/// Derives from a public key the bytes that its private key contains, and that no certificate does.
///
/// The encoding of a private key repeats the public key, behind other tags than in a certificate. So a client recognizes the
/// key of its CA, although it has never seen that key.
package enum KeyMark {
  /// As long as the mark of a P-256 key.
  private static let maximumBytes = 70

  /// - Parameter key: the `subjectPublicKey` of a certificate.
  /// - Returns: `nil` unless it is an uncompressed point of P-256, P-384 or P-521, or an RSA key of at least 2,048 bits.
  package static func bytes(forPublicKey key: [UInt8]) -> [UInt8]? {
    let mark: [UInt8]
    switch (key.first, key.count) {
    // The field `publicKey` of an ECPrivateKey (RFC 5915 §3).
    case (4, 65), (4, 97): mark = [0xa1, UInt8(key.count + 3), 3, UInt8(key.count + 1), 0] + key
    case (4, 133): mark = [0xa1, 0x81, 137, 3, 0x81, 134, 0] + key
    // The fields `version` and `modulus` of an RSAPrivateKey (RFC 8017 §A.1.2).
    case (0x30, 260...): mark = [2, 1, 0] + key.dropFirst(4)
    default: return nil
    }
    return Array(mark.prefix(maximumBytes))
  }
}
