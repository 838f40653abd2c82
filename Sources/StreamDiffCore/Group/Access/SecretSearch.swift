/// Finds known secrets in the bytes of files: as they are, or in Base64 that may be wrapped, quoted or escaped.
///
/// A secret is long, so the search looks up only one word in every `stride` bytes, and compares the surroundings of the few
/// that a secret has. It cannot miss a secret whose lines have at least 32 characters.
///
/// It cannot see into compressed, encrypted or UTF-16 data, and misses Ed25519 keys and ECDSA keys without their public
/// part. The scan releases a piece only when the next `reach` bytes are searched, so an upload stops before the secret.
/// Earlier files may remain in a draft.
package final class SecretSearch: Sendable {
  package struct Secret: Sendable {
    let kind: ExposedCredential.Kind
    /// Bytes that only the secret has, such as a `KeyMark`.
    let mark: [UInt8]
    /// A longer part of a secret that is Base64 itself. It has enough words to be found in much shorter lines.
    fileprivate var text: [UInt8]?

    package init(_ kind: ExposedCredential.Kind, mark: [UInt8]) {
      self.kind = kind
      self.mark = mark
    }

    /// The digits around the key of a token.
    package init(_ token: AccessToken) {
      let text = Array(token.text.utf8)
      let key = SecretSearch.base64Forms(of: token.key).compactMap { text.firstRange(of: $0) }.first
      let digits = text[..<(key?.upperBound ?? text.count)].suffix(SecretSearch.tokenDigits)
      self.init(.token, mark: Array(text[key ?? text.indices].prefix(SecretSearch.tokenMarkDigits)))
      self.text = Array(digits)
    }
  }

  /// One spelling of a secret.
  private struct Pattern: Sendable {
    let kind: ExposedCredential.Kind
    let bytes: [UInt8]
    /// Whether spaces and punctuation may interrupt it.
    let isText: Bool
  }

  /// The most bytes that a secret spans in a file. Parts of a file must overlap by so much.
  package static let reach = 8 << 10

  /// A prime, so that the samples do not keep meeting the ends of lines.
  private static let stride = 29
  private static let wordBytes = 4
  private static let filterBits: UInt32 = 18
  /// The longest interruption: a line end with quotes and indentation.
  private static let maximumGap = 256
  private static let tokenDigits = 320
  private static let tokenMarkDigits = 70
  /// How JSON encoders and URLs write the two digits that are not alphanumeric.
  private static let escapes: [(plus: String, slash: String)] = [
    ("+", "/"), ("+", "\\/"), ("\\u002B", "/"), ("+", "\\u002F"), ("\\u002b", "\\/"), ("%2B", "%2F"),
    ("%2B", "/"),
  ]

  /// Differs between searches that find different things. It reveals no secret.
  package let id: Digest
  private let patterns: [Pattern]
  /// Where each word occurs in the patterns.
  private let places: [UInt32: [(pattern: Int, offset: Int)]]
  /// A bit for the hash of each key of `places`.
  private let filter: [UInt64]

  /// - Parameter secrets: in the order in which they are reported.
  package init(for secrets: [Secret]) {
    let patterns: [Pattern] = secrets.flatMap(Self.patterns)
    var places: [UInt32: [(pattern: Int, offset: Int)]] = [:]
    var filter = [UInt64](repeating: 0, count: (1 << Self.filterBits) / 64)
    for (number, pattern) in patterns.enumerated() {
      var word: UInt32 = 0
      for (index, byte) in pattern.bytes.enumerated() {
        word = word >> 8 | UInt32(byte) << 24
        guard index + 1 >= Self.wordBytes else { continue }
        places[word, default: []].append((number, index + 1 - Self.wordBytes))
        filter[Self.hash(word) >> 6] |= 1 &<< UInt64(Self.hash(word))
      }
    }
    id = SHA256.digest(patterns.flatMap(\.bytes))
    self.patterns = patterns
    self.places = places
    self.filter = filter
  }

  /// The first of the secrets that `bytes` hold.
  package func find(in bytes: RawSpan) -> ExposedCredential.Kind? {
    guard !patterns.isEmpty else { return nil }
    var best = patterns.count
    var start = 0
    while let (position, word) = nextCandidate(in: bytes, from: start) {
      start = position + Self.stride
      for (number, offset) in places[word] ?? [] where number < best {
        let pattern = patterns[number]
        guard Self.matches(pattern, from: offset, bytes, from: position, step: 1),
          Self.matches(pattern, from: offset - 1, bytes, from: position - 1, step: -1)
        else { continue }
        best = number
      }
    }
    return best < patterns.count ? patterns[best].kind : nil
  }

  @inline(never)
  private func nextCandidate(in bytes: RawSpan, from start: Int) -> (position: Int, word: UInt32)? {
    let filter = filter
    let last = bytes.byteCount - Self.wordBytes
    var position = start
    while position <= last {
      let word = UInt32(
        littleEndian: unsafe bytes.unsafeLoadUnaligned(fromUncheckedByteOffset: position, as: UInt32.self))
      let hash = Self.hash(word)
      if filter[hash >> 6] &>> UInt64(hash) & 1 != 0 { return (position, word) }
      position &+= Self.stride
    }
    return nil
  }

  private static func hash(_ word: UInt32) -> Int { Int((word &* 0x9e37_79b1) >> (32 - filterBits)) }

  /// Compares up to the end of the pattern, or with a negative `step` down to its start.
  private static func matches(
    _ pattern: Pattern, from offset: Int, _ bytes: RawSpan, from start: Int, step: Int
  ) -> Bool {
    var offset = offset
    var position = start
    var gap = 0
    while pattern.bytes.indices.contains(offset) {
      guard let byte = byte(at: position, of: bytes), gap <= maximumGap else { return false }
      let followsBackslash = Self.byte(at: position - 1, of: bytes) == UInt8(ascii: "\\")
      if pattern.isText, followsBackslash, "nrt".utf8.contains(byte) {
        gap += 1
      } else if byte == pattern.bytes[offset] {
        offset += step
        gap = 0
      } else if pattern.isText, !byte.isAlphanumeric {
        gap += 1
      } else {
        return false
      }
      position += step
    }
    return true
  }

  private static func byte(at position: Int, of bytes: RawSpan) -> UInt8? {
    guard bytes.byteOffsets.contains(position) else { return nil }
    return unsafe bytes.unsafeLoad(fromByteOffset: position, as: UInt8.self)
  }

  // MARK: Spellings

  private static func patterns(of secret: Secret) -> [Pattern] {
    var texts = base64Forms(of: secret.mark)
    if let text = secret.text { texts.append(text) }
    let spelled = texts.flatMap(spellings).map { Pattern(kind: secret.kind, bytes: $0, isText: true) }
    return spelled + [Pattern(kind: secret.kind, bytes: secret.mark, isText: false)]
  }

  /// The digits that depend only on `bytes`, for each of the three places at which these can begin in a group of Base64.
  private static func base64Forms(of bytes: [UInt8]) -> [[UInt8]] {
    (0..<3).map { shift in
      let digits = Base64.encode([UInt8](repeating: 0, count: shift) + bytes).utf8
      let first: Int = (shift * 8 + 5) / 6
      let end: Int = (shift + bytes.count) * 8 / 6
      return Array(digits.prefix(end).dropFirst(first))
    }
  }

  private static func spellings(of digits: [UInt8]) -> [[UInt8]] {
    var spellings: [[UInt8]] = []
    for escape in escapes {
      var text: [UInt8] = []
      for digit in digits {
        switch Unicode.Scalar(digit) {
        case "+": text += escape.plus.utf8
        case "/": text += escape.slash.utf8
        default: text.append(digit)
        }
      }
      if !spellings.contains(text) { spellings.append(text) }
    }
    return spellings
  }
}
