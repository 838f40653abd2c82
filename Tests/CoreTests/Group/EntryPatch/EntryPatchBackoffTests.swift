import StreamDiffCore
import Testing

@Suite struct EntryPatchBackoffTests {
  private struct Link {
    var backoff = EntryPatchBackoff()
    var last = LogIndex.zero
    var seconds = 0

    /// Sends three patched appends, and waits until patches are allowed again.
    /// - Returns: the seconds of that wait.
    mutating func sendWindow(isMissed: Bool) -> Int {
      let ends = [last + 1, last + 2, last + 3]
      last = ends[2]
      for end in ends { backoff.sent(through: end) }
      for end in ends where isMissed { backoff.missed(through: end, now: .seconds(seconds)) }
      for end in ends { backoff.accepted(through: end) }
      let start = seconds
      while backoff.isPaused(now: .seconds(seconds)) { seconds += 1 }
      return seconds - start
    }
  }

  @Test("pauses begin with the third missed window, grow to a minute, and start over after a rebuilt patch")
  func pauses() {
    var link = Link()
    let growing = (0..<10).map { _ in link.sendWindow(isMissed: true) }
    #expect(growing == [0, 0, 1, 2, 4, 8, 16, 32, 60, 60])
    let later = [false, true, true, true].map { link.sendWindow(isMissed: $0) }
    #expect(later == [0, 0, 0, 1])
  }
}
