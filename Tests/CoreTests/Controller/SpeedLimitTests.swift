import StreamDiffCore
import Testing

@Suite("What limits a session's speed")
struct SpeedLimitTests {
  /// 50 ms in which the sending task waited so many of them for the source, for credit, for room and for its rate.
  private static func interval(
    _ source: Int, _ credit: Int, _ room: Int, rate: Int = 0, hasArrived: Bool, unsent: UInt64 = 0
  ) -> Observation {
    var observation = Observation()
    observation.chunks = 1
    observation.sourceWait = .milliseconds(source)
    observation.creditWait = .milliseconds(credit)
    observation.sendWait = .milliseconds(room + rate)
    observation.rateWait = .milliseconds(rate)
    var link = LinkSample()
    (link.bytesSent, link.bytesAcknowledged) = (1000, hasArrived ? 1000 : 500)
    link.bytesNotSent = unsent
    observation.link = link
    return observation
  }

  @Test(
    "the part that takes most of the time is the limit",
    arguments: [
      (interval(45, 0, 0, hasArrived: true), "finding and reading what to send"),
      (interval(2, 0, 3, hasArrived: true), "the sender's processor"),
      (interval(0, 5, 40, hasArrived: false, unsent: 100_000), "the network"),
      (interval(0, 5, 40, hasArrived: false), "the receiver's flow-control window"),
      (interval(0, 20, 25, hasArrived: true), "the receiver"),
      (interval(0, 0, 5, rate: 40, hasArrived: true), "the allowed sending rate"),
    ])
  func parts(observation: Observation, part: String) {
    var controller = TransferController()
    func limit(after observation: Observation, at milliseconds: Int) -> String? {
      var observation = observation
      observation.time = .milliseconds(milliseconds)
      _ = controller.receive(observation)
      return controller.limit.text
    }
    #expect(limit(after: observation, at: 5) == nil, "too early")
    #expect(limit(after: observation, at: 55) == "\(part) is the limit")
    // Where the time is shared, the former one stays.
    let shared = Self.interval(13, 0, 12, hasArrived: false)
    for number in 2..<100 {
      #expect(limit(after: shared, at: 5 + 50 * number) == "\(part) is the limit")
    }
    var idle = Self.interval(50, 0, 0, hasArrived: true)
    idle.chunks = 0
    for number in 100..<200 {
      #expect(limit(after: idle, at: 5 + 50 * number) == "\(part) is the limit")
    }
  }

  @Test(
    "a late seal is blamed on whatever holds the data",
    arguments: [(UInt64(600), "the receiver"), (200_000, "the network")])
  func lateSeal(sent: UInt64, part: String) {
    var controller = TransferController()
    let limits = (1...20).map { number in
      var observation = Self.interval(50, 0, 0, hasArrived: false)
      observation.time = .milliseconds(50 * number)
      observation.link?.bytesSent = sent
      controller.awaitsSeal = number > 2
      if controller.awaitsSeal { observation.chunks = 0 }
      _ = controller.receive(observation)
      return controller.limit.text
    }
    #expect(limits[8] == "finding and reading what to send is the limit")
    #expect(limits[19] == "\(part) is the limit")
  }

  @Test("the network is the limit while the last chunks wait in the socket") func draining() {
    var controller = TransferController()
    for number in 1...20 {
      var observation = Self.interval(50, 0, 0, hasArrived: false, unsent: 100_000)
      (observation.time, observation.chunks) = (.milliseconds(50 * number), 0)
      _ = controller.receive(observation)
    }
    #expect(controller.limit.text == "the network is the limit")
  }
}
