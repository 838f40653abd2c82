import StreamDiffCore
import Testing

@Suite struct FailedCommandTests {
  private static let good = MachineReport.Content(version: 1, root: SHA256.digest([1]))
  private static let bad = MachineReport.Content(version: 2, root: SHA256.digest([2]))

  /// - Parameter output: `nil` for a machine without a failure.
  private func report(_ name: String, _ output: String?, to ledger: inout ReportLedger) {
    var report = MachineReport(name: name)
    report.channel = "stable"
    report.follows = true
    report.running = Self.good
    if let output {
      report.failure = .init(.migrate, at: Self.bad, message: "exit code 1")
      report.failure?.output = output
    }
    _ = ledger.store(report, of: MachineKey(report, in: .default, from: .anonymous), now: .zero)
  }

  private func survey(_ ledger: inout ReportLedger, about keyspace: KeyspaceName? = .default) -> [HeldReport]
  {
    ledger.answer(as: .init(node: 0, address: ""), about: keyspace, ledger.scope, now: .zero).reports[
      .default] ?? []
  }

  private func outputs(in reports: [HeldReport], _ rollouts: [BatchRollout] = []) -> [String: [String]] {
    var query = RolloutQuery()
    query.listsAll = true
    let failures = RolloutStatus(reports, versions: [], query, rollouts: rollouts).failedCommands
    return Dictionary(uniqueKeysWithValues: failures.map { ($0.failure.output, $0.machines) })
  }

  @Test("the tail has the last 20 lines, as printable text")
  func lines() {
    let text = (1...30).map { "line \($0)\r\n" }.joined()
    #expect(MachineReport.tail(of: text.utf8) == (11...30).map { "line \($0)" }.joined(separator: "\n"))
    #expect(MachineReport.tail(of: [0x1b, 9, 0, 0xff]) == #"\x1b \x00\xff"#)
    #expect(MachineReport.tail(of: []) == "")
  }

  @Test("long lines are cut, and displace no other line", arguments: [1, 19])
  func longLines(count: Int) {
    let text = String(repeating: String(repeating: "é", count: 5000) + "\n", count: count) + "the cause"
    let tail = MachineReport.tail(of: text.utf8)
    #expect(tail.utf8.count <= RolloutLimits.outputBytes && tail.hasSuffix("é\nthe cause"))
    #expect(tail.split(separator: "\n").count == count + 1)
  }

  @Test("each distinct failure is listed once")
  func distinct() {
    var ledger = ReportLedger(source: 1)
    for (name, output) in [("a", "no table"), ("b", "no space"), ("c", "no table"), ("a", "no table")] {
      report(name, output, to: &ledger)
    }
    #expect(outputs(in: survey(&ledger)) == ["no table": ["a", "c"], "no space": ["b"]])
    #expect(outputs(in: survey(&ledger).map(\.withoutOutput)).isEmpty)
  }

  @Test("the reports that are saved, or collected for the page, have no output")
  func secrecy() {
    var ledger = ReportLedger(source: 1)
    report("a", "password", to: &ledger)
    let reports = (ledger.ownReports(in: nil, now: .zero)[.default] ?? []) + survey(&ledger, about: nil)
    #expect(
      reports.count == 2 && reports.allSatisfy { $0.failedCommand == nil && $0.report.failure?.output == "" })
  }

  @Test("a member keeps the output of 32 machines, and a rare failure stays among them")
  func bound() {
    var ledger = ReportLedger(source: 1)
    report("rare", "no space", to: &ledger)
    for number in 0..<1000 { report("web-\(number)", "no table", to: &ledger) }
    #expect(outputs(in: survey(&ledger)).mapValues(\.count) == ["no space": 1, "no table": 31])
    for number in 0..<1000 { report("web-\(number)", "process \(number)", to: &ledger) }
    #expect(survey(&ledger).count { $0.failedCommand != nil } == 32)
  }

  @Test("output outlasts its failure only while the channel shows that its version was dropped")
  func dropped() {
    var ledger = ReportLedger(source: 1)
    report("a", "no table", to: &ledger)
    report("a", nil, to: &ledger)
    let note = VersionNote(session: SessionID(high: 1, low: 1), time: 0, writer: "ci")
    let rollout = BatchRollout(
      .dropped, to: Self.bad, on: .stable, policy: BatchPolicy(size: .machines(1)), note: note,
      at: LogIndex(1))
    #expect(outputs(in: survey(&ledger), [rollout]) == ["no table": ["a"]])
    #expect(outputs(in: survey(&ledger)).isEmpty)
  }
}
