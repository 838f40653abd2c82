import StreamDiffCore
import Testing

/// A session with a peer on the same machine sends uncompressed, whatever else the machine does. With a peer nearby it begins
/// with a level that is faster than the network at its start.
struct FirstEncodingTests {
  struct Case: Sendable, CustomTestStringConvertible {
    let name: String
    var codec = AdaptationSettings.CodecChoice.auto
    /// The kernel's round trips and a PING, in microseconds.
    var minimum = 20
    var smoothed = 40
    var ping = 200
    /// Chunks that are sent before the first PING returns.
    var early = 0
    let expected: ChunkEncoding

    var testDescription: String { name }
  }

  private static func zstd(_ level: Int32) -> ChunkEncoding { ChunkEncoding(codec: .zstd, level: level) }

  static let cases = [
    Case(name: "idle machine", expected: .plain),
    Case(name: "busy machine", smoothed: 3000, ping: 1900, expected: .plain),
    Case(name: "late PING", smoothed: 3000, early: 10, expected: .plain),
    Case(name: "PING after the first changes", smoothed: 3000, early: 60, expected: .plain),
    Case(name: "proxy on this machine", ping: 5000, expected: zstd(1)),
    Case(name: "same rack", minimum: 250, smoothed: 300, ping: 400, expected: zstd(-3)),
    Case(name: "same town", minimum: 4000, smoothed: 4000, ping: 4000, expected: zstd(1)),
    Case(name: "codec set by the operator", codec: .zstd, expected: zstd(-3)),
  ]

  @Test("the distance alone tells how a session begins", arguments: cases)
  func firstEncoding(_ each: Case) {
    var settings = AdaptationSettings()
    settings.codec = each.codec
    var controller = TransferController(settings)
    var first = controller.decision.settings.encoding
    for interval in 1...(each.early + 2) {
      var observation = Observation()
      observation.time = .milliseconds(interval * 10)
      var link = LinkSample()
      (link.minRTT, link.rtt) = (.microseconds(each.minimum), .microseconds(each.smoothed))
      if interval <= each.early {
        (observation.chunks, observation.encoding) = (1, controller.decision.settings.encoding)
        (observation.plainBytes, observation.payloadBytes) = (65536, 20000)
        // Encoding is slow, and a lower level is known to be faster.
        observation.encodeTime = .milliseconds(9)
        observation.probes = [(-7, 1), (observation.encoding.level, 9)].map {
          CodecProbeResult(level: $0, plainBytes: 65536, payloadBytes: 20000, time: .milliseconds($1))
        }
        link.bytesSent = UInt64(interval) * 20000
        link.bytesAcknowledged = link.bytesSent
      } else {
        observation.pingRTT = .microseconds(each.ping)
      }
      observation.link = link
      let before = controller.decision.settings.encoding
      _ = controller.receive(observation)
      if interval == 1 { first = controller.decision.settings.encoding }
      if interval == each.early + 1, each.early > 30 { #expect(before != first, "nothing has changed yet") }
    }
    #expect(controller.decision.settings.encoding == each.expected)
  }

  /// The receiver takes 4 MB/s: its window is open in one interval of five, and closed in the others.
  @Test("a receiver that is slow is no reason to compress")
  func slowReceiver() {
    var controller = TransferController()
    var link = LinkSample()
    (link.minRTT, link.rtt) = (.microseconds(20), .microseconds(40))
    for interval in 1...200 {
      var observation = Observation()
      observation.time = .milliseconds(interval * 50)
      let encoding = controller.decision.settings.encoding
      observation.encoding = encoding
      if interval == 1 {
        (observation.pingRTT, observation.sourceWait) = (.microseconds(200), .milliseconds(50))
      } else if interval % 5 == 2 {
        (observation.chunks, observation.plainBytes, observation.acknowledgedBytes) = (8, 1 << 20, 1 << 20)
        observation.payloadBytes = encoding == .plain ? 1 << 20 : 400_000
        observation.encodeTime = .milliseconds(encoding == .plain ? 1 : 10)
        observation.sendWait = .milliseconds(10)
        observation.probes = [-7, -1, 1, 3].map {
          CodecProbeResult(level: $0, plainBytes: 1 << 18, payloadBytes: 100_000, time: .milliseconds(2))
        }
        link.bytesSent += UInt64(observation.payloadBytes)
        link.bytesAcknowledged = link.bytesSent
      } else {
        observation.sendWait = .milliseconds(50)
      }
      observation.link = link
      _ = controller.receive(observation)
      #expect(controller.decision.settings.encoding == .plain, "after \(interval) intervals")
    }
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
      if controller.receive(observation).settings.encoding != .plain { hasCompressed = true }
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
