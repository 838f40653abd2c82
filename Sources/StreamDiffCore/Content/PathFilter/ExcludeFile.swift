/// Reads the patterns of `--exclude-from`: one `Glob` on each line. Blank lines, and lines that begin with "#" or ";", are
/// comments. Spaces around a pattern do not count. A line that begins with "!" is an exception, as in a gitignore file.
///
/// A pattern that matches nothing protects nothing from deletion. So a line is refused if another tool gives it a meaning that
/// `Glob` lacks, or if it is most likely a mistake. A backslash makes the offending character literal.
package enum ExcludeFile {
  package static let maximumBytes = 1 << 20
  /// The file at the top of a source that names what a release leaves out.
  package static let ignoreFile: String = ".streamdiffignore"
  /// The file in which a version lifts the holds of its machines.
  package static let holdsFile: String = ".streamdiffholds"

  private static let filterRules = [
    "include", "exclude", "merge", "dir-merge", "hide", "show", "protect", "risk", "syntax:",
  ]
  private static let literalAdvice: String = "begin a name like this with a backslash"
  private static let quotes = Set("\"'`“”‘’„".unicodeScalars)

  package static func patterns(in bytes: [UInt8]) throws(ConfigurationText.Problem) -> [String] {
    var patterns: [String] = []
    var count = 0
    for (number, line) in zip(1..., try ConfigurationText.lines(of: bytes, masking: maskingReturns)) {
      let text = trimmed(line)
      guard let first = text.unicodeScalars.first, first != "#", first != ";" else { continue }
      let pattern = first == "!" ? String(text.unicodeScalars.dropFirst()) : text
      guard pattern.unicodeScalars.first?.properties.isWhitespace == false else {
        throw .init(line: number, detail: "write the pattern directly after the !")
      }
      if let fault = foreignRule(maskingReturns(pattern)) ?? misleadingCharacter(in: pattern, isLine: true) {
        throw .init(line: number, detail: "'\(printable(pattern.utf8.prefix(80)))': \(fault)")
      }
      do {
        _ = try Glob(pattern)
        count += try Exclusions([pattern]).texts.count
      } catch {
        throw .init(line: number, detail: printable("\(error)".utf8))
      }
      guard count <= Exclusions.maximumPatterns else {
        throw .init(line: number, detail: "the limit is \(Exclusions.maximumPatterns) patterns")
      }
      patterns.append(first == "!" ? Exclusions.exceptionMark + pattern : pattern)
    }
    return patterns
  }

  /// Hides each CR within brackets. The name of macOS's icon file ends with one, and ignore files write it as `Icon[CR]`.
  private static func maskingReturns(_ line: String) -> String {
    var bytes = Array(line.utf8)
    var start: Int?
    for (index, byte) in line.utf8.enumerated() {
      if byte == UInt8(ascii: "[") { start = index }
      guard byte == UInt8(ascii: "]"), let start = start.take() else { continue }
      for inner in start..<index where bytes[inner] == UInt8(ascii: "\r") { bytes[inner] = UInt8(ascii: "?") }
    }
    return String(decoding: bytes, as: UTF8.self)
  }

  /// Keeps a last space that a backslash escapes.
  private static func trimmed(_ line: String) -> String {
    let text = ConfigurationText.trimmed(line)
    let backslashes = text.unicodeScalars.reversed().prefix { $0 == "\\" }.count
    let following = line.unicodeScalars.drop(while: \.properties.isWhitespace).dropFirst(
      text.unicodeScalars.count)
    return backslashes % 2 == 1 && following.first == " " ? text + " " : text
  }

  /// Recognizes the rules of rsync, rclone and Mercurial that are no plain patterns.
  private static func foreignRule(_ pattern: String) -> String? {
    let scalars = pattern.unicodeScalars
    let word = String(scalars.prefix { !$0.properties.isWhitespace })
    let hasArgument = word.unicodeScalars.count < scalars.count
    let hasModifiers = word.unicodeScalars.dropFirst().allSatisfy("/!,Csrpx".unicodeScalars.contains)
    if scalars.first == "+" && hasModifiers && hasArgument {
      return "write exceptions as !PATTERN, after the patterns that they override, or \(literalAdvice)"
    }
    let isRule =
      scalars.first == "-" && hasModifiers || [".", ":"].contains(word) || filterRules.contains(word)
    if isRule && hasArgument || word.hasPrefix("--exclude") {
      return "options and filter rules are not supported; write only the pattern, or \(literalAdvice)"
    }
    return pattern.hasSuffix("/***") ? "write DIR/ for a directory with its contents" : nil
  }

  /// Finds what copying or another program has left in a pattern, such as quotes, a carriage return or a comment. The same
  /// rule holds for the value of a flag.
  /// - Parameter isLine: whether the pattern comes from a file.
  /// - Returns: the remedy.
  package static func misleadingCharacter(in pattern: String, isLine: Bool = false) -> String? {
    let visible = maskingReturns(pattern)
    if let fault = ConfigurationText.invisibleCharacter(in: visible) { return fault }
    let scalars = visible.unicodeScalars
    if scalars.count > 1, [scalars.first, scalars.last].allSatisfy({ $0.map(quotes.contains) == true }) {
      return "remove the quotes, or \(literalAdvice)"
    }
    var previous: Unicode.Scalar?
    var isEscaped = false
    for (position, scalar) in scalars.enumerated() {
      defer { previous = scalar }
      if exchange(&isEscaped, with: false) {
        let isPlain = scalar.properties.isAlphabetic || ("0"..."9").contains(scalar) || scalar == "_"
        guard isPlain, position > 1 else { continue }
        return "separate names with /, and write \\\\ for a backslash in a name"
      }
      switch scalar {
      case "\\": isEscaped = true
      case "#" where previous == " ":
        let remedy = isLine ? "put the comment on a line of its own" : "remove the comment"
        return "\(remedy), or write \\# for a # in a name"
      case " ": break
      case _ where scalar.properties.isWhitespace || scalar.properties.generalCategory == .control:
        return "remove \(ConfigurationText.name(of: scalar)), or put a backslash before it if a name has it"
      default: break
      }
    }
    return Braces.doubt(about: pattern).map { "\($0); write \\{ for a brace in a name" }
  }
}
