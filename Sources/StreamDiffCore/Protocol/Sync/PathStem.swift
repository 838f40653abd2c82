/// Reduces a path to what stays the same from one release or checkpoint to the next. Each level also ignores what the
/// levels before it ignore.
package enum PathStem: Int, CaseIterable, Comparable, Sendable {
  /// Ignores runs of digits: `checkpoint-500`, `app-1.0.jar`.
  case numbers
  /// Ignores hexadecimal hashes and UUIDs: `app.3f9a1c.js`.
  case hexHashes
  /// Ignores hashes in larger alphabets: `index-BxK3_f9a.js`.
  case allHashes

  /// Stands for what is ignored. No path contains it.
  static let wildcard: UInt8 = 0
  /// Characters of the hash that Vite, Rollup and esbuild append to a name.
  private static let bundlerHashLength = 8
  /// From this length on, a word that looks random is a hash wherever it stands.
  private static let longHashLength = 16

  package static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }

  /// Two paths have the same stem if they differ only in what this level ignores.
  package func of(_ path: [UInt8]) -> [UInt8] {
    var stem: [UInt8] = []
    var rest = path[...]
    while !rest.isEmpty {
      let segment = rest.prefix { $0.isAlphanumeric || $0.isJoiner }
      let hash = self == .allHashes ? Self.trailingHash(of: segment) : nil
      append(segment.dropLast(hash?.count ?? 0), to: &stem)
      if hash != nil { Self.appendWildcard(to: &stem) }
      rest = rest.dropFirst(segment.count)
      if let separator = rest.popFirst() { stem.append(separator) }
    }
    return stem
  }

  /// - Parameter segment: words of letters and digits, joined by `-` or `_`.
  private func append(_ segment: ArraySlice<UInt8>, to stem: inout [UInt8]) {
    var rest = segment
    var followsHash = false
    while !rest.isEmpty {
      let word = rest.prefix(while: \.isAlphanumeric)
      followsHash = isHash(word, followsHash: followsHash)
      if followsHash {
        Self.appendWildcard(to: &stem)
      } else {
        for byte in word {
          if byte.isDigit { Self.appendWildcard(to: &stem) } else { stem.append(byte) }
        }
      }
      rest = rest.dropFirst(word.count)
      if let joiner = rest.popFirst() { stem.append(joiner) }
    }
  }

  /// - Parameter followsHash: admits the short groups of a UUID. Elsewhere they may be words, such as `bf16`.
  private func isHash(_ word: ArraySlice<UInt8>, followsHash: Bool) -> Bool {
    if self == .allHashes, word.count >= Self.longHashLength, Self.looksRandom(word) { return true }
    let shortest = followsHash ? 4 : word.contains(where: \.isDigit) ? 5 : 6
    return self >= .hexHashes && word.count >= shortest && word.allSatisfy { $0.hexDigitValue != nil }
  }

  /// Finds a hash in base64url, which may itself contain `-` and `_`.
  private static func trailingHash(of segment: ArraySlice<UInt8>) -> ArraySlice<UInt8>? {
    let hash = segment.suffix(bundlerHashLength)
    guard let before = segment.dropLast(hash.count).last else {
      return hash.count == bundlerHashLength && looksRandom(hash) ? hash : nil
    }
    // After a name and a hyphen, a hash is likely enough to accept one that reads like two words.
    let hasInnerCapital = before == UInt8(ascii: "-") && hash.dropFirst().contains(where: \.isUppercase)
    return hasInnerCapital || before.isJoiner && looksRandom(hash) ? hash : nil
  }

  /// Tells a hash from words, which may be in camel case and have a number.
  private static func looksRandom(_ text: ArraySlice<UInt8>) -> Bool {
    let neighbours = zip(text, text.dropFirst())
    let changes = neighbours.count { $0.isAlphanumeric && $1.isAlphanumeric && $0.isDigit != $1.isDigit }
    let strayCapitals = neighbours.count { $0.isUppercase && !$1.isLowercase }
    return changes >= 3
      || changes + strayCapitals >= 2 && strayCapitals > 0 && text.contains(where: \.isLowercase)
  }

  /// Joins it to a preceding one, so that `1.9` and `1.10.2` have the same stem.
  private static func appendWildcard(to stem: inout [UInt8]) {
    if let last = stem.last, last.isJoiner || last == UInt8(ascii: "."),
      stem.dropLast().last == wildcard
    {
      stem.removeLast()
    }
    if stem.last != wildcard { stem.append(wildcard) }
  }
}

extension UInt8 {
  fileprivate var isJoiner: Bool { self == UInt8(ascii: "-") || self == UInt8(ascii: "_") }
}
