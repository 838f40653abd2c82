/// A pattern for complete keys, with the syntax of Redis's `SCAN … MATCH`:
///
///     *         any run of bytes
///     ?         one byte
///     [a-z]     one byte of a set; [^a-z] one that is not in it
///     \x        the byte x itself
///
/// Unlike in a `Glob`, no separator is special. Matching takes at most pattern length times key length steps.
package struct KeyPattern: Hashable, Sendable, CustomStringConvertible {
  /// Why a pattern is invalid.
  package struct Problem: Error, Hashable, Sendable, CustomStringConvertible {
    let pattern: [UInt8]
    let reason: String

    package var description: String { "'\(printable(pattern.prefix(80)))' is not a valid pattern: \(reason)" }
  }

  private enum Token: Hashable, Sendable {
    case byte(UInt8)
    case set([ClosedRange<UInt8>], isNegated: Bool)
    case star

    func accepts(_ byte: UInt8) -> Bool {
      switch self {
      case .byte(let expected): byte == expected
      case .set(let ranges, let isNegated): ranges.contains { $0.contains(byte) } != isNegated
      case .star: false
      }
    }
  }

  package static let maximumBytes = 1024

  package let bytes: [UInt8]
  /// The bytes with which every matching key starts.
  package let literalPrefix: [UInt8]
  private let tokens: [Token]

  /// - Throws: also for an unclosed or empty set and a final backslash, which Redis tolerates.
  package init(_ bytes: [UInt8]) throws(Problem) {
    guard 1...Self.maximumBytes ~= bytes.count else {
      throw Problem(pattern: bytes, reason: "it must have 1 to \(Self.maximumBytes) bytes")
    }
    var parser = Parser(rest: bytes[...], pattern: bytes)
    var tokens: [Token] = []
    while let token = try parser.token() { tokens.append(token) }
    var prefix: [UInt8] = []
    while prefix.count < tokens.count, case .byte(let byte) = tokens[prefix.count] { prefix.append(byte) }
    (self.bytes, self.tokens, literalPrefix) = (bytes, tokens, prefix)
  }

  package var description: String { printable(bytes) }

  package func matches(_ key: [UInt8]) -> Bool {
    var (token, offset) = (0, 0)
    // After a mismatch only the last star takes another byte: it can absorb whatever an earlier one could.
    var retry: (token: Int, offset: Int)?
    while offset < key.count {
      if token < tokens.count, case .star = tokens[token] {
        token += 1
        retry = (token, offset + 1)
      } else if token < tokens.count, tokens[token].accepts(key[offset]) {
        (token, offset) = (token + 1, offset + 1)
      } else if let last = retry {
        (token, offset) = last
        retry = (token, offset + 1)
      } else {
        return false
      }
    }
    return tokens[token...].allSatisfy { $0 == .star }
  }

  private struct Parser {
    var rest: ArraySlice<UInt8>
    let pattern: [UInt8]

    /// - Returns: `nil` at the end of the pattern.
    mutating func token() throws(Problem) -> Token? {
      if rest.isEmpty { return nil }
      if take("*") { return .star }
      if take("?") { return .set([], isNegated: true) }
      return take("[") ? try set() : .byte(try literal())
    }

    private mutating func set() throws(Problem) -> Token {
      let isNegated = take("^")
      var ranges: [ClosedRange<UInt8>] = []
      while !take("]") {
        let first = try literal()
        let last = !rest.starts(with: "-]".utf8) && take("-") ? try literal() : first
        ranges.append(min(first, last)...max(first, last))
      }
      guard !ranges.isEmpty else { throw Problem(pattern: pattern, reason: "a set in [ ] is empty") }
      return .set(ranges, isNegated: isNegated)
    }

    private mutating func literal() throws(Problem) -> UInt8 {
      let isEscaped = take("\\")
      guard let byte = rest.popFirst() else {
        throw Problem(
          pattern: pattern,
          reason: isEscaped ? "it ends with a backslash" : "a [ has no ]; write \\[ for the character itself")
      }
      return byte
    }

    private mutating func take(_ character: Unicode.Scalar) -> Bool {
      guard rest.first == UInt8(ascii: character) else { return false }
      rest.removeFirst()
      return true
    }
  }
}
