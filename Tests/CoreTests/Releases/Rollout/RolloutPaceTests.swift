import StreamDiffCore
import Testing

@Suite struct RolloutPaceTests {
  private func pause(machines: Int, work: Int, holds: Bool = true) -> Duration {
    var status = RolloutStatus()
    status.counts[.behind] = machines
    if holds {
      status.revision = 7
      status.heldTime = .milliseconds(900)
    }
    return RolloutPace.pause(after: status, callTime: status.heldTime + .milliseconds(work))
  }

  @Test("a small fleet is asked again at once, even over a long link") func smallFleet() {
    #expect(pause(machines: 3, work: 300) == .milliseconds(3))
  }

  @Test("a large fleet is asked no more often than a member that holds no query", arguments: [1, 100, 5000])
  func largeFleet(work: Int) {
    let polling = pause(machines: 1, work: work, holds: false)
    #expect(polling == .milliseconds(min(2000, max(200, 5 * work))))
    #expect(pause(machines: 10_000, work: work) == polling)
  }

  @Test("a failed call is not repeated at once") func outage() {
    #expect(RolloutPace.pause(after: nil, callTime: .zero) == .milliseconds(200))
  }
}
