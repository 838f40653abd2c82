import StreamDiffCore
import Testing

@Suite struct MassDeletionGuardTests {
  @Test("a wipe is found wherever it falls in time", arguments: [0, 1800, 3300, 3590, 7000])
  func slidingWindow(start: Int) {
    var wipe = MassDeletionGuard(window: .seconds(3600))
    #expect(wipe.loss(deleting: 1, leaving: 100, now: .zero) == nil)
    let losses = (1...6).map { step in
      wipe.loss(deleting: 9, leaving: 100 - 9 * step, now: .seconds(start + 100 * step))
    }
    #expect(losses.map { $0 != nil } == [false, false, false, false, false, true])
  }

  @Test("deletions that are further apart than the window do not add up")
  func slowDecline() {
    var decline = MassDeletionGuard(window: .seconds(3600))
    var remaining = 10_000
    for hour in 0..<8 {
      let deleted = remaining * 2 / 5
      remaining -= deleted
      #expect(decline.loss(deleting: deleted, leaving: remaining, now: .seconds(3700 * hour)) == nil)
    }
  }

  @Test("expired entries count neither as lost nor as left")
  func expiry() {
    var sessions = MassDeletionGuard(window: .seconds(3600))
    #expect(sessions.loss(deleting: 400, leaving: 1600, now: .zero) == nil)
    sessions.grow(by: 400)
    sessions.expire(1900)
    #expect(sessions.loss(deleting: 1, leaving: 99, now: .seconds(600)) == nil)
    let loss = sessions.loss(deleting: 50, leaving: 49, now: .seconds(700))
    #expect(loss?.deleted == 51 && loss?.peak == 100)
  }

  @Test("steady expiry does not hide a slow wipe")
  func wipeAmidExpiry() {
    var wipe = MassDeletionGuard(window: .seconds(3600))
    let losses = (1...6).map { step in
      wipe.expire(30)
      wipe.grow(by: 30)
      return wipe.loss(deleting: 9, leaving: 100 - 9 * step, now: .seconds(100 * step))
    }
    #expect(losses.map { $0 != nil } == [false, false, false, false, false, true])
  }
}
