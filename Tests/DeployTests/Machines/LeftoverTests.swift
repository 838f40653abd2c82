import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite struct LeftoverTests {
  @Test("logs are told from data with similar names")
  func logs() {
    let logs = [
      "app.log", "a/App.LOG.2.gz", "error_log", "access.log-20260101", "nohup.out", "var/logs/today",
      "log/app.txt", "logs/current.1.gz",
    ]
    let data = [
      "catalog", "blog/post.md", "logo.png", "ship.log.pdf", "db/000012.log", "log-cabin.jpg", "1",
      "diary/logs/photo.jpg",
    ]
    #expect((logs + data).filter { FileNaming.isLog(Array($0.utf8)) } == logs)
  }

  @Test("a warning names new directories, crowded ones and databases in place of their files")
  func topMostPaths() {
    let directories = Set(["conf/", "media/"].map { Array($0.utf8) })
    let files =
      ["a.log", "conf/local.ini", "db-wal", "uploads/2026/a", "uploads/b"] + (0..<9).map { "media/\($0)" }
    var top = TopMostPaths()
    for file in files { top.add(Array(file.utf8), beside: directories) }
    #expect(top.paths.map { printable($0) } == ["conf/local.ini", "db", "media/", "uploads/", "a.log"])
  }

  private static func file(_ path: String, bytes: Int, modified: Int = 0, database: String? = nil)
    -> ApplicationFile
  {
    var file = ApplicationFile(Array(path.utf8), bytes: bytes, modified: modified)
    file.isExpendable = FileNaming.isLog(file.path)
    file.database = database.map { Array($0.utf8) }
    return file
  }

  private static func budget(free: Int) -> SetAsideBudget {
    SetAsideBudget(disk: DiskAmount(bytes: 1000, inodes: 100), free: DiskAmount(bytes: free, inodes: 100))
  }

  @Test("empty logs count against the inodes, and the oldest go")
  func inodes() {
    let files = (0..<12).map { Self.file("\($0 + 1).log", bytes: 0, modified: -$0) }
    #expect(Self.budget(free: 1000).deletions(among: files) == [11, 10])
  }

  @Test("only logs are deleted unasked, and only the publisher's line deletes data")
  func expendableFiles() throws {
    let files = [
      Self.file("uploads/video", bytes: 400), Self.file("app.log", bytes: 50),
      Self.file("audit.log", bytes: 200, database: "audit.log"),
      Self.file("audit.log-wal", bytes: 1, database: "audit.log"),
    ]
    func deletions(missing: Int, _ lines: String = "") throws -> [Int] {
      let lifts = try HoldLifts(parsing: Array(lines.utf8))
      return Self.budget(free: 0).deletions(
        among: files, missing: DiskAmount(bytes: missing, inodes: 0), lifts)
    }
    #expect(try deletions(missing: 0, "delete /*") == [])
    #expect(try deletions(missing: 50, "delete /*") == [1])
    #expect(try deletions(missing: 51) == [])
    #expect(try deletions(missing: 51, "leave /uploads/") == [])
    #expect(try deletions(missing: 450, "delete /uploads/") == [1, 0])
    #expect(try deletions(missing: 451, "delete /*") == [])
    #expect(try deletions(missing: 60, "delete /audit.log") == [1, 2, 3])
  }

  @Test("the warning of low space comes while the disk still has room for several times the files")
  func lowSpace() {
    func isLow(free: Int, kept: Int) -> Bool {
      Self.budget(free: free).isLow(beside: DiskAmount(bytes: kept, inodes: 1))
    }
    #expect(isLow(free: 499, kept: 125) && isLow(free: 100, kept: 26))
    #expect(!isLow(free: 500, kept: 500) && !isLow(free: 100, kept: 25))
  }

  @Test("a status has one warning for all machines, with their common paths first")
  func fleetWarning() throws {
    let reports = (0..<50).map { number in
      var report = MachineReport(name: "web-\(number)")
      report.warnings = [MachineWarning(.leftBehind, paths: ["core.\(number)", "uploads\u{202e}/"])]
      return HeldReport(report, from: .anonymous, age: .zero)
    }
    let warnings = RolloutStatus(reports, versions: [], RolloutQuery()).warnings
    try #require(warnings.count == 1)
    #expect(
      warnings[0].contains(
        "web-0, web-1, web-10 and 47 more: uploads/, core.0, core.1, core.10, core.11 and more"))
  }

  @Test("long and unprintable paths fit a report")
  func limits() throws {
    let warning = try #require(
      MachineWarning(.deleted, files: (0..<9).map { [UInt8](repeating: $0, count: 4000) }))
    #expect((1...MachineWarning.pathBytes).contains(warning.paths.joined().utf8.count) && warning.hasMore)
    #expect(warning.paths.joined().utf8.allSatisfy { $0 >= 0x20 })
  }
}
