import StreamDiffCore

/// Percent-encoding (RFC 3986 §2.1), in the strict form that AWS signatures require.
enum PercentEncoding {
  /// Encodes everything except the unreserved characters and those in `kept`.
  static func encode(_ text: String, keeping kept: String = "") -> String {
    encode(bytes: text.utf8, keeping: kept)
  }

  static func encode(bytes: some Sequence<UInt8>, keeping kept: String) -> String {
    let digits = Array("0123456789ABCDEF".utf8)
    var encoded: [UInt8] = []
    for byte in bytes {
      if byte.isAlphanumeric || "-._~".utf8.contains(byte) || kept.utf8.contains(byte) {
        encoded.append(byte)
      } else {
        encoded += [UInt8(ascii: "%"), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
      }
    }
    return String(decoding: encoded, as: UTF8.self)
  }
}
