/// One way in which the paths of a deleted file and of its successor are related: they have the same key.
///
/// No rule tells every hash from a word, so a release also accepts the looser kinds `version` and `place`.
enum PathKinship: Hashable, Sendable {
  case stem(PathStem)
  /// Also ignores the letters of a version: `app-2.0rc1`, `app-2.0-SNAPSHOT`, `tzdata2025a`.
  case version
  /// The same directory, apart from its version, and the same extension.
  case place

  private static let qualifiers: Set<String> = [
    "alpha", "beta", "dev", "final", "post", "pre", "preview", "rc", "release", "snapshot",
  ]
  private static let separators: [UInt8] = Array("-_.+~".utf8)
  private static let slash: UInt8 = UInt8(ascii: "/")

  /// - Returns: `nil` if the path has no relatives of this kind.
  func key(_ path: [UInt8]) -> [UInt8]? {
    switch self {
    case .stem(let stem): return stem.of(path)
    case .version: return Self.withoutVersions(path)
    case .place:
      let nameStart = BytePath(path).name.startIndex
      guard let suffix = Self.pathExtension(of: path[nameStart...]) else { return nil }
      return Self.withoutVersions(Array(path[..<nameStart])) + suffix
    }
  }

  /// The last dot of a name, and what follows it. The end of a number such as `2.0` is no extension.
  private static func pathExtension(of name: ArraySlice<UInt8>) -> ArraySlice<UInt8>? {
    guard let dot = name.dropFirst().lastIndex(of: UInt8(ascii: ".")) else { return nil }
    let suffix = name[dot...]
    return suffix.dropFirst().first?.isLetter == true ? suffix : nil
  }

  private static func withoutVersions(_ path: [UInt8]) -> [UInt8] {
    var key: [UInt8] = []
    var rest = PathStem.allHashes.of(path)[...]
    while let byte = rest.popFirst() {
      key.append(byte)
      guard byte == PathStem.wildcard else { continue }
      while let length = qualifierLength(at: rest) { rest = rest.dropFirst(length) }
    }
    return key
  }

  /// Measures the qualifier that follows a number in a stem, with its own number.
  private static func qualifierLength(at text: ArraySlice<UInt8>) -> Int? {
    let afterSeparator = dropSeparator(text)
    let word = afterSeparator.prefix(while: \.isLetter)
    // After a separator, one letter may be an extension.
    let isLetterOfVersion = word.count == 1 && afterSeparator.count == text.count
    guard isLetterOfVersion || qualifiers.contains(String(decoding: word, as: UTF8.self).lowercased()) else {
      return nil
    }
    var rest = afterSeparator.dropFirst(word.count)
    let number = dropSeparator(rest)
    if number.first == PathStem.wildcard { rest = number.dropFirst() }
    return text.count - rest.count
  }

  private static func dropSeparator(_ text: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
    text.first.map(separators.contains) == true ? text.dropFirst() : text
  }
}
