import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffDeploy

private func written(_ flags: [String], target: String = "site", user: String = "web") -> UnitFile {
  let text = SystemdUnit.deployment(
    DeploymentService(destination: "/srv/site"), user: user, program: "/opt/$a 5%/sd",
    arguments: ["deploy"] + flags + ["--", target, "/srv/site"])
  return UnitFile(Array(text.utf8))
}

private func edited(_ command: String) -> UnitFile { UnitFile(Array("[Service]\nExecStart=\(command)".utf8)) }

private func kept(_ unit: UnitFile, given: [String] = []) throws -> [String] {
  try ServiceCommand(of: unit).options(keptBeside: given).flatMap(\.words)
}

@Suite struct ServiceCommandTests {
  @Test func anyTextSurvivesTheUnit() throws {
    var random = SplitMix64(seed: 1)
    var parts = "\"'$%\\\n\r\t ;#=-a{}\u{1b}\u{7f}\u{85}\u{301}\u{600}\u{2028}é".unicodeScalars.map(
      String.init)
    parts += ["--", "--server", "--token-file", "--insecure", "${A}", "%n", "\\x0a", "\nExecStart="]
    for _ in 0..<500 {
      let flags = ["--check", "--exec", "--exclude"].flatMap { name in
        let count = Int.random(in: 0...6, using: &random)
        let text = (0..<count).map { _ in parts.randomElement(using: &random)! }.joined()
        return text.hasPrefix("-") ? ["\(name)=\(text)"] : [name, text]
      }
      let unit = written(flags + ["--server", "a:1", "--insecure", "--token-file", "/t"])
      #expect(try kept(unit).map { Array($0.utf8) } == flags.map { Array($0.utf8) }, "\(flags)")
      let change = try ServiceChange(from: unit, to: written([]))
      #expect(change.former?.program == "/opt/$a 5%/sd")
      #expect(change.lines.allSatisfy { printable($0.utf8) == $0 })
    }
  }

  @Test func aNewFlagKeepsTheOthers() throws {
    let (check, exec, shared) = (["--check", "test"], ["--exec=-reload"], ["--shared", "db"])
    let flags = check + exec + shared + ["--delete-anyway"]
    let unit = written(flags + ["--zone", "a", "--tls", "required", "--tls-ca", "/ca"])
    #expect(try kept(unit) == flags)
    #expect(try kept(unit, given: ["--keep", "3", "--shared", "logs"]) == flags)
    #expect(try kept(unit, given: ["--delete-anyway", "--exec", "restart"]) == check + shared)
    #expect(try kept(unit, given: flags).isEmpty)
  }

  @Test(arguments: [
    "sd deploy site /srv/site --exec 'a $B'",
    "sd deploy --insecure site --exec=\"a $B\" /srv/site --server=a:1 \r\n",
    "sd deploy site \\\r\n# --keep 3 \\\n\t/srv/site --exec 'a\\\n$$B' \\",
    "old\nExecStart=\n ExecStart = sd deploy site /srv/site --exec \\141\\s$\\u0042\n[Unit]\nExecStart=other",
  ])
  func readsAnEditedUnit(command: String) throws {
    #expect(try kept(edited(command)) == ["--exec", "a $B"])
  }

  @Test(arguments: [
    ("", UnitFile.Fault.notOneCommand), ("sd deploy site /a ; b", .notOneCommand),
    ("a\nExecStart=b", .notOneCommand),
    ("sd deploy site /a $FLAGS", .variable), ("sd deploy site /${A}", .variable),
    ("sd deploy site /%i", .specifier),
    ("sd deploy site '/a", .openQuote), (#"sd deploy site /\q"#, .unknownEscape),
    (#"sd deploy site /\x00"#, .unknownEscape),
    (#"sd deploy site /\xff"#, .notText), ("nice sd deploy site /a", .otherCommand),
    (":sd deploy site /a", .otherCommand),
    ("sd deploy site", .otherCommand),
  ])
  func neverGuessesFlags(command: String, fault: UnitFile.Fault) throws {
    #expect(throws: fault) { try kept(edited(command)) }
    #expect(
      try ServiceChange(from: edited(command), to: written([])).droppedSettings.first?.key == "ExecStart")
  }

  @Test func namesEachChange() throws {
    let former = written(
      ["--check", "it's\n\\", "--exec", "a", "--shared", "db", "--keep", "3", "--zone", "z"],
      target: "site:canary")
    let change = try ServiceChange(
      from: former, to: written(["--exec", "b c", "--shared", "logs", "--keep", "3"], user: "shop"))
    let expected = [
      "changed the channel from canary to stable", "kept    --keep 3", #"removed --check $'it\'s\x0a\\'"#,
      "removed --exec a", "removed --shared db", "removed --zone z", "added   --exec 'b c'",
      "added   --shared logs",
      "removed User=web", "added   User=shop",
    ]
    #expect(change.lines == expected)
    #expect(change.droppedSettings.isEmpty)
  }
}

@Suite struct FirstRoundTests {
  private func round(
    _ state: RolloutStatus.State, flags: [String] = [], sinceRestart: Duration? = .seconds(2),
    machines: Int = 1,
    _ edit: (inout HeldReport) -> Void = { _ in }
  ) throws -> FirstRound {
    var held = HeldReport(MachineReport(name: "host"), from: .init(name: "new", key: nil), age: .seconds(1))
    held.report.destination = "/srv/site"
    held.report.follows = true
    edit(&held)
    var status = RolloutStatus()
    status.counts[state] = machines
    status.machines = [
      .init(held, state, .init(channel: "stable", target: 2, version: 2, isOtherContent: false))
    ]
    let reporter = FirstRound.Reporter(
      running: try ServiceCommand(of: written(flags)), on: "host", token: "new")
    return FirstRound(of: reporter, in: status, sinceRestart: sinceRestart)
  }

  @Test func countsOnlyTheReportOfThisProcessAndToken() throws {
    #expect(try round(.current) == .current(version: 2))
    #expect(try round(.current, sinceRestart: nil) == .current(version: 2))
    #expect(try round(.current, sinceRestart: .zero) == .unreported)
    #expect(try round(.current, flags: ["--name", "host"]) == .unreported)
    #expect(
      try round(.current, flags: ["--name", "host"]) { $0.report.destination = "" } == .current(version: 2))
    #expect(try round(.current) { $0.report.destination = "/srv" } == .unreported)
    #expect(try round(.current) { $0.report.follows = false } == .unreported)
    #expect(try round(.current) { $0.identity = .init(name: "old", key: nil) } == .unreported)
    #expect(try round(.silent) { $0.report.hasEnded = true } == .unreported)
    #expect(try round(.current, machines: 5000) { $0.report.name = "other" }.outcome == "unknown")
  }

  @Test func waitsForAResultButNotForSpread() throws {
    #expect(try round(.current) { $0.report.isStarting = true }.isPending)
    #expect(try round(.behind) == .working(version: 2))
    #expect(try round(.behind) { $0.report.remainingDelay = .seconds(60) } == .delayed(version: 2))
  }

  @Test(arguments: [
    (MachineReport.Failure.Stage.check, true, "pending"), (.check, false, "failed"), (.held, true, "failed"),
  ])
  func ignoresTheFailureOfTheFormerProcess(
    stage: MachineReport.Failure.Stage, isStarting: Bool, outcome: String
  ) throws {
    let result = try round(.failed) {
      $0.report.failure = .init(stage, at: nil, message: "why")
      $0.report.isStarting = isStarting
    }
    #expect(result.outcome == outcome)
  }
}
