import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite struct FileHoldTests {
  private static func file(_ path: String, bytes: Int = 1) -> ApplicationFile {
    var file = ApplicationFile(Array(path.utf8), bytes: bytes)
    file.isExpendable = FileNaming.isLog(file.path)
    return file
  }

  private static func database(_ path: String) -> ApplicationFile {
    ApplicationFile(database: Array(path.utf8))
  }
  private static func lifts(_ text: String) throws -> HoldLifts { try HoldLifts(parsing: Array(text.utf8)) }

  /// The lines that a publisher would copy from the report.
  private static func lifts(printedBy hold: FileHold) throws -> HoldLifts {
    let message = "/srv/site/current stays as it is, because " + hold.message(in: "/srv/site")
    let reported = MachineReport.Failure(.held, at: nil, fitting: message).message
    let quoted = reported.split(separator: "'").filter { $0.hasPrefix("leave ") || $0.hasPrefix("delete ") }
    return try lifts(quoted.joined(separator: "\n"))
  }

  private static func shipped(files: Int) -> DiskAmount {
    (0..<files).reduce(.zero) { total, _ in total + FileHold.weight(ofFileWith: 1000) }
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
    let database = Self.database("var/shop.db")
    #expect((FileHold(leaving: [database], shipped: nil, lifts) != nil) == holds)
    #expect((FileHold(excludedDatabases: [database.path], lifts) != nil) == holds)
  }

  @Test("added files hold if they exceed the shipped ones in number or size, and logs never do")
  func halfOfTree() {
    func holds(_ files: [ApplicationFile]) -> Bool {
      FileHold(leaving: files, shipped: Self.shipped(files: 4), HoldLifts()) != nil
    }
    #expect(
      !holds((0..<4).map { Self.file("uploads/\($0)") }) && holds((0..<5).map { Self.file("uploads/\($0)") }))
    #expect(!holds([Self.file("core", bytes: 40_000)]) && holds([Self.file("core", bytes: 60_000)]))
    #expect(!holds([Self.file("app.log", bytes: 1 << 30)]))
  }

  @Test("a hold for room names the fewest paths, and a database only if nothing else is enough")
  func noRoom() {
    var orders = ApplicationFile(Array("orders".utf8), bytes: 900)
    orders.database = orders.path
    let files = [
      Self.file("public/uploads/a", bytes: 300), Self.file("public/uploads/b", bytes: 300),
      Self.file("core", bytes: 100), Self.file("app.log", bytes: 50), orders,
    ]
    func patterns(missing: Int) -> [String]? {
      FileHold(lacking: DiskAmount(bytes: missing, inodes: 0), beside: files, HoldLifts())?.patterns
    }
    #expect(patterns(missing: 50) == nil && patterns(missing: 1651) == nil)
    #expect(patterns(missing: 650) == ["/public/uploads/"])
    #expect(patterns(missing: 750) == ["/public/uploads/", "/core"])
    #expect(patterns(missing: 751) == ["/orders"])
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
    var files = (0..<Int.random(in: 3...40, using: &random)).map { _ in ApplicationFile(path(), bytes: 5000) }
    for number in 0..<Int.random(in: 0...6, using: &random) {
      var database = ApplicationFile(path() + "\(number).db".utf8, bytes: 5000)
      database.database = database.path
      files.append(database)
    }
    let shipped = Self.shipped(files: 2)
    let left = try #require(FileHold(leaving: files, shipped: shipped, HoldLifts()))
    #expect(
      FileHold(leaving: files, shipped: shipped, try Self.lifts(printedBy: left)) == nil)

    let missing = DiskAmount(bytes: .random(in: 1...5000 * files.count, using: &random), inodes: 0)
    let full = try #require(FileHold(lacking: missing, beside: files, HoldLifts()))
    let budget = SetAsideBudget(disk: DiskAmount(bytes: 1 << 20, inodes: 1000), free: .zero)
    let deleted = budget.deletions(among: files, missing: missing, try Self.lifts(printedBy: full))
    #expect(5000 * deleted.count >= missing.bytes)
  }

  @Test(
    "an invalid line is refused with its number",
    arguments: ["*.db", "leave", "keep /a", "leave '/a'", "leave /a # old", "delete [a"])
  func invalidLine(line: String) {
    let problem = #expect(throws: ConfigurationText.Problem.self) { try Self.lifts("leave /b\n\(line)\n") }
    #expect(problem?.line == 2)
  }
}
