import StreamDiffCore
import Testing

@Suite struct CallHoldTests {
  private func hold(election: Int = 500, leaderless: Int = 0, quorum: Bool = true, left: Int? = nil)
    -> Duration?
  {
    CallHold.duration(
      leaderless: .milliseconds(leaderless), reachesQuorum: quorum, timeLeft: left.map { .milliseconds($0) },
      timers: RaftTimers(election: .milliseconds(election)))
  }

  @Test("a member holds calls only while an election may end soon")
  func election() {
    #expect(hold(leaderless: 100) == .milliseconds(400))
    #expect(hold(leaderless: 500) == nil)
    #expect(hold(quorum: false) == nil)
  }

  @Test("the client gets its answer before its own timeout")
  func deadlines() {
    #expect(hold(election: 60_000) == .seconds(2))
    #expect(hold(left: 200) == .milliseconds(100))
    #expect(hold(left: -1) == nil)
  }
}
