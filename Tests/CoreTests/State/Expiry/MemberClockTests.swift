import StreamDiffCore
import Testing

@Suite("The clocks of a majority decide")
struct MemberClockTests {
  private static let noon = KeyDeadline(clamping: 1 << 40)
  private static let day = 86_400

  /// Node 1 judges its clock. Offsets are seconds from the true time, and `nil` is a member that never reported.
  private func verdict(own: Int, _ others: [Int?], silent: Set<Int> = []) -> ClockVerdict {
    var clocks = MemberClocks(tolerance: .seconds(2))
    let now = Duration.seconds(100)
    for (position, offset) in others.enumerated() {
      guard let offset else { continue }
      let age = Duration.seconds(silent.contains(position) ? 60 : 1)
      clocks.heard(Self.noon + (.seconds(offset) - age), from: NodeID(UInt64(position) + 2), now: now - age)
    }
    let members = Members(voters: (0...others.count).map { NodeID(UInt64($0) + 1) })
    return clocks.verdict(on: Self.noon + .seconds(own), of: NodeID(1), among: members, now: now)
  }

  @Test("a single voter trusts its clock")
  func alone() {
    let verdict = verdict(own: Self.day, [])
    #expect(verdict.standing == .agreed && verdict.origin == Self.noon + .seconds(Self.day))
    #expect(verdict.passed == verdict.origin)
  }

  @Test("a follower's wrong clock changes nothing", arguments: [day, -day, 3, -3])
  func wrongFollower(offset: Int) {
    let verdict = verdict(own: 0, [0, offset])
    #expect(verdict.standing == .agreed && verdict.passed == Self.noon && verdict.origin == Self.noon)
    #expect(verdict.outvoted == [NodeID(3)])
  }

  @Test("an outvoted member neither sets deadlines nor deletes", arguments: [day, -day, 3, -3])
  func outvoted(offset: Int) {
    let verdict = verdict(own: offset, [0, 0])
    #expect(verdict.standing == .outvoted(ahead: .seconds(offset)))
    #expect(verdict.passed == nil && verdict.origin == nil && verdict.outvoted.isEmpty)
  }

  @Test("a small error shortens no key's life while all report", arguments: [2, -2])
  func withinTolerance(offset: Int) throws {
    let verdict = verdict(own: offset, [0, 0])
    #expect(try #require(verdict.passed) <= Self.noon && #require(verdict.origin) >= Self.noon)
  }

  @Test(
    "two that disagree delete by the earlier clock, and set deadlines by the one that the third had",
    arguments: [day, -day])
  func disputed(offset: Int) {
    for (own, other) in [(offset, 0), (0, offset)] {
      let remembered = verdict(own: own, [other, 0], silent: [1])
      #expect(remembered.standing == .disputed && remembered.origin == Self.noon)
      #expect(remembered.passed == Self.noon + .seconds(min(0, offset)))
      #expect(verdict(own: own, [other, nil]).origin == Self.noon + .seconds(max(0, offset)))
    }
  }

  /// The leader's clock is a day behind, and the third voter is down. Each report is sent and received at a true time.
  private func origin(after reports: [(sent: Double, received: Double)]) -> KeyDeadline? {
    var clocks = MemberClocks(tolerance: .seconds(2))
    for (sent, received) in reports {
      clocks.heard(Self.noon + .seconds(sent), from: NodeID(2), now: .seconds(received))
    }
    let members = Members(voters: [1, 2, 3].map { NodeID($0) })
    let now = Duration.seconds(reports.last!.received)
    return clocks.verdict(on: Self.noon + .seconds(-Self.day), of: NodeID(1), among: members, now: now).origin
  }

  @Test("reports that have waited during a pause shorten no TTL")
  func delayedReports() {
    #expect(origin(after: [(0, 0), (0.5, 2.5), (1, 2.5)]) == Self.noon + .milliseconds(2500))
    #expect(origin(after: [(0, 0), (0.5, 9), (1, 9)]) == nil)
    #expect(origin(after: [(0, 0), (0.5, 9), (9, 9)]) == Self.noon + .seconds(9))
  }

  @Test("a clock that was set back counts after a second")
  func correctedClock() {
    #expect(origin(after: [(60, 0), (0.5, 0.5), (1, 1)]) == Self.noon + .seconds(61))
    #expect(origin(after: [(60, 0), (0.5, 0.5), (1, 1), (1.5, 1.5)]) == Self.noon + .milliseconds(1500))
  }

  @Test("old reports confirm nothing")
  func unknown() {
    let verdict = verdict(own: 0, [0, nil], silent: [0])
    #expect(verdict.standing == .unknown && verdict.passed == nil && verdict.origin == nil)
  }

  @Test("the middle one of three different clocks keeps the leadership")
  func middle() {
    let verdict = verdict(own: 0, [Self.day, -Self.day])
    #expect(verdict.standing == .disputed && verdict.outvoted == [NodeID(2), NodeID(3)])
  }

  @Test("two wrong clocks of five delete nothing early")
  func fiveVoters() {
    #expect(verdict(own: Self.day, [Self.day, 0, 0, 0]).passed == nil)
    #expect(verdict(own: Self.day, [Self.day, 0, nil, nil]).passed == Self.noon)
  }
}
