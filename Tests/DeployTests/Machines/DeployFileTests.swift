import StreamDiffCore
import StreamDiffDeploy
import Testing

@Suite struct DeployFileTests {
  @Test("a file as Windows saves it has all settings")
  func settings() throws {
    let lines = [
      "\u{feff}# shop", "shared = db.sqlite3", "shared = var/uploads/", "disposable = *.tmp", "",
      "check = \"$A\" \"$B\"", "migrate = A=1 ./migrate", "exec = \"echo a #1\"", "health = true",
      "exec-timeout = 1m", "batch = all", "bake = 30s",
    ]
    let file = try DeployFile(parsing: Array(lines.joined(separator: "\r\n").utf8))
    #expect(file.shared == ["db.sqlite3", "var/uploads/"] && file.disposable == ["*.tmp"])
    #expect([file.check, file.migrate, file.exec] == ["\"$A\" \"$B\"", "A=1 ./migrate", "echo a #1"])
    #expect(file.execTimeout == .seconds(60) && file.batch == .percent(100) && file.bake == .seconds(30))
    #expect(try DeployFile(parsing: []) == DeployFile())
  }

  @Test(
    "an invalid line is named",
    arguments: [
      "shared = ../x", "shared = /etc", "shared = .", "shared = *.db", "shared = var/a", "exec = b",
      "check =",
      "check = \" \"", "check = a # b", "[web]", "restart = a", "batch = 0", "bake = 5", "exec-timeout = 0s",
      "text",
    ])
  func refusal(line: String) {
    let problem = #expect(throws: ConfigurationText.Problem.self) {
      try DeployFile(parsing: Array("shared = var\nexec = a\n\(line)\n".utf8))
    }
    #expect(problem?.line == 3)
  }
}
