/// The automaton of a `Glob` with one bit for each state, so that a character costs a few instructions (the Shift-And algorithm).
/// State `i` is active while token `i` may match next.
final class CompiledGlob: Sendable {
  static let asciiCount: UInt32 = 128

  private let tokens: [Glob.Token]
  /// For each ASCII character, the states that it completes.
  private let completed: [UInt64]
  /// The states that stay active after a character of a name, and after a "/".
  private let loops: (name: UInt64, slash: UInt64)
  /// The states that activate the next one, or the one after that, without a character.
  private let skips: (one: UInt64, two: UInt64)

  /// - Returns: `nil` if the pattern has too many states.
  init?(_ glob: Glob) {
    guard glob.tokens.count < UInt64.bitWidth else { return nil }
    var completed = [UInt64](repeating: 0, count: Int(Self.asciiCount))
    for (state, token) in glob.tokens.enumerated() {
      let candidates = if case .character(let only) = token { only..<only + 1 } else { 0..<Self.asciiCount }
      for character in candidates where character < Self.asciiCount && token.isCompleted(by: character) {
        completed[Int(character)] |= 1 << state
      }
    }
    func states(of kinds: Glob.Token...) -> UInt64 { Self.states(in: glob.tokens, where: kinds.contains) }
    (tokens, self.completed) = (glob.tokens, completed)
    loops = (
      states(of: .withinName, .acrossNames, .directoryNames), states(of: .acrossNames, .directoryNames)
    )
    skips = (states(of: .withinName, .acrossNames, .directories), states(of: .directories))
  }

  func matches(_ characters: [UInt32], in range: Range<Int>) -> Bool {
    var active = closure(of: 1)
    for index in range {
      let character = characters[index]
      let completed =
        character < Self.asciiCount
        ? completed[Int(character)] : Self.states(in: tokens) { $0.isCompleted(by: character) }
      active = (active & completed) << 1 | active & (character == Glob.slash ? loops.slash : loops.name)
      guard active != 0 else { return false }
      active = closure(of: active)
    }
    return active >> tokens.count != 0
  }

  private func closure(of states: UInt64) -> UInt64 {
    var (all, added) = (states, states)
    while added != 0 {
      added = (added & skips.one) << 1 | (added & skips.two) << 2
      all |= added
    }
    return all
  }

  private static func states(in tokens: [Glob.Token], where isIncluded: (Glob.Token) -> Bool) -> UInt64 {
    tokens.indices.reduce(0) { isIncluded(tokens[$1]) ? $0 | 1 << $1 : $0 }
  }
}

extension Glob.Token {
  fileprivate func isCompleted(by character: UInt32) -> Bool {
    switch self {
    case .character(let expected): character == expected
    case .anyCharacter: character != Glob.slash
    case .set(let ranges, let isNegated):
      character != Glob.slash && ranges.contains { $0.contains(character) } != isNegated
    case .directoryNames: character == Glob.slash
    case .withinName, .acrossNames, .directories: false
    }
  }

  /// Whether a pattern that ends with this token may match a text that ends with `character`.
  func mayEnd(with character: UInt32) -> Bool {
    switch self {
    case .character, .anyCharacter, .set: isCompleted(by: character)
    case .withinName, .acrossNames, .directories, .directoryNames: true
    }
  }
}
