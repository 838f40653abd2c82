import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The controller in simulated sweeps")
struct SweepTests {
  /// A number in `STREAMDIFF_SWEEPS` multiplies the seeds of the sample, which has a tenth of those of `full`.
  private static let scale =
    ProcessInfo.processInfo.environment["STREAMDIFF_SWEEPS"].flatMap { Int($0) } ?? 1

  private static func seeds(_ count: Int) -> Range<Int> { 0..<testSize(count, sample: count / 10) * scale }

  typealias Conditions = VirtualTransfer.Conditions

  /// Chooses a value from `low` to `high`, with even chances for each power of two between.
  private static func spread(_ low: Double, _ high: Double, _ random: inout SplitMix64) -> Double {
    var (rest, doublings) = (high / low, 0.0)
    while rest > 2 { (rest, doublings) = (rest / 2, doublings + 1) }
    var position = Double.random(in: 0...(doublings + 1), using: &random)
    var value = low
    while position >= 1 { (value, position) = (value * 2, position - 1) }
    return min(high, value * (1 + position))
  }

  /// Chooses a link between a satellite's and a rack's, and data between random and very regular.
  static func conditions(_ random: inout SplitMix64) -> Conditions {
    var now = Conditions()
    now.rtt = spread(0.0005, 0.6, &random)
    now.rate = spread(100_000, 1e9, &random)
    now.loss = [0, 0.001, 0.01, 0.05].randomElement(using: &random)!
    now.shrink = [0, 0.1, 0.5, 1, 2].randomElement(using: &random)!
    now.processor = spread(0.2, 2, &random)
    now.source = spread(20e6, 800e6, &random)
    now.receiver = spread(20e6, 800e6, &random)
    now.contention = [0, 0, 0.5, 1].randomElement(using: &random)!
    now.rest = [.infinity, .infinity, 200e6, 500e6].randomElement(using: &random)!
    now.wander = [0, 0, 0.1, 0.3].randomElement(using: &random)!
    return now
  }

  private static func settling(_ now: Conditions) -> Double { max(4, 10 * now.rtt) }

  @Test("on any link and any data it gets within 10 % of the best fixed setting, and stays there")
  func stationary() {
    var ratios: [Double] = []
    var restless = 0
    // The fifth percentile needs a larger sample than the other sweeps.
    for seed in 0..<testSize(400, sample: 120) * Self.scale {
      var random = SplitMix64(seed: seed)
      let now = Self.conditions(&random)
      var transfer = VirtualTransfer(seed: seed)
      let settling = Self.settling(now)
      let ratio = transfer.run(now, seconds: settling + 30, settle: settling)
      ratios.append(ratio)
      if transfer.changes.count(where: { $0 > settling }) > 15 { restless += 1 }
      #expect(ratio >= 0.8, "seed \(seed): \(now) \(transfer.controller.decision.reason)")
    }
    #expect(ratios.sorted()[ratios.count / 20] >= 0.95)
    // A few measurements of a thousand may mislead it.
    #expect(ratios.count { $0 < 0.9 } <= 1 + Self.scale, "\(ratios.count { $0 < 0.9 })")
    #expect(restless <= Self.scale, "\(restless): more than 15 changes in 30 s")
  }

  @Test(
    "a busy machine keeps compressing where plain bytes would gain a few per cent",
    arguments: [0.04, 0.08, 0.15])
  func busyMachine(_ encodingShare: Double) {
    for seed in Self.seeds(20) {
      // Everything but the encoder allows 3 MB/s, and the link would carry that uncompressed.
      var now = VirtualTransfer.Conditions()
      (now.rtt, now.rate, now.rest) = (0.04, 5e6, 3e6)
      now.contention = encodingShare * 420e6 / now.rest
      var transfer = VirtualTransfer(seed: seed)
      _ = transfer.run(now, seconds: 20, settle: 0)
      let plain = transfer.decisions.first { $0.settings.encoding == .plain }
      #expect(plain == nil, "seed \(seed)")
    }
  }

  @Test("at 100 Mbit/s a sender that is short of processor time still uses level 1") func starved() {
    for seed in Self.seeds(20) {
      var now = VirtualTransfer.Conditions()
      now.rtt = 0.02
      now.rate = 12.5e6
      now.processor = 0.01
      var transfer = VirtualTransfer(seed: seed)
      _ = transfer.run(now, seconds: 20, settle: 0)
      let weak = transfer.decisions.map(\.settings.encoding).first { $0.codec != .zstd || $0.level < 1 }
      #expect(weak == nil, "seed \(seed)")
    }
  }

  @Test("incompressible data is sent without a codec, on any link")
  func incompressible() {
    for seed in Self.seeds(60) {
      var random = SplitMix64(seed: seed)
      var now = Self.conditions(&random)
      (now.shrink, now.wander) = (0, 0)
      var transfer = VirtualTransfer(seed: seed)
      let settling = Self.settling(now)
      _ = transfer.run(now, seconds: settling + 20, settle: settling)
      let rest = transfer.decisions.suffix(400)
      let encoded = rest.count { $0.settings.encoding.codec == .zstd }
      #expect(encoded <= rest.count / 20, "\(seed): \(encoded), \(rest.last?.reason ?? "") \(now)")
    }
  }

  @Test(
    "where the processor is near the limit it is as good as the best fixed setting",
    arguments: [0, 0.15, 0.3])
  func processorBound(_ wander: Double) {
    var ratios: [Double] = []
    for seed in Self.seeds(60) {
      var random = SplitMix64(seed: seed)
      var now = Self.conditions(&random)
      (now.rtt, now.rate) = (0.005, .random(in: 8e6...125e6, using: &random))
      (now.shrink, now.processor) = (
        .random(in: 0.8...2, using: &random), .random(in: 0.3...1, using: &random)
      )
      (now.source, now.receiver, now.rest) = (800e6, 800e6, .random(in: 200e6...500e6, using: &random))
      now.wander = wander
      var transfer = VirtualTransfer(seed: seed)
      let ratio = transfer.run(now, seconds: 34, settle: 4)
      ratios.append(ratio)
      #expect(ratio >= 0.85, "seed \(seed): \(now) \(transfer.controller.decision.reason)")
    }
    #expect(ratios.sorted()[ratios.count / 2] >= 0.97)
    #expect(ratios.sorted()[ratios.count / 20] >= 0.9)
  }

  @Test(
    "it follows each change of a condition, and its return", arguments: Change.allCases)
  func changing(_ change: Change) {
    var late = 0
    for seed in Self.seeds(60) {
      var random = SplitMix64(seed: seed)
      let before = Self.conditions(&random)
      let after = change.applied(to: before)
      var transfer = VirtualTransfer(seed: seed)
      for (part, now) in [before, after, before].enumerated() {
        let settling = part > 0 && change == .distance ? max(12, Self.settling(now)) : Self.settling(now)
        let ratio = transfer.run(now, seconds: settling + 16, settle: settling)
        if ratio < 0.85 { late += 1 }
        #expect(ratio >= 0.5, "seed \(seed), part \(part): \(now) \(transfer.controller.decision.reason)")
      }
    }
    // A network that is never full is tested again after 16 s at the latest.
    #expect(late <= 1 + Self.scale, "\(late) of \(3 * Self.seeds(60).count) parts")
  }

  enum Change: CaseIterable {
    case rate, loss, distance, data, processor

    func applied(to now: Conditions) -> Conditions {
      var after = now
      switch self {
      case .rate: after.rate = now.rate > 10e6 ? now.rate / 10 : now.rate * 10
      case .loss: (after.loss, after.rate) = (0.02, now.rate * 0.9)
      case .distance: after.rtt = min(0.6, now.rtt + 0.1)
      case .data: after.shrink = now.shrink > 0 ? 0 : 1
      case .processor: after.processor = now.processor * 0.5
      }
      return after
    }
  }

  @Test("without kernel samples, acknowledgements suffice")
  func withoutKernel() {
    for seed in Self.seeds(40) {
      var random = SplitMix64(seed: seed)
      let now = Self.conditions(&random)
      var transfer = VirtualTransfer(seed: seed)
      transfer.hasKernel = false
      let settling = Self.settling(now)
      let ratio = transfer.run(now, seconds: settling + 20, settle: settling)
      #expect(ratio >= 0.8, "seed \(seed): \(now) \(transfer.controller.decision.reason)")
    }
  }

  @Test(
    "a near relay before a slow link costs little, whether or not the kernel has counters",
    arguments: VirtualTransfer.Relay.allCases, [true, false])
  func behindRelay(_ relay: VirtualTransfer.Relay, hasKernel: Bool) {
    for seed in Self.seeds(100) {
      var random = SplitMix64(seed: seed)
      var now = Self.conditions(&random)
      (now.rate, now.rtt) = (Self.spread(250e3, 12.5e6, &random), Self.spread(0.002, 0.1, &random))
      (now.source, now.receiver) = (400e6, 300e6)
      var transfer = VirtualTransfer(seed: seed)
      (transfer.relay, transfer.hasKernel) = (relay, hasKernel)
      let ratio = transfer.run(now, seconds: 24, settle: 4)
      #expect(ratio >= 0.9, "seed \(seed): \(now) \(transfer.controller.decision.reason)")
      #expect(transfer.controller.limit.part != .receiver, "seed \(seed): \(now)")
    }
  }

  @Test(
    "chunks stay large while a host is the limit, and shrink when the network is",
    arguments: [false, true])
  func starvedHost(isReceiver: Bool) {
    var now = Conditions()
    now.rate = 125e6
    if isReceiver { now.receiver = 5e6 } else { now.rest = 5e6 }
    var transfer = VirtualTransfer(seed: 1)
    _ = transfer.run(now, seconds: 3, settle: 0)
    #expect(transfer.controller.decision.settings.bytes >= 512 << 10)
    now.rate = 250e3
    _ = transfer.run(now, seconds: 3, settle: 0)
    #expect(transfer.controller.decision.settings.bytes <= 128 << 10)
  }

  @Test("a reason cites the link as it is, and each change of the chunk size has one") func reasons() {
    var now = Conditions()
    var transfer = VirtualTransfer(seed: 1)
    now.rate = 50e6
    _ = transfer.run(now, seconds: 3, settle: 0)
    #expect(transfer.decisions.contains { $0.reason.contains("MB/s") })
    now.rate = 250e3
    _ = transfer.run(now, seconds: 3, settle: 0)
    #expect(
      !transfer.controller.decision.reason.contains(/network \d+\.\d MB/),
      "\(transfer.controller.decision.reason)")
    let changes = zip(transfer.decisions, transfer.decisions.dropFirst()).filter {
      $0.settings.bytes != $1.settings.bytes
    }
    #expect(!changes.isEmpty)
    for (_, after) in changes {
      #expect(after.reason.contains("chunks of \(ByteSize(UInt64(after.settings.bytes))) "))
    }
    _ = transfer.run(now, seconds: 30, settle: 0)
    #expect(transfer.decisions.suffix(200).contains { !$0.reason.contains("B/s") })
  }

  @Test("at 2 Mbit/s a client goes beyond the highest level of a server") func clientLevels() {
    var now = Conditions()
    now.rate = 250e3
    var (client, server) = (
      VirtualTransfer(.ofClient, seed: 1, spread: 0), VirtualTransfer(seed: 1, spread: 0)
    )
    _ = (client.run(now, seconds: 10, settle: 0), server.run(now, seconds: 10, settle: 0))
    #expect(13...17 ~= client.controller.decision.settings.encoding.level)
    #expect(server.decisions.allSatisfy { $0.settings.encoding.level <= 12 })
    #expect(client.delivered > server.delivered)
  }

  @Test("hints and acknowledgements that lie cost at most half of the goodput")
  func lies() {
    for seed in Self.seeds(60) {
      var random = SplitMix64(seed: seed)
      let now = Self.conditions(&random)
      let kind = seed % 4
      var honest = VirtualTransfer(seed: seed)
      // With kernel samples, acknowledged bytes decide nothing. (Without either, nothing is known.)
      honest.hasKernel = kind != 2
      var lied = honest
      var hint = AdaptationHint()
      func number() -> UInt64 {
        [0, 1, 1000, 1 << 20, 1 << 40, .max, random.next()].randomElement(using: &random)!
      }
      hint.decodeBytesPerSecond = number()
      hint.applyBytesPerSecond = number()
      hint.credit = number()
      hint.chunkMinimum = UInt32(truncatingIfNeeded: number())
      hint.chunkMaximum = UInt32(truncatingIfNeeded: number())
      lied.controller.receive(hint)
      lied.lie = { observation in
        switch kind {
        case 0: observation.acknowledgementDelay = .zero
        case 1: observation.acknowledgementDelay = .seconds(3600)
        case 2: observation.acknowledgedBytes = .max
        default: observation.acknowledgedBytes = 0
        }
      }
      let seconds = Self.settling(now) + 10
      _ = honest.run(now, seconds: seconds, settle: 0)
      _ = lied.run(now, seconds: seconds, settle: 0)
      #expect(lied.delivered >= honest.delivered / 2, "seed \(seed), \(kind): \(hint) \(now)")
      for decision in lied.decisions { expectBounded(decision, lied.controller) }
    }
  }

  @Test("a change of tunables that a policy does not use keeps what it has learned")
  func tuned() {
    for seed in Self.seeds(20) {
      var random = SplitMix64(seed: seed)
      let now = Self.conditions(&random)
      var left = VirtualTransfer(seed: seed)
      var tuned = left
      for second in 0..<12 {
        var settings = tuned.controller.settings
        settings.growth = second % 2 == 0 ? 1.6 : 1.5
        tuned.controller.change(to: settings)
        _ = left.run(now, seconds: 1, settle: 0)
        _ = tuned.run(now, seconds: 1, settle: 0)
      }
      #expect(tuned.delivered == left.delivered, "seed \(seed)")
    }
  }

  @Test("every decision is within the limits, whatever the observations")
  func anything() {
    for seed in Self.seeds(400) {
      var random = SplitMix64(seed: seed)
      var settings = AdaptationSettings()
      settings.policy = AdaptationSettings.Policy.allCases.randomElement(using: &random)!
      settings.codec = AdaptationSettings.CodecChoice.allCases.randomElement(using: &random)!
      settings.chunkMin = .random(in: 1...4096, using: &random)
      settings.chunkMax = .random(in: settings.chunkMin...(1 << 20), using: &random)
      settings.chunk = .random(in: settings.chunkMin...settings.chunkMax, using: &random)
      settings.levelMin = [-7, -1, 1, 5].randomElement(using: &random)!
      settings.levelMax = [5, 9, 12, 19].randomElement(using: &random)!
      settings.level = .random(in: max(1, settings.levelMin)...settings.levelMax, using: &random)
      settings.inflightMax = .random(in: (64 << 10)...(1 << 30), using: &random)
      var controller = TransferController(settings)
      for _ in 0..<60 {
        expectBounded(controller.receive(Self.nonsense(&random)), controller)
      }
    }
  }

  /// Returns numbers that no honest session has: times that stand still or jump, totals that fall, extreme integers.
  private static func nonsense(_ random: inout SplitMix64) -> Observation {
    func time() -> Duration {
      [.zero, .nanoseconds(1), .milliseconds(50), .seconds(100_000)].randomElement(using: &random)!
    }
    func total() -> UInt64 { [0, 1, 1 << 30, .max, random.next()].randomElement(using: &random)! }
    func bytes() -> Int { [0, 1, 65536, 1 << 40].randomElement(using: &random)! }
    var observation = Observation()
    (observation.time, observation.encodeTime, observation.sendWait) = (time(), time(), time())
    (observation.creditWait, observation.sourceWait) = (time(), time())
    (observation.plainBytes, observation.payloadBytes, observation.acknowledgedBytes) = (
      bytes(), bytes(), bytes()
    )
    observation.encoding = ChunkEncoding(
      codec: [.none, .zstd].randomElement(using: &random)!, level: .random(in: -7...19, using: &random))
    if Bool.random(using: &random) { observation.acknowledgementDelay = time() }
    if Bool.random(using: &random) { observation.pingRTT = time() }
    if Bool.random(using: &random) {
      var link = LinkSample()
      (link.rtt, link.minRTT, link.rttVariance) = (time(), time(), time())
      (link.bytesSent, link.bytesAcknowledged, link.bytesRetransmitted) = (total(), total(), total())
      (link.deliveryRate, link.bytesNotSent) = (total(), total())
      link.isAppLimited = .random(using: &random)
      link.congestion = [.bbr, .cubic, .other].randomElement(using: &random)!
      observation.link = link
    }
    observation.probes = (0..<Int.random(in: 0...3, using: &random)).map { _ in
      CodecProbeResult(
        level: .random(in: -100...100, using: &random), plainBytes: bytes(), payloadBytes: bytes(),
        time: time())
    }
    return observation
  }

  private func expectBounded(_ decision: Decision, _ controller: TransferController) {
    let (bounds, encoding) = (controller.bounds, decision.settings.encoding)
    #expect(bounds.chunk ~= decision.settings.bytes)
    #expect(1...bounds.bytesInFlight ~= decision.bytesInFlight)
    switch bounds.codec {
    case .none: #expect(encoding.codec == .none)
    case .zstd: #expect(encoding.codec == .zstd)
    case .snappy: #expect(encoding == .snappy)
    case .auto: #expect(encoding.codec != .snappy)
    }
    #expect(encoding.codec != .zstd || bounds.levels ~= encoding.level)
    #expect(decision.probe.allSatisfy { bounds.levels ~= $0 || $0 == encoding.level })
    #expect(decision.probe.count <= 32)
    #expect(decision.reason.utf8.count <= 400)
  }
}
