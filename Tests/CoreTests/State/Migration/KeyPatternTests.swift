import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Patterns for keys")
struct KeyPatternTests {
  @Test(
    "a pattern matches complete keys, byte by byte",
    arguments: [
      ("user:*:token", "user:a/b:c:token", true), ("user:*:token", "user::token", true),
      ("user:*:token", "user:a:tokens", false), ("user:*:token", "x:user:a:token", false),
      ("a?c", "a/c", true), ("a?c", "aéc", false), ("a??c", "aéc", true), ("*", "\0\n", true),
      ("[a-c]", "b", true), ("[c-a]", "b", true), ("[^a-c]", "b", false), ("[^a-c]", "/", true),
      ("[a-]", "-", true), ("[\\]]", "]", true), ("\\*", "*", true), ("\\*", "a", false), ("A", "a", false),
    ])
  func matching(pattern: String, key: String, matches: Bool) throws {
    #expect(try KeyPattern(Array(pattern.utf8)).matches(Array(key.utf8)) == matches)
  }

  @Test(
    "a pattern that is probably a mistake is refused",
    arguments: ["", "[a", "[]", "[^]", "[a-", "a\\", String(repeating: "a", count: 1025)])
  func invalid(pattern: String) {
    #expect(throws: KeyPattern.Problem.self) { try KeyPattern(Array(pattern.utf8)) }
  }

  @Test("matching agrees with trying every length for every star")
  func stars() throws {
    func matches(_ pattern: ArraySlice<UInt8>, _ key: ArraySlice<UInt8>) -> Bool {
      guard let first = pattern.first else { return key.isEmpty }
      if first == UInt8(ascii: "*") {
        return (0...key.count).contains { matches(pattern.dropFirst(), key.dropFirst($0)) }
      }
      return !key.isEmpty && [key.first, UInt8(ascii: "?")].contains(first)
        && matches(pattern.dropFirst(), key.dropFirst())
    }
    var random = SplitMix64(seed: 1)
    func word(of alphabet: String) -> [UInt8] {
      (0..<Int.random(in: 1...7, using: &random)).map { _ in alphabet.utf8.randomElement(using: &random)! }
    }
    for _ in 0..<5000 {
      let (pattern, key) = (word(of: "ab**?"), word(of: "ab"))
      #expect(
        try KeyPattern(pattern).matches(key) == matches(pattern[...], key[...]),
        "\(printable(pattern)) and \(printable(key))")
    }
  }

  @Test("many stars do not make matching exponential")
  func manyStars() throws {
    let pattern = try KeyPattern(Array((String(repeating: "*a", count: 500) + "b").utf8))
    #expect(!pattern.matches([UInt8](repeating: UInt8(ascii: "a"), count: 1000)))
  }
}
