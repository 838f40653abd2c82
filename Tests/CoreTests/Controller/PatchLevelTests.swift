import StreamDiffCore
import Testing

/// A sender encodes frames of 2 MiB, at most three ahead of a link.
struct PatchLevelTests {
  private struct Outcome {
    var levels: [Int32] = []
    /// The time in which the link had nothing to carry, after the first frame.
    var idleSeconds = 0.0
  }

  private func send(rate: Double, processor: Double = 1, _ flags: [(String, String)] = []) throws -> Outcome {
    var settings = AdaptationSettings.ofClient
    try settings.apply(flags)
    var controller = TransferController(settings)
    let (step, plain, payload) = (0.05, 2 << 20, 300_000)
    var (outcome, link) = (Outcome(), LinkSample())
    (link.minRTT, link.rtt) = (.milliseconds(20), .milliseconds(22))
    var (backlog, time) = (0.0, 0.0)
    var frame: (level: Int32, seconds: Double, end: Double)?
    while outcome.levels.count < 20 {
      if frame == nil, backlog < 3 * Double(payload), controller.patchPace(afterEncoding: 0) != .paused {
        let level = controller.patchLevel(atLeast: 9)
        let speed = CodecProfile().estimate(ChunkEncoding(codec: .zstd, level: level)).speed * processor
        frame = (level, Double(plain) / speed, time + Double(plain) / speed)
      }
      time += step
      let carried = min(backlog, rate * step)
      if !outcome.levels.isEmpty { outcome.idleSeconds += step - carried / rate }
      backlog -= carried
      var observation = Observation()
      (observation.time, observation.isPatch) = (.seconds(time), true)
      if let done = frame, done.end <= time {
        observation.patchFrames = [
          CodecProbeResult(
            level: done.level, plainBytes: plain, payloadBytes: payload, time: .seconds(done.seconds))
        ]
        outcome.levels.append(done.level)
        (backlog, frame) = (backlog + Double(payload), nil)
      }
      link.bytesAcknowledged += UInt64(carried)
      (link.bytesSent, link.bytesNotSent) = (link.bytesAcknowledged + 1000, UInt64(backlog))
      observation.link = link
      _ = controller.receive(observation)
    }
    return outcome
  }

  @Test("a slow link raises the level, and never waits for it", arguments: [1, 0.3])
  func slowLink(processor: Double) throws {
    let outcome = try send(rate: 250e3, processor: processor)
    #expect(outcome.levels[0] == 9 && outcome.levels[1] > 9, "\(outcome.levels)")
    #expect(
      outcome.levels.suffix(10).allSatisfy { (processor == 1 ? 17 : 12)...17 ~= $0 }, "\(outcome.levels)")
    #expect(outcome.idleSeconds < 0.01)
  }

  @Test(
    "a fast link leaves the usual level, and so does a slow encoder", arguments: [(25e6, 1), (250e3, 0.01)])
  func usualLevel(rate: Double, processor: Double) throws {
    #expect(Set(try send(rate: rate, processor: processor).levels) == [9])
  }

  @Test("the operator's levels override both the usual level and the controller") func overrides() throws {
    #expect(Set(try send(rate: 250e3, [("level-max", "4")]).levels) == [4])
    #expect(try send(rate: 250e3, [("level-max", "13")]).levels.max() == 13)
    #expect(Set(try send(rate: 25e6, [("level-min", "14")]).levels) == [14])
    #expect(Set(try send(rate: 250e3, [("policy", "fixed"), ("level", "2")]).levels) == [2])
  }

  @Test("the encoder waits only for a link that may be slow, and not for long") func pace() {
    var (controller, link) = (TransferController(.ofClient), LinkSample())
    (link.minRTT, link.rtt) = (.milliseconds(20), .milliseconds(20))
    #expect(controller.patchPace(afterEncoding: 1000) == .oneFrame)
    #expect(controller.patchPace(afterEncoding: 100_000) == .paused)
    var near = controller
    for step in 1...10 {
      var observation = Observation()
      (observation.time, observation.isPatch, observation.link) = (.milliseconds(50 * step), true, link)
      if step == 1 {
        observation.patchFrames = [
          CodecProbeResult(level: 9, plainBytes: 1 << 21, payloadBytes: 100_000, time: .milliseconds(40))
        ]
      }
      _ = controller.receive(observation)
      #expect(controller.patchPace(afterEncoding: 0) == (step < 10 ? .paused : .free))
      observation.link?.minRTT = .microseconds(20)
      observation.link?.rtt = .microseconds(20)
      observation.pingRTT = .microseconds(100)
      _ = near.receive(observation)
      #expect(near.patchPace(afterEncoding: 100_000) == .free)
    }
  }

  @Test("an encoder that never fills its link stops waiting for it, until the link holds a frame back")
  func promptLink() {
    var (controller, link) = (TransferController(.ofClient), LinkSample())
    (link.minRTT, link.rtt) = (.milliseconds(20), .milliseconds(20))
    var paces: [PatchPace] = []
    // Each step encodes 40 kB. The link carries all of it, and at last a tenth.
    for (step, arrived) in ([0, 40_000, 40_000, 40_000, 40_000, 4000] as [UInt64]).enumerated() {
      link.bytesAcknowledged += arrived
      link.bytesSent = link.bytesAcknowledged
      var observation = Observation()
      (observation.time, observation.isPatch, observation.link) = (.milliseconds(50 * step + 50), true, link)
      observation.patchFrames = [
        CodecProbeResult(level: 9, plainBytes: 1 << 21, payloadBytes: 40_000, time: .milliseconds(40))
      ]
      _ = controller.receive(observation)
      paces.append(controller.patchPace(afterEncoding: 40_000))
    }
    #expect(paces == [.paused, .paused, .paused, .free, .free, .paused])
  }

  @Test("a receiver's own rates replace those of a report, and the reason if it is old")
  func correction() {
    var report = AdaptationReport(of: TransferController())
    report.wireRate = 6000
    #expect(report.corrected(wireRate: 7000, plainRate: 30000, age: .seconds(2)).reason == report.reason)
    let late = report.corrected(wireRate: 100_000, plainRate: 400_000, age: .seconds(4))
    #expect(late.reason.contains("out of date") && late.wireRate == 100_000 && late.plainRate == 400_000)
  }

  @Test("the report of a patch has no chunks, and a level only if the sender has chosen one") func reports() {
    let controller = TransferController()
    let stored = AdaptationReport(of: controller, used: nil, isPatch: true, notes: [], rejected: [])
    #expect(stored.isPatch && stored.codecName == "patch" && stored.level == nil && stored.reason == "patch")
    let used = ChunkEncoding(codec: .zstd, level: 15)
    #expect(AdaptationReport(of: controller, used: used, isPatch: true, notes: [], rejected: []).level == 15)
    let chunks = AdaptationReport(of: controller, used: used, isPatch: false, notes: [], rejected: [])
    #expect(!chunks.isPatch && chunks.encoding == used && controller.decision.settings.encoding != used)
  }
}
