import StreamDiffCore

/// Reads a systemd unit or drop-in, which an administrator may have edited. systemd.syntax(7) has the format.
package struct UnitFile: Sendable {
  package struct Setting: Hashable, Sendable, CustomStringConvertible {
    package let section: String
    package let key: String
    package let value: String

    package var isCommand: Bool { section == "[Service]" && key == "ExecStart" }
    package var description: String { printable("\(key)=\(value)".utf8) }
  }

  /// Why the words of `ExecStart` are unknown. Each text completes "its ExecStart …".
  package enum Fault: String, Error, Sendable {
    case notOneCommand = "is not exactly one command"
    case openQuote = "has an unclosed quote"
    case unknownEscape = "has an unknown escape"
    case notText = "may not be UTF-8"
    case specifier = "has a % that systemd may expand"
    case variable = "has a variable that systemd expands"
    case otherCommand = "is not `streamdiff deploy NAME DEST`"
  }

  package private(set) var settings: [Setting] = []
  private var isCommandText = true

  package init(_ bytes: [UInt8]) {
    var section = ""
    for line in Self.joinedLines(of: bytes) {
      if line.first == UInt8(ascii: "[") {
        section = String(decoding: line, as: UTF8.self)
      } else if let equals = line.firstIndex(of: UInt8(ascii: "=")) {
        let setting = Setting(
          section: section, key: String(decoding: line[..<equals].trimmed, as: UTF8.self),
          value: String(decoding: line[(equals + 1)...].trimmed, as: UTF8.self))
        if setting.isCommand { isCommandText = String(validating: line, as: UTF8.self) != nil }
        settings.append(setting)
      }
    }
  }

  /// The program and the arguments that systemd starts. It throws wherever it would have to guess.
  package func command() throws(Fault) -> [String] {
    // An empty value discards the commands before it.
    let commands = settings.filter(\.isCommand).reversed().prefix { !$0.value.isEmpty }
    guard let command = commands.first, commands.count == 1 else { throw .notOneCommand }
    guard isCommandText else { throw .notText }
    var reader = WordReader(rest: Array(command.value.utf8)[...])
    var words: [String] = []
    while let word = try reader.next(expandsVariables: !words.isEmpty) { words.append(word) }
    return words
  }

  /// Leaves out comments, and joins each line that ends with a backslash to the next one.
  private static func joinedLines(of bytes: [UInt8]) -> [ArraySlice<UInt8>] {
    let lines = bytes.replacing("\r\n".utf8, with: "\n".utf8)
      .split(omittingEmptySubsequences: false, whereSeparator: "\n\r\0".utf8.contains)
    var joined: [ArraySlice<UInt8>] = []
    var pending: ArraySlice<UInt8> = []
    for line in lines + [[]] {
      if let first = line.trimmed.first, "#;".utf8.contains(first) { continue }
      let backslashes = line.reversed().prefix { $0 == UInt8(ascii: "\\") }
      if backslashes.count.isMultiple(of: 2) {
        joined.append((pending + line).trimmed)
        pending = []
      } else {
        pending += line.dropLast()
        pending.append(UInt8(ascii: " "))
      }
    }
    return joined
  }
}

/// Splits a command line as systemd.service(5) describes: quotes and escapes first, then specifiers, then variables.
private struct WordReader {
  private static let escapes = Dictionary(
    uniqueKeysWithValues: zip("abfnrtvs\\\"'".utf8, "\u{7}\u{8}\u{c}\n\r\t\u{b} \\\"'".utf8))

  var rest: ArraySlice<UInt8>

  mutating func next(expandsVariables: Bool) throws(UnitFile.Fault) -> String? {
    rest = rest.trimmed
    if rest.isEmpty { return nil }
    if rest.prefix(2).trimmed.elementsEqual(";".utf8) { throw .notOneCommand }
    var word = try Self.resolvingSpecifiers(in: unquotedWord())
    if expandsVariables { word = try Self.resolvingVariables(in: word) }
    guard let text = String(validating: word, as: UTF8.self) else { throw .notText }
    return text
  }

  private mutating func unquotedWord() throws(UnitFile.Fault) -> [UInt8] {
    var word: [UInt8] = []
    var quote: UInt8?
    while let byte = rest.popFirst() {
      if byte == UInt8(ascii: "\\") {
        word += try escapedBytes()
      } else if byte == quote {
        quote = nil
      } else if quote == nil, "\"'".utf8.contains(byte) {
        quote = byte
      } else if quote == nil, byte.isSpaceOrTab {
        break
      } else {
        word.append(byte)
      }
    }
    guard quote == nil else { throw .openQuote }
    return word
  }

  private mutating func escapedBytes() throws(UnitFile.Fault) -> [UInt8] {
    if let digit = rest.first, "0123".utf8.contains(digit) { return [UInt8(try number(digits: 3, radix: 8))] }
    guard let letter = rest.popFirst() else { throw .unknownEscape }
    if let byte = Self.escapes[letter] { return [byte] }
    switch Unicode.Scalar(letter) {
    case "x": return [UInt8(try number(digits: 2, radix: 16))]
    case "u": return try codePoint(digits: 4)
    case "U": return try codePoint(digits: 8)
    default: throw .unknownEscape
    }
  }

  private mutating func codePoint(digits: Int) throws(UnitFile.Fault) -> [UInt8] {
    guard let scalar = Unicode.Scalar(try number(digits: digits, radix: 16)) else { throw .notText }
    return Array(scalar.utf8)
  }

  /// Refuses 0, which no argument can hold.
  private mutating func number(digits: Int, radix: Int) throws(UnitFile.Fault) -> UInt32 {
    let text = String(decoding: rest.prefix(digits), as: UTF8.self)
    guard rest.count >= digits, text.allSatisfy(\.isHexDigit) else { throw .unknownEscape }
    guard let value = UInt32(text, radix: radix), value > 0 else { throw .unknownEscape }
    rest.removeFirst(digits)
    return value
  }

  private static func resolvingSpecifiers(in word: [UInt8]) throws(UnitFile.Fault) -> [UInt8] {
    var rest = word[...]
    var resolved: [UInt8] = []
    while let byte = rest.popFirst() {
      if byte == UInt8(ascii: "%"), rest.popFirst() != byte { throw .specifier }
      resolved.append(byte)
    }
    return resolved
  }

  /// systemd expands `${NAME}` anywhere, but `$NAME` only at the start of a word.
  private static func resolvingVariables(in word: [UInt8]) throws(UnitFile.Fault) -> [UInt8] {
    var rest = word[...]
    var resolved: [UInt8] = []
    while let byte = rest.popFirst() {
      if byte == UInt8(ascii: "$") {
        if rest.first == byte {
          rest.removeFirst()
        } else if resolved.isEmpty || rest.first == UInt8(ascii: "{") {
          throw .variable
        }
      }
      resolved.append(byte)
    }
    return resolved
  }
}

extension UInt8 {
  fileprivate var isSpaceOrTab: Bool { self == UInt8(ascii: " ") || self == UInt8(ascii: "\t") }
}

extension ArraySlice<UInt8> {
  fileprivate var trimmed: Self { trimming(while: \.isSpaceOrTab) }
}
