import Synchronization

/// Applies a list of patterns to paths. The last pattern that matches a name decides, and an excluded directory hides its content.
final class PatternMatcher: Sendable, Equatable {
  struct Rule: Equatable, Sendable {
    let glob: Glob
    var isException: Bool = false
  }

  let rules: [Rule]
  private let compiled: [CompiledGlob?]
  /// Whether any pattern has a character outside ASCII.
  private let hasLetters: Bool
  /// For each ASCII character, the positions of the rules that may match a name which ends with it. One more list has all rules.
  private let candidates: [[Int]]
  /// The last directory that was found to be included. Callers visit a directory's entries together, so it is tested once.
  private let included: Mutex<[UInt32]> = Mutex([])

  init(_ rules: [Rule]) {
    self.rules = rules
    compiled = rules.map { CompiledGlob($0.glob) }
    hasLetters = rules.contains { !$0.glob.letters.isEmpty }
    let ends = rules.map(\.glob.tokens.last)
    candidates =
      (0..<CompiledGlob.asciiCount).map { last in
        ends.indices.filter { ends[$0]?.mayEnd(with: last) != false }
      } + [Array(ends.indices)]
  }

  static func == (lhs: PatternMatcher, rhs: PatternMatcher) -> Bool { lhs.rules == rhs.rules }

  /// - Parameter path: ends in "/" for a directory.
  func excludes(_ path: [UInt8]) -> Bool {
    let characters = Glob.characters(of: path)
    let known = included.withLockIfAvailable { Self.commonDirectory(of: $0, characters) } ?? 0
    var start = known
    defer { if start > known { _ = included.withLockIfAvailable { $0 = Array(characters[..<start]) } } }
    for end in known..<characters.count where characters[end] == Glob.slash {
      if excludes(start..<end, of: characters, isDirectory: true) { return true }
      start = end + 1
    }
    return start < characters.count && excludes(start..<characters.count, of: characters, isDirectory: false)
  }

  private func excludes(_ name: Range<Int>, of characters: [UInt32], isDirectory: Bool) -> Bool {
    let last = min(name.last.map { characters[$0] } ?? .max, CompiledGlob.asciiCount)
    let hasOtherForms = hasLetters && characters.contains { $0 >= CompiledGlob.asciiCount }
    for position in candidates[Int(last)].reversed()
    where isDirectory || !rules[position].glob.matchesDirectoriesOnly {
      let text = rules[position].glob.isAnchored ? 0..<name.upperBound : name
      let isMatch =
        compiled[position]?.matches(characters, in: text) ?? rules[position].glob.matches(characters[text])
      if isMatch || hasOtherForms && rules[position].glob.matchesOtherForm(of: characters[text]) {
        return !rules[position].isException
      }
    }
    return false
  }

  /// - Returns: its length, with the "/".
  private static func commonDirectory(of one: [UInt32], _ other: [UInt32]) -> Int {
    var length = 0
    for index in 0..<min(one.count, other.count) {
      guard one[index] == other[index] else { break }
      if one[index] == Glob.slash { length = index + 1 }
    }
    return length
  }
}
