import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite struct FileHoldTests {
  private static func lifts(_ text: String) throws -> HoldLifts { try HoldLifts(parsing: Array(text.utf8)) }

  /// The lines that a publisher would copy from the report.
  private static func lifts(printedBy hold: FileHold) throws -> HoldLifts {
    let message = "/srv/site/current stays as it is, because " + hold.message(in: "/srv/site")
    let reported = MachineReport.Failure(.held, at: nil, fitting: message).message
    let quoted = reported.split(separator: "'").filter { $0.hasPrefix("leave ") }
    return try lifts(quoted.joined(separator: "\n"))
  }

  @Test(
    "a database holds until a line names it",
    arguments: [
      ("", true), ("leave /*", true), ("leave /var/", true), ("leave /other.db", true),
      ("# leave *.db", true),
      ("leave /var/shop.db", false), ("leave *.db\r\n", false), ("delete shop.db", false),
    ])
  func databaseHold(lines: String, holds: Bool) throws {
    let lifts = try Self.lifts(lines)
    for reason in [FileHold.Reason.database, .excludedDatabase] {
      #expect((FileHold(reason, [Array("var/shop.db".utf8)], lifts) != nil) == holds)
    }
  }

  @Test("what cannot move holds, unless it is a log")
  func unmovableFiles() {
    let paths = ["uploads/", "logs/", "app.log", ".env"].map { Array($0.utf8) }
    #expect(FileHold(.unmovable, paths, HoldLifts())?.patterns == ["/.env", "/uploads/"])
  }

  @Test("only a line that names a database deletes it")
  func deletions() throws {
    let lifts = try Self.lifts("delete /var/\ndelete /old.db\nleave /uploads/")
    func deletes(_ path: String) -> Bool {
      lifts.deletes(Array(path.utf8), isDatabase: path.hasSuffix(".db"))
    }
    #expect(["var/page", "var/shop.db", "old.db", "uploads/a"].filter(deletes) == ["var/page", "old.db"])
  }

  @Test("the lines in a report lift its hold, whatever the names", arguments: UInt64(0)..<100)
  func printedLines(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    let parts = ["a", "é", "e\u{301}", "日本", " ", "#", "'", "*", "[", "{b,c}", "\\", "\n", "!", ".", "-"]
    let words = parts.map { Array($0.utf8) } + [[0xff], Array(repeating: UInt8(ascii: "x"), count: 70)]
    func path() -> [UInt8] {
      let names = (0...Int.random(in: 0...2, using: &random)).map { _ in
        [UInt8(ascii: "n")] + (0..<3).flatMap { _ in words[Int.random(in: words.indices, using: &random)] }
      }
      return Array(names.joined(separator: [UInt8(ascii: "/")]))
    }
    let files = (0..<Int.random(in: 1...40, using: &random)).map { _ in path() }
    let databases = (0..<Int.random(in: 1...6, using: &random)).map { path() + "\($0).db".utf8 }
    for (reason, paths) in [(FileHold.Reason.unmovable, files), (.database, databases)] {
      let hold = try #require(FileHold(reason, paths, HoldLifts()))
      #expect(FileHold(reason, paths, try Self.lifts(printedBy: hold)) == nil)
    }
  }

  @Test(
    "an invalid line is refused with its number",
    arguments: ["*.db", "leave", "keep /a", "leave '/a'", "leave /a # old", "delete [a"])
  func invalidLine(line: String) {
    let problem = #expect(throws: ConfigurationText.Problem.self) { try Self.lifts("leave /b\n\(line)\n") }
    #expect(problem?.line == 2)
  }
}
