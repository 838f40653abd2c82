import StreamDiffCore
import Testing

/// A session compresses until acknowledgements show that its receiver is on the same machine, and keeps up.
struct FirstEncodingTests {
  struct Case: Sendable, CustomTestStringConvertible {
    let name: String
    var codec = AdaptationSettings.CodecChoice.auto
    /// The kernel's round trips and a PING, in microseconds.
    var minimum = 20
    var smoothed = 40
    var ping = 200
    /// The interval in which the first PING returns.
    var pingInterval = 1
    /// The part of each interval's 4 MiB that the receiver acknowledges.
    var acknowledged = 4 << 20
    let isPlain: Bool

    var testDescription: String { name }
  }

  static let cases = [
    Case(name: "idle machine", isPlain: true),
    Case(name: "busy machine", smoothed: 3000, ping: 1900, isPlain: true),
    Case(name: "late PING", smoothed: 3000, pingInterval: 10, isPlain: true),
    Case(name: "proxy that passes PINGs on", ping: 5000, isPlain: false),
    Case(name: "proxy that answers PINGs, before a slow link", acknowledged: 50_000, isPlain: false),
    Case(name: "proxy that answers PINGs, before a silent receiver", acknowledged: 0, isPlain: false),
    Case(name: "same rack", minimum: 250, smoothed: 300, ping: 400, isPlain: false),
    Case(name: "codec set by the operator", codec: .zstd, isPlain: false),
  ]

  @Test("a near socket alone is no reason to send plain bytes", arguments: cases)
  func firstEncoding(_ each: Case) {
    var settings = AdaptationSettings()
    settings.codec = each.codec
    var controller = TransferController(settings)
    var link = LinkSample()
    (link.minRTT, link.rtt) = (.microseconds(each.minimum), .microseconds(each.smoothed))
    for interval in 1...12 {
      var observation = Observation()
      observation.time = .milliseconds(interval * 10)
      if interval == each.pingInterval { observation.pingRTT = .microseconds(each.ping) }
      if interval > 1 {
        (observation.chunks, observation.encoding) = (16, controller.decision.settings.encoding)
        observation.plainBytes = 4 << 20
        observation.payloadBytes = observation.encoding == .plain ? 4 << 20 : 1 << 20
        observation.encodeTime = .milliseconds(9)
        observation.acknowledgedBytes = each.acknowledged
        observation.bytesInFlight = (interval - 1) * (observation.plainBytes - each.acknowledged)
        link.bytesSent += UInt64(observation.payloadBytes)
        link.bytesAcknowledged = link.bytesSent
      }
      observation.link = link
      let encoding = controller.receive(observation).settings.encoding
      if interval == 1 { #expect(encoding.codec == .zstd) }
    }
    #expect((controller.decision.settings.encoding == .plain) == each.isPlain)
  }

  /// The link carries 12.5 MB/s, and the first level fills a quarter of it.
  @Test("a sender whose burst has shown a fast link fills it with its first change of level")
  func firstChange() throws {
    func goodput(burst: UInt64) throws -> Double {
      var controller = TransferController()
      var link = LinkSample()
      (link.minRTT, link.rtt) = (.milliseconds(20), .milliseconds(20))
      var levels: [Int32] = []
      func estimate() -> (speed: Double, ratio: Double) {
        let usual = CodecProfile().estimate(controller.decision.settings.encoding)
        return (usual.speed / 2, usual.ratio * 1.5)
      }
      for interval in 1...20 where Set(levels).count < 2 {
        var observation = Observation()
        observation.time = .milliseconds(interval * 50)
        observation.pingRTT = link.rtt
        if interval > 1 {
          (observation.chunks, observation.encoding) = (2, controller.decision.settings.encoding)
          observation.plainBytes = Int(estimate().speed / 20)
          observation.payloadBytes = Int(estimate().speed / 20 / estimate().ratio)
          observation.encodeTime = .milliseconds(50)
          observation.acknowledgedBytes = observation.plainBytes
          link.bytesSent += UInt64(observation.payloadBytes)
          (link.bytesAcknowledged, link.deliveryRate) = (link.bytesSent, burst)
        }
        observation.link = link
        levels.append(controller.receive(observation).settings.encoding.level)
      }
      try #require(levels.first == 9 && levels.last != 9)
      return estimate().speed / estimate().ratio
    }
    #expect(try goodput(burst: 12_500_000) >= 12.5e6)
    #expect(try goodput(burst: 0) < 12.5e6)
  }

  /// The far end takes 4 MB/s, and only the receiver's hint tells why.
  @Test(
    "a slow path behind a near socket counts as the network, and a slow receiver does not",
    arguments: [true, false])
  func slowFarEnd(isReceiver: Bool) {
    var controller = TransferController()
    var hint = AdaptationHint()
    hint.applyBytesPerSecond = isReceiver ? 4_200_000 : 400_000_000
    controller.receive(hint)
    var link = LinkSample()
    (link.minRTT, link.rtt) = (.microseconds(20), .microseconds(40))
    for interval in 1...200 {
      var observation = Observation()
      observation.time = .milliseconds(interval * 50)
      let encoding = controller.decision.settings.encoding
      observation.encoding = encoding
      if interval == 1 {
        (observation.pingRTT, observation.sourceWait) = (.microseconds(200), .milliseconds(50))
      } else {
        let estimate = CodecProfile().estimate(encoding)
        (observation.chunks, observation.plainBytes, observation.acknowledgedBytes) = (2, 200_000, 200_000)
        observation.payloadBytes = Int(200_000 / estimate.ratio)
        observation.encodeTime = .seconds(200_000 / estimate.speed)
        observation.sendWait = .milliseconds(50) - observation.encodeTime
        observation.acknowledgementDelay = .milliseconds(interval == 2 ? 5 : 250)
        observation.bytesInFlight = 1 << 20
        link.bytesSent += UInt64(observation.payloadBytes)
        link.bytesAcknowledged = link.bytesSent
      }
      observation.link = link
      _ = controller.receive(observation)
      if isReceiver {
        #expect(controller.decision.settings.encoding.level <= 1, "after \(interval) intervals")
      }
    }
    #expect(controller.limit.part == (isReceiver ? .receiver : .network))
    #expect(
      isReceiver || controller.link.busyRate != nil && controller.decision.settings.encoding.codec == .zstd)
  }

  /// The sender waits for room half of the time, and its last bytes are never acknowledged yet.
  @Test(
    "on this machine, only bytes that the kernel has not sent are a reason to compress",
    arguments: [0, 100_000])
  func delayedAcknowledgements(bytesNotSent: UInt64) {
    var controller = TransferController()
    var link = LinkSample()
    (link.minRTT, link.rtt, link.bytesNotSent) = (.microseconds(20), .microseconds(40), bytesNotSent)
    var hasCompressed = false
    for interval in 1...40 {
      var observation = Observation()
      observation.time = .milliseconds(interval * 50)
      if interval == 1 {
        observation.pingRTT = .microseconds(200)
      } else {
        (observation.chunks, observation.encoding) = (2, .plain)
        (observation.plainBytes, observation.payloadBytes) = (2 << 20, 2 << 20)
        observation.acknowledgedBytes = 2 << 20
        (observation.encodeTime, observation.sendWait) = (.milliseconds(1), .milliseconds(30))
        observation.probes = [-7, -1, 1, 3].map {
          CodecProbeResult(level: $0, plainBytes: 1 << 18, payloadBytes: 50_000, time: .microseconds(500))
        }
        link.bytesSent += 2 << 20
        link.bytesAcknowledged = link.bytesSent - 60_000
      }
      observation.link = link
      if controller.receive(observation).settings.encoding != .plain, interval > 2 { hasCompressed = true }
    }
    #expect(hasCompressed == (bytesNotSent > 0))
  }

  @Test(
    "a slow PING over a local socket is repeated soon, a few times",
    arguments: [(20, 5_000, 7), (20, 200, 0), (20, 40_000, 0), (250, 5_000, 0)])
  func repeatedPings(minimum: Int, ping: Int, expected: Int) {
    var controller = TransferController()
    var link = LinkSample()
    (link.minRTT, link.rtt) = (.microseconds(minimum), .microseconds(minimum))
    var repeats = 0
    for interval in 1...20 {
      var observation = Observation()
      observation.time = .milliseconds(interval * 50)
      (observation.link, observation.pingRTT) = (link, .microseconds(ping))
      _ = controller.receive(observation)
      if controller.link.mayBeLocal { repeats += 1 }
    }
    #expect(repeats == expected)
  }
}
