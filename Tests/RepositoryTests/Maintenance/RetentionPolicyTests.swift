import StreamDiffCore
import StreamDiffRepository
import Testing

@Suite struct RetentionPolicyTests {
  private static func time(_ text: String) throws -> UInt64 {
    guard case .time(let seconds) = RepositoryHead.Selector(text) else {
      throw RepositoryError(.refused, text)
    }
    return seconds
  }

  private static func history(_ times: [UInt64]) -> [RetentionPolicy.Candidate] {
    zip(1..., times).map { .init(number: $0, time: $1, keyspaces: [.default]) }
  }

  /// 2024-12-29 is a Sunday.
  private static let calendar = [
    "2024-11-30T23:59:59", "2024-12-01T00:00", "2024-12-29T23:59:59", "2024-12-30T00:00", "2024-12-31T10:00",
    "2025-01-01T10:00", "2025-01-01T10:59", "2025-01-01T11:00",
  ]

  @Test(
    "A period keeps its newest version; empty periods do not count, and a spare one keeps the oldest version",
    arguments: [
      (RetentionPolicy.Period.hourly, 2, [7, 8]), (.daily, 4, [3, 4, 5, 8]), (.weekly, 3, [2, 3, 8]),
      (.monthly, 3, [1, 5, 8]), (.yearly, 2, [5, 8]), (.yearly, 3, [1, 5, 8]),
    ] as [(RetentionPolicy.Period, Int, [UInt64])])
  func periods(period: RetentionPolicy.Period, count: Int, kept: [UInt64]) throws {
    var policy = RetentionPolicy()
    policy.periods[period] = count
    let versions = Self.history(try Self.calendar.map(Self.time))
    #expect(policy.reasons(toKeep: versions, now: .max).keys.sorted() == kept)
  }

  @Test("--keep-within counts from the newest version, and removes nothing if that is in the future")
  func within() {
    var policy = RetentionPolicy()
    policy.within = 100
    #expect(policy.reasons(toKeep: Self.history([99, 100, 200]), now: 9999).keys.sorted() == [2, 3])
    #expect(policy.reasons(toKeep: Self.history([99, 100, 9999]), now: 200).keys.sorted() == [1, 2, 3])
  }

  @Test("--keep-within keeps the state at the start of its window, however old that version is")
  func quietPeriod() {
    var policy = RetentionPolicy()
    policy.within = 100
    #expect(policy.reasons(toKeep: Self.history([1, 2, 5000]), now: 5000).keys.sorted() == [2, 3])
  }

  @Test("The last version with entries in a keyspace stays")
  func emptied() {
    var versions = Self.history([1, 2, 3, 4])
    for index in [2, 3] { versions[index].emptyKeyspaces = [.default] }
    var policy = RetentionPolicy()
    policy.last = 1
    #expect(
      policy.reasons(toKeep: versions, now: 4) == [2: [.lastWithEntries(.default)], 4: [.newest, .last]])
    policy.forgottenKeyspaces = [.default]
    #expect(policy.reasons(toKeep: versions, now: 4) == [4: [.newest, .last]])
  }

  @Test("The last version with a keyspace stays until the user gives the keyspace up")
  func lastHolder() throws {
    let users = try #require(KeyspaceName("users"))
    let versions = zip(1..., [[users], [users, .default], [.default], [.default]]).map {
      RetentionPolicy.Candidate(number: $0, time: 0, keyspaces: $1)
    }
    var policy = RetentionPolicy()
    policy.last = 1
    #expect(policy.reasons(toKeep: versions, now: 0) == [2: [.lastWith(users)], 4: [.newest, .last]])
    policy.forgottenKeyspaces = [users, .default]
    #expect(policy.reasons(toKeep: versions, now: 0) == [4: [.newest, .last]])
  }

  @Test("With any clocks, the newest version and every keyspace stay, and a second prune removes nothing")
  func properties() throws {
    let names = try ["a", "b", "c"].map { try #require(KeyspaceName($0)) }
    var removed = 0
    for seed in 0..<300 as Range<UInt64> {
      var random = SplitMix64(seed: seed)
      var time = 1_700_000_000
      let versions = (1...UInt64.random(in: 1...40, using: &random)).map { number in
        time += Int.random(in: -20_000...400_000, using: &random) >> Int.random(in: 0...8, using: &random)
        return RetentionPolicy.Candidate(
          number: number, time: UInt64(time), keyspaces: names.filter { _ in Bool.random(using: &random) })
      }
      var policy = RetentionPolicy()
      policy.last = .random(in: 0...2, using: &random)
      for period in RetentionPolicy.Period.allCases {
        policy.periods[period] = .random(in: 0...3, using: &random)
      }
      let reasons = policy.reasons(toKeep: versions, now: .max)
      let kept = versions.filter { reasons[$0.number] != nil }
      #expect(kept.last == versions.last, "seed \(seed)")
      #expect(Set(kept.flatMap(\.keyspaces)) == Set(versions.flatMap(\.keyspaces)), "seed \(seed)")
      #expect(policy.reasons(toKeep: kept, now: .max).count == kept.count, "seed \(seed)")
      removed += versions.count - kept.count
    }
    #expect(removed > 1000)
  }
}
