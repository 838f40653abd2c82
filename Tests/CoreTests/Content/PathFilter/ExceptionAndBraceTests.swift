import StreamDiffCore
import Testing

@Suite struct ExceptionAndBraceTests {
  @Test(
    "Braces add their alternatives once, and keep the pattern itself",
    arguments: [
      ("*.{key,pem}", ["*.key", "*.pem"]), ("{a,b{1,2}}/x", ["a/x", "b1/x", "b2/x"]),
      ("db{,-wal}", ["db", "db-wal"]),
      ("{a,b}{1,2}", ["a1", "a2", "b1", "b2"]), ("{,a}", ["a"]), ("{[,}],b}", ["[,}]", "b"]),
      ("{x{a,b}}", ["{xa}", "{xb}"]),
      ("{a}", []), ("\\{a,b}", []), ("{a\\,b}", []), ("{a,b", []), ("[{]a,b}", []), ("[]{]a,b}", []),
    ])
  func braces(pattern: String, added: [String]) throws {
    let exclusions = try Exclusions([pattern])
    #expect(exclusions.texts == [pattern] + added)
    #expect(try Exclusions(sent: exclusions.texts) == exclusions)
  }

  @Test("Too many alternatives are refused before they are expanded")
  func limit() {
    #expect(throws: Glob.Problem.self) { try Exclusions([String(repeating: "{a,b}", count: 200)]) }
    #expect(throws: Glob.Problem.self) {
      try Exclusions([
        "{a,b}" + String(repeating: "{a,b}", count: 8), "x" + String(repeating: "{a,b}", count: 9),
      ])
    }
  }

  @Test("A ! on the command line is part of a name")
  func literal() throws {
    let exclusions = try Exclusions(["*.log", "!a.log", "!b"])
    #expect(
      exclusions.contains("a.log".utf8) && exclusions.contains("!b".utf8) && !exclusions.contains("b".utf8))
  }
}
