/// A pattern for paths, with the rules of rsync and gitignore:
///
///     *         any run of characters within a name
///     ?         one character of a name
///     [a-z]     one character of a set; [!a-z] or [^a-z] one that is not in it
///     **        any run of characters, across names; **/ is any number of directories, none included
///     \x        the character x itself
///
/// A pattern with a "/" before its end must match the complete path (a leading "/" has no other meaning); one without
/// must match a single name. With a "/" at its end it matches directories only.
///
/// Characters are Unicode scalars; a byte that is not valid UTF-8 counts as one. Matching takes at most pattern length
/// times path length steps.
public struct Glob: Hashable, Sendable {
  /// Why a pattern is invalid.
  public struct Problem: Error, Hashable, Sendable, CustomStringConvertible {
    public let pattern: String
    public let reason: String
    public var description: String { "'\(pattern)' is not a valid pattern: \(reason)" }
  }

  /// The longest pattern in bytes: with a path of full length it costs some milliseconds.
  public static let maximumBytes = 1024

  enum Token: Hashable, Sendable {
    case character(UInt32)
    case anyCharacter
    case set([ClosedRange<UInt32>], isNegated: Bool)
    /// "*"
    case withinName
    /// "**"
    case acrossNames
    /// "**/" at the start of a name: matches nothing, or what the next token, `directoryNames`, matches.
    case directories
    /// Any characters that end with a "/".
    case directoryNames
  }

  let tokens: [Token]
  /// The pattern's characters outside ASCII. Swift finds the composed and the decomposed form of a character equal.
  let letters: Set<Character>
  /// Whether the pattern must match the complete path instead of a single name.
  public let isAnchored: Bool
  public let matchesDirectoriesOnly: Bool

  public init(_ pattern: String) throws(Problem) {
    guard pattern.utf8.count <= Self.maximumBytes else {
      throw Problem(
        pattern: String(pattern.prefix(40)) + "…", reason: "longer than \(Self.maximumBytes) bytes")
    }
    var parser = Parser(pattern)
    try parser.parse()
    (tokens, isAnchored) = (parser.tokens, parser.isAnchored)
    matchesDirectoriesOnly = parser.endsInSlash
    letters = Set(pattern.filter { !$0.isASCII })
  }

  /// Whether the pattern matches `text` once its letters have the same Unicode form as in the pattern. macOS often stores "é"
  /// as "e" and an accent, whereas a keyboard gives one scalar.
  func matchesOtherForm(of text: ArraySlice<UInt32>) -> Bool {
    guard !letters.isEmpty else { return false }
    let scalars = text.compactMap { Unicode.Scalar($0) }
    guard scalars.count == text.count else { return false }
    var respelled: [UInt32] = []
    for character in String(String.UnicodeScalarView(scalars)) {
      let letter = letters.firstIndex(of: character).map { letters[$0] } ?? character
      respelled += letter.unicodeScalars.map(\.value)
    }
    return respelled[...] != text && matches(respelled[...])
  }

  /// Whether the pattern matches all of `text`. `CompiledGlob` gives the same answers faster.
  /// - Parameter text: a name, or a path without a trailing "/".
  package func matches(_ text: ArraySlice<UInt32>) -> Bool {
    // The states of a nondeterministic automaton: for each token, whether it may match next.
    var states = [Bool](repeating: false, count: tokens.count + 1)
    var next = states
    enter(0, &states)
    for character in text {
      var isAlive = false
      for state in tokens.indices where states[state] {
        isAlive = true
        states[state] = false
        let isSlash = character == Self.slash
        switch tokens[state] {
        case .character(let expected): if character == expected { enter(state + 1, &next) }
        case .anyCharacter: if !isSlash { enter(state + 1, &next) }
        case .set(let ranges, let isNegated):
          if !isSlash, ranges.contains(where: { $0.contains(character) }) != isNegated {
            enter(state + 1, &next)
          }
        case .withinName: if !isSlash { enter(state, &next) }
        case .acrossNames: enter(state, &next)
        case .directories: break  // the next token has a state of its own
        case .directoryNames:
          next[state] = true
          if isSlash { enter(state + 1, &next) }
        }
      }
      guard isAlive else { return false }
      states[tokens.count] = false
      swap(&states, &next)
    }
    return states[tokens.count]
  }

  /// Activates a state, and those that can be reached from it without a character.
  private func enter(_ state: Int, _ states: inout [Bool]) {
    var state = state
    while !states[state] {
      states[state] = true
      guard state < tokens.count else { return }
      switch tokens[state] {
      case .withinName, .acrossNames: state += 1
      case .directories:
        states[state + 1] = true
        state += 2
      case .character, .anyCharacter, .set, .directoryNames: return
      }
    }
  }

  static let slash = UInt32(UInt8(ascii: "/"))

  /// Splits a path into characters.
  package static func characters(of bytes: [UInt8]) -> [UInt32] {
    if bytes.allSatisfy({ $0 < 0x80 }) { return bytes.map { UInt32($0) } }
    var characters: [UInt32] = []
    characters.reserveCapacity(bytes.count)
    var index = 0
    while index < bytes.count {
      if bytes[index] < 0x80 {
        characters.append(UInt32(bytes[index]))
        index += 1
        continue
      }
      var parser = Unicode.UTF8.ForwardParser()
      var iterator = bytes[index...].makeIterator()
      if case .valid(let encoded) = parser.parseScalar(from: &iterator) {
        characters.append(Unicode.UTF8.decode(encoded).value)
        index += encoded.count
      } else {
        characters.append(strayByte + UInt32(bytes[index]))
        index += 1
      }
    }
    return characters
  }

  /// Added to invalid bytes: the result is above every Unicode scalar.
  private static let strayByte: UInt32 = 0x11_0000

  /// Splits a pattern into tokens.
  private struct Parser {
    let pattern: String
    let characters: [Unicode.Scalar]
    private var index = 0
    private(set) var tokens: [Token] = []
    private(set) var isAnchored = false
    private(set) var endsInSlash = false

    init(_ pattern: String) {
      self.pattern = pattern
      characters = Array(pattern.unicodeScalars)
    }

    mutating func parse() throws(Problem) {
      if characters.first == "/" { (index, isAnchored) = (1, true) }
      while index < characters.count {
        let character = characters[index]
        index += 1
        switch character {
        case "*": takeStars()
        case "?": tokens.append(.anyCharacter)
        case "[": try takeSet()
        case "\\": tokens.append(.character(try escaped().value))
        case "/" where index == characters.count: endsInSlash = true
        default: tokens.append(.character(character.value))
        }
        if tokens.last == .character(Glob.slash), index < characters.count { isAnchored = true }
      }
      guard !tokens.isEmpty else { throw problem("it is empty") }
    }

    private mutating func takeStars() {
      var stars = 1
      while index < characters.count, characters[index] == "*" { (index, stars) = (index + 1, stars + 1) }
      let startsName =
        tokens.isEmpty || tokens.last == .character(Glob.slash) || tokens.last == .directoryNames
      if stars == 1 {
        tokens.append(.withinName)
      } else if startsName, index + 1 < characters.count, characters[index] == "/" {
        index += 1
        isAnchored = true
        tokens += [.directories, .directoryNames]
      } else {
        tokens.append(.acrossNames)
      }
    }

    private mutating func takeSet() throws(Problem) {
      var ranges: [ClosedRange<UInt32>] = []
      var isNegated = false
      if index < characters.count, characters[index] == "!" || characters[index] == "^" {
        (index, isNegated) = (index + 1, true)
      }
      // A "]" at the start of the set stands for itself.
      var isFirst = true
      while let first = try setCharacter(isFirst: isFirst) {
        isFirst = false
        var last = first
        if index + 1 < characters.count, characters[index] == "-", characters[index + 1] != "]" {
          index += 1
          guard let end = try setCharacter(isFirst: true) else { throw problem("a range in [ ] has no end") }
          last = end
        }
        guard first <= last else { throw problem("the range \(first)-\(last) runs backwards") }
        ranges.append(first.value...last.value)
      }
      tokens.append(.set(ranges, isNegated: isNegated))
    }

    /// - Returns: nil for the "]" that ends the set.
    private mutating func setCharacter(isFirst: Bool) throws(Problem) -> Unicode.Scalar? {
      guard index < characters.count else { throw problem("a [ without its ]") }
      let character = characters[index]
      index += 1
      switch character {
      case "]" where !isFirst: return nil
      case "\\": return try escaped()
      case "/": throw problem("a / in [ ]")
      case "[" where index < characters.count && characters[index] == ":":
        throw problem("classes such as [:alpha:] are not known; write [A-Za-z]")
      default: return character
      }
    }

    private mutating func escaped() throws(Problem) -> Unicode.Scalar {
      guard index < characters.count else { throw problem("a \\ at the end") }
      index += 1
      return characters[index - 1]
    }

    private func problem(_ reason: String) -> Problem { Problem(pattern: pattern, reason: reason) }
  }
}
