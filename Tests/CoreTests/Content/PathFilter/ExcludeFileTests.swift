import StreamDiffCore
import Testing

struct ExcludeFileTests {
  @Test(
    "a file is read as people save it",
    arguments: [
      ("", []), ("# comment\n; comment\n\n \t\n", []),
      ("\u{feff}*.log\r\n/build/\r\n", ["*.log", "/build/"]),
      ("  *.log \t\n\u{a0}last", ["*.log", "last"]), ("My Documents/", ["My Documents/"]),
      ("space\\  \r\n", ["space\\ "]), ("backslash\\\\ ", ["backslash\\\\"]),
      ("\\#a\n\\!b\n\\- c\n\\include d", ["\\#a", "\\!b", "\\- c", "\\include d"]),
      ("-name\n+page.js\n*#\n{uuid}\na,b\ninclude", ["-name", "+page.js", "*#", "{uuid}", "a,b", "include"]),
    ] as [(String, [String])])
  func reading(text: String, patterns: [String]) throws {
    #expect(try ExcludeFile.patterns(in: Array(text.utf8)) == patterns)
  }

  @Test(
    "a line that would not do what its author means is refused by its number",
    arguments: [
      ("! keep", "directly after"), ("!", "directly after"), ("+ keep", "exceptions"),
      ("- *.o", "filter rules"),
      ("-/ /etc", "filter rules"), ("exclude *.o", "filter rules"), (": .rsync-filter", "filter rules"),
      ("--exclude=*.o", "filter rules"), ("syntax: regexp", "filter rules"), ("'*.o'", "quotes"),
      ("cache/***", "DIR/"), ("*.o # objects", "comment"),
      ("build\\out", "separate"),
      ("a\tb", "U+0009"), ("a\u{a0}b", "U+00A0"), ("a\u{200b}", "U+200B"), ("\u{feff}a", "U+FEFF"),
      ("a\rb", "line end"), ("a\0", "UTF-8"), ("[a", "without its ]"),
      ("\\\u{1b}[a", "\\x1b"),
    ])
  func refusal(line: String, advice: String) {
    let problem = #expect(throws: ConfigurationText.Problem.self) {
      try ExcludeFile.patterns(in: Array("first\n\(line)\n".utf8))
    }
    #expect(problem?.line == 2 && problem?.detail.contains(advice) == true, "\(problem as Any)")
  }

  @Test("the limit counts patterns, not comments")
  func limit() throws {
    let full = Array(String(repeating: "# comment\nname\n", count: Exclusions.maximumPatterns).utf8)
    #expect(try ExcludeFile.patterns(in: full).count == Exclusions.maximumPatterns)
    #expect(throws: ConfigurationText.Problem.self) { try ExcludeFile.patterns(in: full + "more".utf8) }
  }
}
