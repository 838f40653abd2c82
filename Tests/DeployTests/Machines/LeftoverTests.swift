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

  @Test("a report names crowded directories and databases in place of their files")
  func topMostPaths() {
    let files = ["a.log", "conf/local.ini", "db", "db-wal", "uploads/"] + (0..<9).map { "media/\($0)" }
    let paths = TopMostPaths.of(files.map { Array($0.utf8) })
    #expect(paths.map { printable($0) } == ["conf/local.ini", "db", "media/", "uploads/", "a.log"])
  }

  @Test("a status lists the application's files, but not as a warning")
  func applicationFiles() {
    var report = MachineReport(name: "web-1")
    report.warnings = [MachineWarning(.applicationFiles, paths: ["uploads/"])]
    let status = RolloutStatus(
      [HeldReport(report, from: .anonymous, age: .zero)], versions: [], RolloutQuery())
    #expect(status.warnings == [] && status.applicationFiles?.hasSuffix("web-1: uploads/") == true)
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
