import Glibc
import StreamDiffCore

/// Searches a small file for anybody's private key or token, wherever it stands and however it is quoted.
///
/// Parsers and manuals contain the labels of keys too, so a label counts only if Base64 follows it.
package enum SecretContent {
  /// A larger file is not searched. An RSA key of 8,192 bits with a chain of certificates has about half of this.
  package static let maximumBytes: Int = 32 << 10
  /// Raise it when the search finds more, so that no scan cache hides a file that an earlier search has passed.
  static let revision: UInt8 = 1

  /// The search looks for the byte at this index of a word, which is rare in text.
  private static let rareIndex: Int = 4
  private static let keyLabel: [UInt8] = Array(" PRIVATE KEY".utf8)
  private static let tokenLabel: [UInt8] = Array(AccessToken.prefix.utf8)
  /// The start of the OIDs of the bags of PKCS #12 (RFC 7292 §4.2). Bags 1 and 2 hold keys, so a trust store has neither.
  private static let bagType: [UInt8] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x0a, 0x01]

  /// Recognizes the formats of PEM, OpenSSH, OpenPGP, PuTTY and PKCS #12. It misses a key bag inside encrypted content, which
  /// OpenSSL and Java do not write.
  package static func holdsKey(_ content: UnsafeRawBufferPointer) -> Bool {
    if content.starts(with: "PuTTY-User-Key-File-".utf8) { return true }
    let isDER = content.first == 0x30
    if isDER, has(bagType, in: content, where: { content[$0...].first == 1 || content[$0...].first == 2 }) {
      return true
    }
    return has(keyLabel, in: content) { end in
      let rest = content[end...].drop(while: " BLOCK".utf8.contains)
      guard content[..<end].suffix(40).contains("BEGIN ".utf8), rest.starts(with: "----".utf8) else {
        return false
      }
      let body = rest.drop { $0 == UInt8(ascii: "-") }
      return isEncoded(body[..<(body.firstRange(of: "----".utf8)?.lowerBound ?? body.endIndex)])
    }
  }

  package static func holdsToken(_ content: UnsafeRawBufferPointer) -> Bool {
    has(tokenLabel, in: content) { isEncoded(content[$0...].prefix(256)) }
  }

  /// Whether a text is mostly lines of Base64, and neither a placeholder such as `XXXX` nor shortened by an ellipsis.
  /// The shortest key, of Ed25519, has 64 digits.
  private static func isEncoded(_ text: Slice<UnsafeRawBufferPointer>) -> Bool {
    let words = text.filter { $0 != UInt8(ascii: "\\") }.split { !AccessToken.isDigit($0) }
    let digits = words.filter { $0.count >= 32 }.joined()
    return digits.count >= max(48, words.joined().count / 2) && Set(digits).count >= 20
      && !text.contains("...".utf8) && !text.contains("…".utf8)
  }

  /// - Parameter accepts: takes the index behind each occurrence of the word.
  private static func has(_ word: [UInt8], in content: UnsafeRawBufferPointer, where accepts: (Int) -> Bool)
    -> Bool
  {
    guard let base = content.baseAddress else { return false }
    let last = content.count - word.count
    var start = 0
    while start <= last, let hit = memchr(base + start + rareIndex, Int32(word[rareIndex]), last - start + 1)
    {
      start = base.distance(to: hit) - rareIndex
      if memcmp(base + start, word, word.count) == 0, accepts(start + word.count) { return true }
      start += 1
    }
    return false
  }
}
