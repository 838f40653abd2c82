import StreamDiffCore
import StreamDiffRepository
import Testing

/// What prunes keep after a loss of entries, and under a wrong clock.
@Suite struct AccidentRetentionTests {
  private static let day: UInt64 = 86_400
  /// Noon of 2026-06-15.
  private static let start: UInt64 = 1_781_524_800

  /// Prunes after each new version, as `repo backup --follow` does.
  private struct History {
    var policy = RetentionPolicy()
    var listed: [RetentionPolicy.Candidate] = []
    private var entries: [UInt64: Int] = [:]

    var numbers: [UInt64] { listed.map(\.number) }

    mutating func add(at time: UInt64, entries count: Int = 1000) {
      let number = (listed.last?.number ?? 0) + 1
      entries[number] = count
      listed.append(.init(number: number, time: time, keyspaces: [.default]))
      prune(at: time)
    }

    mutating func prune(at now: UInt64) {
      for (position, next) in listed.dropFirst().enumerated() {
        let old = entries[listed[position].number]!
        listed[position].losses = entries[next.number]! * 2 < old ? [.default: old] : [:]
      }
      let reasons = policy.reasons(toKeep: listed, now: now)
      listed.removeAll { reasons[$0.number] == nil }
    }
  }

  @Test("The version before a loss stays for seven days, also when the keyspace fills again")
  func sevenDays() {
    var history = History()
    history.policy.last = 1
    for (hour, entries) in [1000, 1, 2, 900, 1000].enumerated() {
      history.add(at: Self.start + UInt64(hour) * 3600, entries: entries)
    }
    history.add(at: Self.start + 7 * Self.day + 3600)
    #expect(history.numbers == [1, 2, 6])
    var (forgetting, ahead) = (history, history)
    forgetting.policy.forgottenKeyspaces = [.default]
    forgetting.prune(at: Self.start + 7 * Self.day + 3600)
    #expect(forgetting.numbers == [6])
    ahead.prune(at: Self.start + 365 * Self.day)
    #expect(ahead.numbers == [1, 2, 6])
    history.prune(at: Self.start + 7 * Self.day + 3601)
    #expect(history.numbers == [6])
  }

  @Test("Of many losses, the oldest eight and the largest keep their versions")
  func bound() {
    var history = History()
    history.policy.last = 1
    for round in 0..<60 as Range<UInt64> {
      history.add(at: Self.start + round, entries: round == 40 ? 5000 : round.isMultiple(of: 2) ? 100 : 1)
    }
    #expect(history.numbers == Array(1...16) + [41, 42, 60])
  }

  @Test(
    "A clock that is wrong for an hour removes nothing that a correct one keeps",
    arguments: [365, -365, -10] as [Int64])
  func wrongClock(days: Int64) {
    var right = History()
    right.policy.within = 3 * Self.day
    right.policy.periods = [.daily: 10, .monthly: 3, .yearly: 2]
    var time = Self.start - 400 * Self.day
    while time < Self.start {
      time += Self.day / 2
      right.add(at: time)
    }
    var wrong = right
    for minutes in 1...9 as ClosedRange<UInt64> {
      let now = time + minutes * 600
      right.add(at: now)
      wrong.add(at: minutes > 6 ? now : UInt64(Int64(now) + days * Int64(Self.day)))
      #expect(Set(wrong.numbers).isSuperset(of: right.numbers), "after \(minutes) versions")
    }
    // Pruning goes on after the correction.
    for day in 1...40 as ClosedRange<UInt64> { wrong.add(at: time + day * Self.day) }
    #expect(wrong.listed.count < 20)
  }

  @Test(
    "A clock that jumps ahead starts the grace period again, and --at reads the removed version meanwhile")
  func grace() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    try await fixture.prune(grace: 60, now: 100)
    let result = try await fixture.prune(grace: 60, now: 365 * Self.day)
    #expect(result.deletedObjects == 0)
    for selector in [RepositoryHead.Selector.number(2), .time(2)] {
      let version = try result.catalog.head.version(selector)
      #expect(try await fixture.read(version, of: result.catalog) == fixture.expected[2])
    }
    #expect(try await fixture.prune(grace: 60, now: 200).deletedObjects == 0)
    #expect(try await fixture.prune(grace: 60, now: 260).deletedObjects > 0)
  }
}
