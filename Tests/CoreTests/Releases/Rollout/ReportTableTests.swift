import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct ReportTableTests {
  private struct Row: Hashable {
    let identity: ReporterIdentity
    let name: String
    let age: Duration
  }

  private let identities: [ReporterIdentity] =
    [.anonymous] + (1...2).map { ReporterIdentity(name: "same name", key: SHA256.digest([$0])) }

  private func report(_ name: String, process: UInt64 = 1, sequence: UInt64 = 1, follows: Bool = true)
    -> MachineReport
  {
    var report: MachineReport = MachineReport(name: name)
    report.process = process
    report.sequence = sequence
    report.follows = follows
    return report
  }

  @Test(
    "The table keeps its limits, forgets old reports, and evicts only within an identity", arguments: 0..<10)
  func model(seed: Int) {
    var random: SplitMix64 = SplitMix64(seed: seed)
    var table: ReportTable = ReportTable(limit: 20, limitPerIdentity: 12)
    // The oldest first.
    var model: [(identity: ReporterIdentity, name: String, time: Duration)] = []
    var now: Duration = .zero
    var refused: Int = 0
    var evicted: Int = 0
    for _ in 0..<1000 {
      let isLongPause: Bool = Int.random(in: 0..<40, using: &random) == 0
      now += .seconds(Int.random(in: isLongPause ? 0...90_000 : 0...1, using: &random))
      model.removeAll { now - $0.time >= RolloutLimits.retention }
      let held: [HeldReport] = table.reports(in: .default, now: now)[.default] ?? []
      let rows: Set<Row> = Set(held.map { Row(identity: $0.identity, name: $0.report.name, age: $0.age) })
      #expect(rows == Set(model.map { Row(identity: $0.identity, name: $0.name, age: now - $0.time) }))
      #expect(held.count == model.count && table.count == model.count)

      let identity: ReporterIdentity = identities[max(0, Int.random(in: -2...2, using: &random))]
      let name: String = "m\(Int.random(in: 0..<20, using: &random))"
      let own: [Int] = model.indices.filter { model[$0].identity == identity }
      var expected: ReportTable.Outcome = .stored(isNameShared: false)
      if let known = own.first(where: { model[$0].name == name }) {
        model.remove(at: known)
      } else if own.count == 12 || model.count == 20 {
        if let oldest = own.first, now - model[oldest].time >= RolloutLimits.silence {
          model.remove(at: oldest)
          evicted += 1
        } else {
          expected = own.count == 12 ? .identityIsFull : .tableIsFull
          refused += 1
        }
      }
      if case .stored = expected { model.append((identity, name, now)) }
      #expect(table.store(report(name), in: .default, from: identity, now: now) == expected)
    }
    #expect(refused > 0 && evicted > 0 && (table.refused, table.evicted) == (refused, evicted))
  }

  @Test("Expired reports of other identities free their places, although nobody reads the table")
  func expiry() {
    var table: ReportTable = ReportTable(limit: 1)
    _ = table.store(report("a"), in: .default, from: identities[1], now: .zero)
    #expect(table.store(report("a"), in: .default, from: identities[2], now: .seconds(99)) == .tableIsFull)
    #expect(table.refusals(in: nil, now: .seconds(128)).concerns(.default))
    #expect(!table.refusals(in: nil, now: .seconds(129)).concerns(.default))
    let outcome: ReportTable.Outcome = table.store(
      report("a"), in: .default, from: identities[2], now: RolloutLimits.retention)
    #expect(outcome == .stored(isNameShared: false))
  }

  @Test("A refusal at either limit concerns only the keyspace of the refused report", arguments: [1, 2])
  func refusalScope(limit: Int) throws {
    let other: KeyspaceName = try #require(KeyspaceName("other"))
    var table: ReportTable = ReportTable(limit: limit, limitPerIdentity: 3 - limit)
    _ = table.store(report("a"), in: .default, from: identities[1], now: .zero)
    let outcome: ReportTable.Outcome = table.store(report("b"), in: other, from: identities[1], now: .zero)
    #expect(outcome == (limit == 1 ? .tableIsFull : .identityIsFull))
    #expect(table.refusals(in: other, now: .seconds(1)).concerns(other))
    #expect(table.refusals(in: nil, now: .seconds(1)).keyspaces == [other])
    #expect(table.refusals(in: .default, now: .seconds(1)) == ReportRefusals())
  }

  @Test("Refusals in more keyspaces than the table tells apart concern all keyspaces, until they are old")
  func refusalOverflow() throws {
    var table: ReportTable = ReportTable(limit: 0)
    for number in 0...RolloutLimits.refusedKeyspaces {
      if number == RolloutLimits.refusedKeyspaces {
        #expect(!table.refusals(in: nil, now: .zero).concernsAll)
      }
      let keyspace: KeyspaceName = try #require(KeyspaceName("k\(number)"))
      _ = table.store(report("a"), in: keyspace, from: .anonymous, now: .zero)
    }
    #expect(table.refusals(in: .default, now: .seconds(29)).concerns(.default))
    #expect(table.refusals(in: nil, now: .zero).keyspaces.count == RolloutLimits.refusedKeyspaces)
    _ = table.store(report("a"), in: .default, from: .anonymous, now: .seconds(30))
    let later: ReportRefusals = table.refusals(in: nil, now: .seconds(30))
    #expect(later.keyspaces == [.default] && !later.concernsAll)
  }

  @Test("A delayed report does not replace a later one of its process")
  func order() {
    var table: ReportTable = ReportTable()
    for sequence: UInt64 in [5, 4] {
      _ = table.store(report("a", sequence: sequence), in: .default, from: .anonymous, now: .zero)
    }
    #expect(table.reports(in: nil, now: .zero)[.default]?.map(\.report.sequence) == [5])
  }

  @Test("Two followers that take turns share a name; a restart or a single pull between two reports does not")
  func sharedName() {
    var table: ReportTable = ReportTable()
    let turns: [(process: UInt64, follows: Bool, isShared: Bool)] = [
      (1, true, false), (2, true, false), (3, false, false), (2, true, false), (4, true, false),
      (2, true, true),
      (4, true, true),
    ]
    for turn in turns {
      let outcome: ReportTable.Outcome = table.store(
        report("a", process: turn.process, follows: turn.follows), in: .default, from: .anonymous, now: .zero)
      #expect(outcome == .stored(isNameShared: turn.isShared))
    }
  }

  @Test("Text is cut between characters, after control characters are escaped")
  func fitting() {
    #expect(MachineReport.fit("aéé".utf8, into: 4) == "aé")
    #expect(MachineReport.fit([0x1b, 0xff, 97], into: 8) == "\\x1b\\xff")
  }
}
