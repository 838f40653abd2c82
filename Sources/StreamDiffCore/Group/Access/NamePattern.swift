/// A name in `roles.conf`, with an optional kind and at most one `*`, which stands for any text.
///
/// As in RFC 4518 §2, all kinds of spaces are equal, and so are the composed and decomposed forms of a letter.
struct NamePattern: Hashable, Sendable {
  private typealias Kind = CallerIdentity.Name.Kind

  /// As the file has it, for messages.
  let text: String
  private let kind: Kind?
  private let head: String
  /// What follows the `*`; `nil` without one.
  private let tail: String?

  /// - Throws: for a name that would match no caller, because a `deny` rule would then silently have no effect.
  init(_ bytes: ArraySlice<UInt8>, isQuoted: Bool, line: Int) throws(RolesFile.Problem) {
    let (kind, rest) = Kind.split(bytes)
    guard !rest.isEmpty else { throw .init(line: line, detail: "a name is missing") }
    let value = printable(rest)
    let address = kind == nil || kind == .ip ? IPAddress(value) : nil
    text = printable(bytes.prefix(160))
    if address == nil,
      let mistake = ConfigurationText.invisibleCharacter(in: value) ?? Self.mistake(in: value, of: kind)
        ?? (isQuoted ? nil : Self.strayPunctuation(in: value, of: kind))
    {
      throw .init(line: line, detail: "'\(text)': \(mistake)")
    }
    let parts = (address?.description ?? value).utf8
      .split(separator: UInt8(ascii: "*"), omittingEmptySubsequences: false)
      .map { String(decoding: $0, as: UTF8.self) }
    guard parts.count <= 2 else { throw .init(line: line, detail: "a name can have only one *") }
    self.kind = kind
    head = parts[0]
    tail = parts.count == 2 ? parts[1] : nil
  }

  init(_ token: TokenName) {
    head = token.isPattern ? String(token.description.dropLast()) : token.description
    text = Kind.common.rawValue + token.description
    kind = .common
    tail = token.isPattern ? "" : nil
  }

  /// A name that the pattern matches has one of these among its `indexKeys(of:)`; `nil` for a pattern with a `*`.
  var indexKeys: [String]? { tail == nil ? Self.spellings(of: head) : nil }

  static func indexKeys(of name: CallerIdentity.Name) -> [String] {
    spellings(of: ConfigurationText.withPlainSpaces(name.value))
  }

  /// Lower case alone is not enough, because it changes a decomposed letter and leaves the composed one.
  private static func spellings(of text: String) -> [String] {
    let lower = lowercased(text)
    return lower == text ? [text] : [text, lower]
  }

  private static func lowercased(_ text: String) -> String {
    guard text.utf8.contains(where: { (0x41...0x5a).contains($0) }) else { return text }
    return String(decoding: text.utf8.map { (0x41...0x5a).contains($0) ? $0 | 0x20 : $0 }, as: UTF8.self)
  }

  /// - Parameter ignoringCase: of ASCII letters. The case of a host name never counts.
  func matches(_ name: CallerIdentity.Name, ignoringCase: Bool) -> Bool {
    guard kind == nil || kind == name.kind else { return false }
    let folds = ignoringCase || name.kind == .dns
    func folded(_ text: String) -> String { folds ? Self.lowercased(text) : text }
    let value = folded(ConfigurationText.withPlainSpaces(name.value))
    let start = folded(head)
    guard let end = tail.map(folded) else { return value == start }
    // The comparison of bytes also finds a `*` that stands for a combining mark.
    return Self.surround(Array(value.utf8), Array(start.utf8), Array(end.utf8))
      || Self.surround(Array(value), Array(start), Array(end))
  }

  private static func surround<Unit: Equatable>(_ value: [Unit], _ start: [Unit], _ end: [Unit]) -> Bool {
    value.count >= start.count + end.count && value.starts(with: start)
      && value.suffix(end.count).elementsEqual(end)
  }

  /// Why no name of this kind looks like `value`, which is not an IP address.
  private static func mistake(in value: String, of kind: Kind?) -> String? {
    let hasWildcard = value.contains("*")
    let isVisibleASCII = value.utf8.allSatisfy { (0x21...0x7e).contains($0) }
    let addressAdvice = "write one IP address without a port, or a pattern such as IP:10.0.0.*"
    if value != ConfigurationText.trimmed(value) { return "remove the spaces at the ends of the name" }
    switch kind {
    case nil:
      let separator = value.utf8.drop { !":=".utf8.contains($0) }
      guard separator.isEmpty || separator.starts(with: "://".utf8) else {
        return "the prefixes are CN=, DNS:, IP:, URI: and email:"
      }
      return value.contains("/") && IPAddress(value.prefix { $0 != "/" }) != nil ? addressAdvice : nil
    case .common:
      let attributes = value.split { ",/".contains($0) }.dropFirst().map { $0.drop { $0 == " " } }
      let isSubject = ["O=", "OU=", "C=", "L=", "ST=", "DC=", "CN="].contains { prefix in
        attributes.contains { $0.hasPrefix(prefix) }
      }
      return isSubject ? "write only the common name, without the other parts of the subject" : nil
    case .dns:
      let isHost = isVisibleASCII && value.allSatisfy { $0.isLetter || $0.isNumber || "-_.*".contains($0) }
      return isHost && !value.hasPrefix(".") && !value.hasSuffix(".")
        ? nil : "write a host name in ASCII, without a port and without a dot at either end"
    case .ip:
      return hasWildcard && value.allSatisfy { "0123456789abcdef.:*".contains($0) } ? nil : addressAdvice
    case .uri:
      return isVisibleASCII && (hasWildcard || value.contains(":"))
        ? nil : "write a URI in ASCII, with its scheme"
    case .email:
      return isVisibleASCII && (hasWildcard || value.contains("@"))
        ? nil : "write an email address in ASCII, with its @"
    }
  }

  /// Finds punctuation that an author meant as syntax, or that an editor substituted: it would become part of the name.
  private static func strayPunctuation(in value: String, of kind: Kind?) -> String? {
    let isURI = kind == .uri || value.contains(":")
    let scalars = value.unicodeScalars
    let stray = scalars.indices.first { index in
      let scalar = scalars[index]
      if index == scalars.startIndex, "([{".unicodeScalars.contains(scalar) { return true }
      if scalars.index(after: index) == scalars.endIndex, ".;".unicodeScalars.contains(scalar) { return true }
      guard !scalar.isASCII else { return (isURI ? "`<>|" : "`<>|;?").unicodeScalars.contains(scalar) }
      // Typographic quotes and dashes, the ideographic comma, and the full-width forms of ASCII.
      return scalar.properties.isQuotationMark || scalar.properties.isDash || scalar.value == 0x3001
        || (0xff01...0xff5e).contains(scalar.value)
    }
    return stray.map {
      "remove or retype \(scalars[$0]) (\(ConfigurationText.name(of: scalars[$0]))), "
        + "or put the name in ASCII double quotes if the certificate has this character"
    }
  }
}
