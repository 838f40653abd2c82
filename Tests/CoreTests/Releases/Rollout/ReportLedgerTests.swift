import StreamDiffCore
import Testing
@testable import CoreSupport

private typealias Simulated = SimulatedReportGroup

@Suite struct ReportLedgerTests {
  private var group = Simulated(voters: 3)

  init() {
    group.settle()
    group.time += RolloutLimits.silence
  }

  @Test(
    "A complete status has every acknowledged report and no forgotten machine, through partitions and restarts",
    arguments: 0..<12)
  func simulation(seed: Int) {
    var random = SplitMix64(seed: seed)
    var group = Simulated(voters: seed.isMultiple(of: 2) ? 3 : 5)
    group.settle()
    var sent: [String: UInt64] = [:]
    var acknowledged: [String: UInt64] = [:]
    var forgotten: [String: UInt64] = [:]
    var waiting: [(node: Int, position: Int, name: String, sequence: UInt64, isForget: Bool)] = []
    var gatesWithoutMember = 0
    for _ in 0..<800 {
      let node = Int.random(in: 1...group.nodes.count, using: &random)
      let name = "m\(Int.random(in: 0..<4, using: &random))"
      switch Int.random(in: 0..<40, using: &random) {
      case 0..<10:
        let sequence = sent[name, default: 0] + 1
        sent[name] = sequence
        // Each report differs from the last, because a mere repetition is acknowledged at once.
        let position = group.store(
          Simulated.report(name, sequence: sequence, hasFailed: sequence.isMultiple(of: 2)), at: node)
        waiting.append((node, position, name, sequence, false))
      case 10..<28:
        for other in group.nodes where Bool.random(using: &random) { group.send(from: node, to: other) }
      case 28:
        group.isolated = Set(group.nodes.shuffled(using: &random).prefix(.random(in: 0...2, using: &random)))
      case 29:
        group.restart(node)
        waiting.removeAll { $0.node == node }
      case 30, 31: group.time += RolloutLimits.silence
      case 32:
        let status = group.status(at: node)
        guard status.isComplete, let seen = status.machines.first(where: { $0.held.report.name == name })
        else { break }
        group.forget(name, at: node)
        acknowledged[name] = nil
        waiting.removeAll { $0.name == name }
        waiting.append(
          (node, group.with(node) { ledger, _ in ledger.position }, name, seen.held.report.sequence, true))
      default:
        let status = group.status(at: node)
        guard status.isComplete else { break }
        if status.members.contains(where: { $0.error != nil }) { gatesWithoutMember += 1 }
        let listed = Dictionary(
          uniqueKeysWithValues: status.machines.map { ($0.held.report.name, $0.held.report.sequence) })
        for (name, sequence) in acknowledged {
          #expect(listed[name] ?? 0 >= sequence, "\(name) is out of date")
        }
        for (name, sequence) in forgotten { #expect(listed[name] ?? .max > sequence, "\(name) has returned") }
      }
      waiting.removeAll { change in
        guard group.progress(of: change.position, at: change.node) == .acknowledged else { return false }
        if change.isForget {
          forgotten[change.name] = change.sequence
        } else {
          acknowledged[change.name] = max(change.sequence, acknowledged[change.name] ?? 0)
        }
        return true
      }
    }
    #expect(gatesWithoutMember > 0 && !forgotten.isEmpty)
  }

  @Test("A report waits for one other voter of three, and for no learner")
  mutating func majority() {
    group.setMembers(voters: [1, 2, 3], learners: [4])
    group.settle()
    let position = group.store(Simulated.report(), at: 1)
    group.send(from: 1, to: 4)
    #expect(group.progress(of: position, at: 1) == .waiting)
    group.send(from: 1, to: 2)
    #expect(group.progress(of: position, at: 1) == .acknowledged)
    group.isolated = [1, 4]
    #expect(group.verdict(at: 3) == .done)
  }

  @Test("A repetition is acknowledged at once, unless the machine has reported elsewhere in between")
  mutating func repetition() {
    group.store(Simulated.report(), at: 1)
    group.settle()
    let repeated = group.store(Simulated.report(sequence: 2), at: 1)
    let afterGap = group.store(Simulated.report(sequence: 4), at: 1)
    #expect([repeated, afterGap].map { group.progress(of: $0, at: 1) } == [.acknowledged, .waiting])
  }

  @Test("A minority stores and shows a report, but neither acknowledges it nor opens the gate")
  mutating func minority() {
    group.isolated = [1]
    let position = group.store(Simulated.report(), at: 1)
    group.settle()
    #expect(group.progress(of: position, at: 1) == .cutOff)
    #expect(group.status(at: 1).counts[.current] == 1)
    #expect(group.verdict(at: 1) == .timeout)
  }

  @Test("Only a member that has once received the dead one's table stands in for it, also after a restart")
  mutating func standingIn() {
    group.store(Simulated.report(hasFailed: true), at: 3)
    group.settle()
    group.isolated = [3]
    for losingFiles in [false, true] {
      group.restart(1, losingFiles: losingFiles)
      group.time += RolloutLimits.silence
      group.settle()
      let status = group.status(at: 1)
      #expect(status.isComplete == !losingFiles)
      #expect(status.machines.map(\.held.report.failure?.stage) == [.exec])
    }
  }

  @Test("The reports of a removed member reach its successor")
  mutating func replacement() {
    group.store(Simulated.report(hasFailed: true), at: 3)
    group.send(from: 3, to: 2)
    group.isolated = [3]
    group.setMembers(voters: [1, 2, 4])
    group.settle()
    group.isolated = [2, 3]
    #expect(group.verdict(at: 4) == .failed)
  }

  @Test("A report that its member has lost in a crash stays listed")
  mutating func lostFile() {
    group.store(Simulated.report(hasFailed: true), at: 3)
    group.settle()
    group.restart(3, losingFiles: true)
    group.settle()
    #expect(group.verdict(at: 3) == .failed)
  }

  @Test("A failed call is repeated soon, then once a second, and soon again after the member's greeting")
  mutating func retries() {
    group.isolated = [3]
    let pauses = (0..<100).map { _ in
      group.send(from: 1, to: 3)
      return group.ledgers[1]?.pause(before: Simulated.id(3))
    }
    #expect(pauses.prefix(2) == [.milliseconds(20), .milliseconds(40)])
    #expect(Set(pauses.dropFirst(6)) == [.seconds(1)])

    group.isolated = []
    group.restart(3)
    group.send(from: 3, to: 1)
    group.with(1) { ledger, _ in ledger.failed(toReach: Simulated.id(3)) }
    #expect(group.ledgers[1]?.pause(before: Simulated.id(3)) == .milliseconds(20))
  }

  @Test("A batch that arrives late does not hide the failure of the machine's next process")
  mutating func lateBatch() throws {
    group.store(Simulated.report(), at: 3)
    let late = try #require(group.with(3) { $0.nextBatch(for: Simulated.id(2), now: $1) })
    group.isolated = [3]
    group.time += .seconds(5)
    group.store(Simulated.report(process: 2, hasFailed: true), at: 1)
    group.time += .seconds(5)
    let receipt = group.with(2) { $0.receive(late, now: $1) }
    #expect(receipt != nil && late.reports.count == 1)
    #expect(group.verdict(at: 2) == .failed)
  }

  @Test("A forgotten machine does not return with the dead member, but with its next report")
  mutating func forgetting() {
    group.store(Simulated.report(), at: 3)
    group.settle()
    group.store(Simulated.report(sequence: 2), at: 3)
    group.isolated = [3]
    group.forget("m", at: 1)
    group.settle()
    for node in group.nodes { group.restart(node) }
    group.isolated = []
    #expect(group.ledgers[3]?.own.count == 1)
    #expect(group.status(at: 3).machines.isEmpty)
    #expect(group.ledgers[3]?.own.count == 0)
    group.store(Simulated.report(sequence: 3), at: 3)
    #expect(group.status(at: 1).machines.count == 1)
  }

  @Test("A queue that overflows is replaced by the whole table, in batches within the limit")
  mutating func overflow() throws {
    let machines = RolloutLimits.batchReports + 1
    for index in 0...RolloutLimits.queuedItems {
      group.store(Simulated.report("m\(index % machines)", sequence: UInt64(index + 1)), at: 1)
    }
    let batches = try (0..<2).map { _ in
      let batch = try #require(group.with(1) { $0.nextBatch(for: Simulated.id(2), now: $1) })
      let receipt = try #require(group.with(2) { $0.receive(batch, now: $1) })
      group.with(1) { $0.received(receipt, from: Simulated.id(2), now: $1) }
      return batch
    }
    #expect(batches.map(\.reports.count) == [RolloutLimits.batchReports, 1])
    #expect(batches.map(\.standing) == [.partial, .whole])
    #expect(group.ledgers[2]?.copies.count == machines)
  }

  @Test("The book keeps the newest orders within its limit, and none beyond the retention")
  func orderLimits() {
    var book = OrderBook(limit: 10)
    for index in 0...10 {
      let order = MachineOrder(.forget(process: 1, sequence: 1), for: Simulated.key("m\(index)"), id: 7)
      let isNew = book.add(order, now: .seconds(index))
      #expect(isNew)
    }
    #expect(Set(book.all(now: .seconds(10)).map(\.machine.name)) == Set((2...10).map { "m\($0)" }))
    let later = MachineOrder(.forget(process: 1, sequence: 1), for: Simulated.key(), id: 8)
    _ = book.add(later, now: RolloutLimits.retention + .seconds(10))
    #expect(book.count == 1 && book.digest == 8)
  }

  @Test("The remaining delay counts down with the report's age")
  func remainingDelay() {
    var report = Simulated.report()
    report.remainingDelay = .seconds(20)
    let left = [5, 20].map { HeldReport(report, from: .anonymous, age: .seconds($0)).remainingDelay }
    #expect(left == [.seconds(15), nil])
  }
}

@Suite struct RetryTests {
  private var group = Simulated(voters: 3)
  private let failed = Simulated.report(hasFailed: true)

  init() {
    group.settle()
    group.time += RolloutLimits.silence
    group.store(failed, at: 1)
    group.settle()
  }

  /// The retry in the answer to `report`.
  private mutating func answer(to report: MachineReport, at node: Int) -> UInt64? {
    group.store(report, at: node)
    for other in group.nodes { group.send(from: node, to: other) }
    return group.ledgers[node]?.pendingRetry(of: Simulated.key())
  }

  @Test("The gate waits from the command until the retry has a result")
  mutating func gate() {
    #expect(group.verdict(at: 2) == .failed)
    group.retry(at: 2, id: 1)
    #expect(group.verdict(at: 1) == .timeout)
    #expect(group.status(at: 3).machines.map(\.state) == [.behind])
    var report = Simulated.report(sequence: 2, hasFailed: true)
    report.retry = 1
    report.isRetrying = true
    group.store(report, at: 1)
    #expect(group.verdict(at: 2) == .timeout)
    report.sequence = 3
    report.isRetrying = false
    group.store(report, at: 1)
    #expect(group.verdict(at: 2) == .failed)
  }

  @Test("A member that has missed the end of a retry does not give it to the next process")
  mutating func once() {
    group.retry(at: 2, id: 1)
    group.settle()
    var report = Simulated.report(sequence: 2, hasFailed: true)
    #expect(answer(to: report, at: 1) == 1)
    report.sequence = 3
    report.retry = 1
    group.store(report, at: 1)
    group.send(from: 1, to: 2)
    group.isolated = [1]
    #expect(group.ledgers[3]?.orders.pendingRetry(for: failed, of: Simulated.key()) == 1)
    #expect(answer(to: Simulated.report(process: 2, hasFailed: true), at: 3) == nil)
    group.retry(at: 3, id: 1)
    #expect(group.ledgers[3]?.pendingRetry(of: Simulated.key()) == nil)
    group.retry(at: 3, id: 2)
    #expect(group.ledgers[3]?.pendingRetry(of: Simulated.key()) == 2)
  }

  @Test(
    "A follower that is offline gets its retry when it returns, unless it has recovered",
    arguments: [true, false])
  mutating func offline(failsAgain: Bool) {
    group.time += .seconds(3600)
    #expect(group.retry(at: 2, id: 1).offline == 1)
    for node in group.nodes { group.restart(node) }
    group.settle()
    _ = answer(to: Simulated.report(process: 2, hasFailed: failsAgain), at: 3)
    #expect(
      answer(to: Simulated.report(process: 2, sequence: 2, hasFailed: true), at: 3) == (failsAgain ? 1 : nil))
  }

  @Test("Machines that take no retries are named, and keep their failures")
  mutating func unable() {
    for name in ["once", "old"] {
      var report = Simulated.report(name, hasFailed: true)
      report.takesRetries = false
      report.follows = name == "old"
      group.store(report, at: 1)
    }
    group.store(Simulated.report("healthy"), at: 1)
    let outcome = group.retry(at: 2, id: 1)
    #expect([outcome.asked, outcome.singlePulls].map { $0.names.sorted() } == [["m"], ["old", "once"]])
    #expect(!outcome.isComplete)
    #expect(group.status(at: 2).counts[.failed] == 2)
  }

  @Test("A follower tries again only after its announcement is acknowledged, and for one round")
  func progress() {
    var progress = RetryProgress()
    var report = failed
    var taken: [Bool] = []
    for retry: UInt64 in [1, 0, 0] {
      progress.acknowledged(report, retry: retry)
      progress.describe(in: &report)
      taken.append(progress.take())
    }
    #expect(taken == [false, true, false])
    let steps = [(false, true), (true, true), (false, false), (false, true)]
    let retrying = steps.map { isRequested, hasFinishedRound in
      progress.observe(isRequested: isRequested, hasFinishedRound: hasFinishedRound)
      progress.describe(in: &report)
      return report.isRetrying
    }
    #expect(retrying == [true, true, true, false])
  }
}
