import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The mark of an unfinished push")
struct PushMarkTests {
  private static let site = KeyspaceName(String(repeating: "s", count: KeyspaceName.maximumBytes))!

  private struct Site: ~Copyable {
    var state = SessionState()
    var records: WriterRecords { WriterRecords(state.store.sessions.writers) }
    var mark: PushMark? { records.mark(of: site) }

    mutating func apply(_ commands: [Command]) throws {
      for command in commands { _ = try state.apply(command) }
    }

    mutating func setMark(known: SessionID? = nil) throws -> PushMark {
      let fresh = SessionID(high: 1, low: state.index.rawValue)
      try apply(PushMark.setting(on: site, known: known, fresh: fresh))
      let mark = mark
      return try #require(mark)
    }

    mutating func openPush(_ session: SessionID) throws {
      try apply([.openSession(SessionOpening(session, writes: WriterRequest(site, writer: "push")))])
    }
  }

  @Test("a late removal spares a renewed mark, even if its session has expired", arguments: [0, 4000])
  func renewal(idleSeconds: Int) throws {
    var site = Site()
    let first = try site.setMark()
    site.state.now = site.state.now + .seconds(idleSeconds)
    _ = try site.state.expire(SessionExpiryPolicy())
    let second = try site.setMark(known: first.record.session)
    #expect((second.record.session == first.record.session) == (idleSeconds == 0))
    try site.apply([first.removal])
    #expect(site.mark == second)
    try site.apply([second.removal])
    #expect(site.mark == nil)
  }

  @Test("the rounds of a mirror share one session record")
  func reuse() throws {
    var site = Site()
    var last: PushMark?
    for _ in 0..<5 {
      let mark = try site.setMark(known: last?.record.session)
      try site.apply([mark.removal])
      last = mark
    }
    #expect(site.state.store.sessions.records.count == 1)
  }

  @Test("the sweep releases a writer after the grace time, and a mark without a keyspace")
  func sweep() throws {
    var site = Site()
    let session = SessionID(high: 2, low: 2)
    try site.apply([Epoch.opening(EpochID(high: 3, low: 3), term: Term(1), after: Term(0))])
    try site.openPush(session)
    _ = try site.setMark()
    var sweep = WriterSweep()
    var remaining: [Int] = []
    for second in 0..<8 {
      let removals = sweep.removals(
        from: site.records, connected: second == 1 ? [session] : [], now: .seconds(second)
      ) { _ in second < 6 }
      try site.apply(removals)
      remaining.append(site.state.store.sessions.writers.count)
    }
    #expect(remaining == [3, 3, 3, 3, 2, 2, 1, 1])
  }

  @Test("the sweep keeps the mark of a first push, whose keyspace does not exist yet")
  func firstPush() throws {
    var site = Site()
    let session = SessionID(high: 2, low: 2)
    try site.openPush(session)
    _ = try site.setMark()
    var sweep = WriterSweep()
    let removals = sweep.removals(from: site.records, connected: [session], now: .zero) { _ in false }
    #expect(removals.isEmpty)
  }

  @Test("a push has no mark to rely on if any leader since its start recorded no epoch")
  func leadersWithoutMarks() throws {
    var site = Site()
    func lead(_ term: UInt64, after previous: UInt64) throws {
      try site.apply([Epoch.opening(EpochID(high: 3, low: term), term: Term(term), after: Term(previous))])
    }
    func isUnmarked(in term: UInt64) -> Bool {
      let leaders = MarkingLeaders(EpochHistory(site.state.store.sessions.writers), term: Term(term))
      return site.records.hasUnmarkedPush(to: Self.site, leaders)
    }
    let session = SessionID(high: 2, low: 2)
    try site.openPush(session)
    var found = [isUnmarked(in: 1)]
    try lead(2, after: 1)
    found.append(isUnmarked(in: 2))
    try site.openPush(session)
    try lead(4, after: 2)
    found += [isUnmarked(in: 4), isUnmarked(in: 5)]
    try lead(6, after: 5)
    found.append(isUnmarked(in: 6))
    _ = try site.setMark()
    found.append(isUnmarked(in: 6))
    #expect(found == [true, true, false, true, true, false])
  }

  @Test(
    "a follower waits a minute for a running push, and briefly for a stopped one",
    arguments: [(0, 2), (10, 11), (1000, 60)])
  func wait(pushStops: Int, expected: Int) {
    var wait = PushWait(limit: PushWait.defaultLimit)
    for start in [0, 100] {
      let end = (0...).first {
        !wait.postpones($0 < pushStops ? .running : .unfinished, now: .seconds(start + $0))
      }
      #expect(end == expected)
      wait.roundEnded()
    }
  }
}
