/// Reads the text of files that people edit or paste. Any Unicode space counts as a space. Characters that would change
/// the meaning of a line without being visible are reported.
package enum ConfigurationText {
  package struct Problem: Error, Hashable, Sendable, CustomStringConvertible {
    /// The first line is 1.
    package let line: Int
    package let detail: String

    package init(line: Int, detail: String) {
      self.line = line
      self.detail = detail
    }

    package var description: String { "line \(line): \(detail)" }
  }

  /// Splits a UTF-8 file at its line feeds, and drops a byte order mark. A line keeps the CR of a CRLF, which is a space.
  /// - Throws: for another encoding, and for another kind of line end, behind which a comment would hide a setting.
  /// - Parameter masking: hides the characters of a line that only look like line ends.
  package static func lines(of bytes: [UInt8], masking: (String) -> String = { $0 }) throws(Problem)
    -> [String]
  {
    guard !isUTF16(bytes) else { throw Problem(line: 1, detail: utf16Advice) }
    var parts = bytes.withoutByteOrderMark.split(
      separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    if parts.last?.isEmpty == true { parts.removeLast() }
    var lines: [String] = []
    for (number, part) in zip(1..., parts) {
      guard let line = String(validating: part, as: UTF8.self), !part.contains(0) else {
        throw Problem(line: number, detail: "this is not UTF-8 text; save the file as UTF-8")
      }
      if !isPlainASCII(line), let end = masking(trimmed(line)).unicodeScalars.first(where: isLineEnd) {
        throw Problem(
          line: number,
          detail: "\(name(of: end)) is not a supported line end; save the file with LF or CRLF line ends")
      }
      lines.append(line)
    }
    return lines
  }

  package static let utf16Advice = "the file is UTF-16; save it as UTF-8"

  /// Whether the file begins with a byte order mark of UTF-16, as files written by Windows PowerShell do.
  package static func isUTF16(_ bytes: [UInt8]) -> Bool {
    bytes.starts(with: [0xff, 0xfe]) || bytes.starts(with: [0xfe, 0xff])
  }

  /// Removes the spaces at both ends.
  package static func trimmed(_ text: some StringProtocol) -> String {
    String(String.UnicodeScalarView(String(text).unicodeScalars.trimming(while: isSpace)))
  }

  /// Replaces each kind of space with an ASCII space.
  package static func withPlainSpaces(_ text: some StringProtocol) -> String {
    if isPlainASCII(String(text)) { return String(text) }
    return String(String.UnicodeScalarView(String(text).unicodeScalars.map { isSpace($0) ? " " : $0 }))
  }

  /// Describes the first invisible character; `nil` if there is none. Joiners and variation selectors are part of the
  /// spelling of some scripts and of emoji, so they may follow a character that is not ASCII.
  package static func invisibleCharacter(in text: some StringProtocol) -> String? {
    var mayJoin = false
    for scalar in String(text).unicodeScalars {
      let joins = scalar.properties.isJoinControl || scalar.properties.isVariationSelector
      if isInvisible(scalar), !(joins && mayJoin) {
        return "remove the invisible character \(name(of: scalar))"
      }
      mayJoin = !scalar.isASCII && !isSpace(scalar)
    }
    return nil
  }

  /// Undoes what copying does to text whose layout has no meaning, such as PEM: indentation, blank lines, other kinds of
  /// spaces and line ends, and invisible characters.
  package static func tidied(_ bytes: [UInt8]) -> [UInt8] {
    let scalars = String(decoding: bytes, as: UTF8.self).unicodeScalars.filter { !isInvisible($0) }
    let lines = scalars.split(whereSeparator: isLineEnd).map { trimmed(withPlainSpaces(Substring($0))) }
    return lines.filter { !$0.isEmpty }.flatMap { Array($0.utf8) + [UInt8(ascii: "\n")] }
  }

  /// The code point, such as `U+00A0`.
  package static func name(of scalar: Unicode.Scalar) -> String {
    let digits = String(scalar.value, radix: 16, uppercase: true)
    return "U+" + String(repeating: "0", count: max(0, 4 - digits.count)) + digits
  }

  private static func isPlainASCII(_ text: String) -> Bool {
    text.utf8.allSatisfy { (0x20...0x7e).contains($0) }
  }

  private static func isSpace(_ scalar: Unicode.Scalar) -> Bool { scalar.properties.isWhitespace }

  private static func isLineEnd(_ scalar: Unicode.Scalar) -> Bool {
    switch scalar.value {
    case 0x0a...0x0d, 0x85, 0x2028, 0x2029: true
    default: false
    }
  }

  private static func isInvisible(_ scalar: Unicode.Scalar) -> Bool {
    !scalar.isASCII && scalar.properties.isDefaultIgnorableCodePoint
  }
}

extension Collection<UInt8> {
  /// The text without the UTF-8 byte order mark that some editors write at the start of a file.
  package var withoutByteOrderMark: SubSequence { dropFirst(starts(with: [0xef, 0xbb, 0xbf]) ? 3 : 0) }
}
