import StreamDiffCore
import Testing

@Suite struct AppendFlightTests {
  @Test(
    "the bytes in flight to a member rise only on a long, fast link",
    arguments: [(1000, 1, 4...4), (10, 80, 4...4), (500, 80, 12...20), (10_000, 200, 32...32)])
  func window(megabits: Int, roundTrip: Int, mebibytes: ClosedRange<Int>) throws {
    var leader = ModelReplica(memberOf: 2)
    var now = leader.lead()
    leader.acknowledge(1, from: 2, now: now)
    _ = leader.core?.propose(Array(repeating: [UInt8](repeating: 0, count: 1 << 20), count: 150))
    var linkFree = now
    var answers: [(index: LogIndex, due: Duration)] = []
    for _ in 0..<100 {
      for entry in leader.work(now: now).appends.flatMap(\.entries) {
        linkFree = max(linkFree, now) + .microseconds(entry.encoded.count * 8 / megabits)
        answers.append((entry.index, linkFree + .milliseconds(roundTrip)))
      }
      now = answers[0].due
      leader.acknowledge(answers.removeFirst().index.rawValue, from: 2, now: now)
    }
    #expect(mebibytes.contains(answers.count + 1))
  }
}
