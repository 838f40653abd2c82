import StreamDiffCore

/// Why a line of JSON was refused.
public struct JSONProblem: Error, Hashable, Sendable, CustomStringConvertible {
  /// In bytes from the start of the line; the first byte is column 1.
  public let column: Int
  public let reason: String
  package var isTooLarge = false

  public var description: String { "column \(column): \(reason)" }

  package init(column: Int, reason: String, isTooLarge: Bool = false) {
    self.column = column
    self.reason = reason
    self.isTooLarge = isTooLarge
  }
}

/// Reads the tokens of one line of JSON, as strictly as RFC 8259.
package struct JSONScanner {
  package let line: UnsafeRawBufferPointer
  package private(set) var offset = 0

  package init(_ line: UnsafeRawBufferPointer) { self.line = line }

  package var isAtEnd: Bool { offset == line.count }

  // MARK: Punctuation

  package mutating func skipSpace() {
    while offset < line.count, Self.isSpace(line[offset]) { offset += 1 }
  }

  package static func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 || byte == 0x0d }

  /// Skips spaces and returns the next byte, or `nil` at the end.
  package mutating func peek() -> UInt8? {
    skipSpace()
    return offset < line.count ? line[offset] : nil
  }

  package mutating func take(_ byte: UInt8) -> Bool {
    guard offset < line.count, line[offset] == byte else { return false }
    offset += 1
    return true
  }

  package mutating func expect(_ byte: UInt8, _ what: String) throws(JSONProblem) {
    skipSpace()
    guard take(byte) else { throw problem("expected \(what)") }
  }

  package func problem(_ reason: String) -> JSONProblem { JSONProblem(column: offset + 1, reason: reason) }

  // MARK: Strings

  /// Reads a string and appends its decoded bytes to `buffer`.
  ///
  /// - Parameters:
  ///   - limit: on the decoded bytes.
  ///   - what: names the string in an error.
  /// - Returns: the range of the decoded bytes in `buffer`.
  package mutating func text(
    _ buffer: inout [UInt8], isBase64: Bool, limit: Int, what: String
  ) throws(JSONProblem) -> Range<Int> {
    let (start, column) = (buffer.count, offset)
    guard take(UInt8(ascii: "\"")) else { throw problem("a \(what) that is not a string") }
    while true {
      let run = try plainRun()
      buffer.append(contentsOf: line[run])
      guard offset < line.count else { throw problem("the line ends within a string") }
      if take(UInt8(ascii: "\"")) { break }
      guard take(UInt8(ascii: "\\")) else { throw problem("a control character in a string") }
      try escape(&buffer)
    }
    if isBase64, !Base64.decode(&buffer, from: start) {
      throw JSONProblem(column: column + 1, reason: "a \(what) that is not base64")
    }
    guard buffer.count - start <= limit else {
      let reason = "a \(what) of \(buffer.count - start) bytes; the limit is \(limit)"
      throw JSONProblem(column: column + 1, reason: reason, isTooLarge: true)
    }
    return start..<buffer.count
  }

  /// Reads up to the next quote, backslash or control character.
  ///
  /// - Returns: the range of these bytes, which are valid UTF-8.
  private mutating func plainRun() throws(JSONProblem) -> Range<Int> {
    let start = offset
    var end = start
    while end < line.count {
      let byte = line[end]
      if byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") || byte < 0x20 { break }
      end += 1
    }
    let run = UnsafeRawBufferPointer(rebasing: line[start..<end])
    do throws(Unicode.UTF8.ValidationError) {
      _ = try UTF8Span(validating: run.bindMemory(to: UInt8.self).span)
    } catch {
      // The first byte that continues no valid sequence: after a valid lead byte that is the end of the range.
      let isLeadByte = 0xc2...0xf4 ~= run[error.byteOffsets.lowerBound]
      let index = isLeadByte ? error.byteOffsets.upperBound : error.byteOffsets.lowerBound
      throw JSONProblem(column: start + index + 1, reason: "a byte that is not UTF-8; use base64")
    }
    offset = end
    return start..<end
  }

  private mutating func escape(_ buffer: inout [UInt8]) throws(JSONProblem) {
    guard offset < line.count else { throw problem("the line ends within an escape") }
    defer { offset += 1 }
    switch line[offset] {
    case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): buffer.append(line[offset])
    case UInt8(ascii: "b"): buffer.append(0x08)
    case UInt8(ascii: "f"): buffer.append(0x0c)
    case UInt8(ascii: "n"): buffer.append(0x0a)
    case UInt8(ascii: "r"): buffer.append(0x0d)
    case UInt8(ascii: "t"): buffer.append(0x09)
    case UInt8(ascii: "u"): buffer.append(contentsOf: Unicode.UTF8.encode(try scalar())!)
    default: throw problem("an unknown escape")
    }
  }

  /// Reads `\uXXXX`, or a surrogate pair of two such escapes. Leaves `offset` at the last digit.
  private mutating func scalar() throws(JSONProblem) -> Unicode.Scalar {
    let first = try hexDigits()
    if let scalar = Unicode.Scalar(first) { return scalar }
    guard first < 0xdc00, offset + 2 < line.count, line[offset + 1] == UInt8(ascii: "\\"),
      line[offset + 2] == UInt8(ascii: "u")
    else { throw problem("half of a surrogate pair") }
    offset += 2
    let second = try hexDigits()
    guard (0xdc00..<0xe000).contains(second),
      let scalar = Unicode.Scalar(0x10000 + (first - 0xd800) << 10 + (second - 0xdc00))
    else { throw problem("half of a surrogate pair") }
    return scalar
  }

  /// Reads the four digits after the `u` at `offset`.
  private mutating func hexDigits() throws(JSONProblem) -> UInt32 {
    var number: UInt32 = 0
    for _ in 0..<4 {
      offset += 1
      guard offset < line.count, let digit = line[offset].hexDigitValue else {
        throw problem("expected four hex digits after \\u")
      }
      number = number << 4 | UInt32(digit)
    }
    return number
  }

  // MARK: Values of any type

  /// Checks and passes one value, however deeply it nests. It accepts `NaN` and `Infinity`, which Python writes.
  package mutating func skipValue() throws(JSONProblem) {
    var closers: [UInt8] = []
    repeat {
      if closers.last == UInt8(ascii: "}") {
        try skipString()
        try expect(UInt8(ascii: ":"), "a colon")
      }
      switch peek() {
      case UInt8(ascii: "{"), UInt8(ascii: "["):
        closers.append(line[offset] == UInt8(ascii: "{") ? UInt8(ascii: "}") : UInt8(ascii: "]"))
        offset += 1
        if peek() != closers.last { continue }
      case UInt8(ascii: "\""): try skipString()
      case UInt8(ascii: "t"): try skip(word: "true")
      case UInt8(ascii: "f"): try skip(word: "false")
      case UInt8(ascii: "n"): try skip(word: "null")
      case UInt8(ascii: "N"): try skip(word: "NaN")
      case UInt8(ascii: "I"): try skip(word: "Infinity")
      case UInt8(ascii: "-") where line[offset...].starts(with: "-I".utf8): try skip(word: "-Infinity")
      default: try skipNumber()
      }
      while let closer = closers.last, peek() == closer {
        offset += 1
        closers.removeLast()
      }
      if !closers.isEmpty { try expect(UInt8(ascii: ","), "a comma or a closing bracket") }
    } while !closers.isEmpty
  }

  private mutating func skip(word: String) throws(JSONProblem) {
    for byte in word.utf8 where !take(byte) { throw problem("expected \(word)") }
  }

  /// Does not check the encoding, because the bytes are only passed on.
  private mutating func skipString() throws(JSONProblem) {
    try expect(UInt8(ascii: "\""), "a string")
    while offset < line.count {
      if take(UInt8(ascii: "\"")) { return }
      guard line[offset] >= 0x20 else { throw problem("a control character in a string") }
      if take(UInt8(ascii: "\\")) {
        guard offset < line.count else { break }
        guard #""\/bfnrtu"#.utf8.contains(line[offset]) else { throw problem("an unknown escape") }
        if line[offset] == UInt8(ascii: "u") { _ = try hexDigits() }
      }
      offset += 1
    }
    throw problem("the line ends within a string")
  }

  // MARK: Numbers

  package mutating func skipNumber() throws(JSONProblem) {
    _ = take(UInt8(ascii: "-"))
    if !take(UInt8(ascii: "0")) { try skipDigits("a JSON value") }
    if take(UInt8(ascii: ".")) { try skipDigits("a digit") }
    guard take(UInt8(ascii: "e")) || take(UInt8(ascii: "E")) else { return }
    _ = take(UInt8(ascii: "+")) || take(UInt8(ascii: "-"))
    try skipDigits("a digit")
  }

  private mutating func skipDigits(_ what: String) throws(JSONProblem) {
    let start = offset
    while offset < line.count, UInt8(ascii: "0")...UInt8(ascii: "9") ~= line[offset] { offset += 1 }
    guard offset > start else { throw problem("expected \(what)") }
  }
}
