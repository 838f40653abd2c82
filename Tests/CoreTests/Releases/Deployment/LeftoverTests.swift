import StreamDiffCore
import Testing

@Suite struct LeftoverTests {
  @Test("logs are told from data with similar names")
  func logs() {
    let logs = [
      "app.log", "a/App.LOG.2.gz", "error_log", "access.log-20260101", "nohup.out", "var/logs/today",
    ]
    let data = ["catalog", "blog/post.md", "logo.png", "ship.log.pdf", "db/000012.log", "log-cabin.jpg", "1"]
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

  @Test("empty files count against the inodes, and the oldest go")
  func inodes() {
    let disk = DiskAmount(bytes: 1 << 30, inodes: 100)
    let files = (0..<12).map { SetAsideBudget.File(Array("session-\($0)".utf8), bytes: 0, modified: -$0) }
    #expect(SetAsideBudget(disk: disk, free: disk).deletions(among: files) == [11, 10])
  }

  @Test("the newest data exceeds the share only while half of the disk is free, and no release needs it")
  func recentData() {
    var files = ["video", "app.log"].map { SetAsideBudget.File(Array($0.utf8), bytes: 200, modified: 0) }
    for index in files.indices { files[index].isRecent = true }
    func deletions(free: Int, needed: Int) -> [Int] {
      let amounts = [1000, free, needed].map { DiskAmount(bytes: $0, inodes: 100) }
      return SetAsideBudget(disk: amounts[0], free: amounts[1], needed: amounts[2]).deletions(among: files)
    }
    #expect(deletions(free: 500, needed: 0) == [1])
    #expect(deletions(free: 499, needed: 0) == [1, 0])
    #expect(deletions(free: 500, needed: 900) == [1, 0])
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
