import StreamDiffCore
import Testing

@Suite struct RepositoryLedgerTests {
  private func backup(_ name: String, index: UInt64 = 0, failure: String? = nil) -> RepositoryBackup {
    var backup = RepositoryBackup(repository: name)
    backup.index = LogIndex(index)
    backup.failure = failure
    return backup
  }

  @Test func aFailureKeepsTheLastSuccessAndItsAge() {
    var ledger = RepositoryLedger()
    _ = ledger.report(backup("r", index: 7), now: .seconds(10), clock: 1)
    _ = ledger.report(backup("r", failure: "denied"), now: .seconds(50), clock: 2)
    let record = ledger.records(now: .seconds(60))[0]
    #expect(record.index == LogIndex(7))
    #expect(record.age == .seconds(50))
    #expect(record.problem(timeout: .zero) == .failed("denied"))
  }

  @Test func onlyAContinuousBackupBecomesOverdue() {
    var record = backup("r", index: 1)
    record.age = .seconds(26)
    #expect(record.problem(timeout: .seconds(5)) == nil)
    record.interval = .seconds(10)
    #expect(record.problem(timeout: .seconds(6)) == nil)
    #expect(record.problem(timeout: .seconds(5)) == .overdue(age: .seconds(26)))
  }

  @Test func aLaterReportWinsAlthoughItsMembersClockIsBehind() {
    var ahead = RepositoryLedger()
    var behind = RepositoryLedger()
    _ = ahead.report(backup("r", index: 1), now: .zero, clock: 1_000_000)
    behind.merge(ahead.records(now: .zero), at: .zero)
    _ = behind.report(backup("r", index: 2), now: .seconds(500), clock: 5)
    ahead.merge(behind.records(now: .seconds(503)), at: .seconds(20))
    #expect(ahead.records(now: .seconds(21)).map(\.index) == [LogIndex(2)])
    #expect(ahead.records(now: .seconds(21)).map(\.age) == [.seconds(4)])
  }

  @Test("members agree within the limit and then stop changing, whatever they took apart", arguments: 0..<20)
  func convergence(seed: Int) {
    var random = SplitMix64(seed: UInt64(seed))
    var members = [RepositoryLedger](repeating: RepositoryLedger(), count: 3)
    func exchange(from: Int, to: Int) -> Bool {
      let records = members[from].records(now: .zero)
      return members[to].merge(records, at: .zero)
    }
    for step in 0..<UInt64(600) {
      let member = Int.random(in: 0..<3, using: &random)
      let name = "\(Int.random(in: 0..<100, using: &random))"
      let clock = step / 8 + UInt64(member)
      switch Int.random(in: 0..<20, using: &random) {
      case 0: _ = exchange(from: member, to: (member + 1) % 3)
      case 1..<9: _ = members[member].forget(name, clock: clock)
      case 9..<12: _ = members[member].report(backup(name, failure: "\(step)"), now: .zero, clock: clock)
      default: _ = members[member].report(backup(name, index: step + 1), now: .zero, clock: clock)
      }
      #expect(members[member].records(now: .zero).count <= RepositoryLedger.maximumRecords)
    }
    let changes = (0..<30).map { exchange(from: $0 % 3, to: ($0 + 1) % 3) }
    #expect(!changes.suffix(3).contains(true))
    #expect(Set(members.map { $0.records(now: .zero) }).count == 1)
  }
}
