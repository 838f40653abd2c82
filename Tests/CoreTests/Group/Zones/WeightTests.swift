import StreamDiffCore
import Testing

@Suite("Weights of members")
struct WeightTests {
  @Test(
    "latency counts once it has lasted three periods, also if probes get no echo", arguments: [true, false])
  func latency(isEchoed: Bool) throws {
    var meter = LinkMeter()
    var isSlow: [Bool] = []
    for (period, roundTrip) in [1, 400, 1, 200, 200, 200, 1].enumerated() {
      let start = LinkMeter.period * period
      if let probe = meter.probe(now: start), isEchoed || roundTrip == 1 {
        meter.echoed(probe, now: start + .milliseconds(roundTrip))
      }
      meter.endPeriod(segments: nil, lossThreshold: 0.02, now: start + LinkMeter.period)
      isSlow.append(WeightThresholds().isExceeded(by: try #require(meter.quality)))
    }
    #expect(isSlow == [false, false, false, false, false, true, false])
  }

  @Test("3 % loss is found within 30 s and then forgotten; 0.5 % is tolerated", arguments: 0..<10)
  func loss(seed: Int) {
    var random = SplitMix64(seed: UInt64(seed))
    var meter = LinkMeter()
    var sent = UInt32.max - 3000
    var lost: UInt32 = 0
    var fastPeriods = 0
    func degradedPeriods(loss: Double, seconds: Int) -> [Bool] {
      (0..<2 * seconds).map { _ in
        if meter.needsFastProbes { fastPeriods += 1 }
        for _ in 0..<(meter.needsFastProbes ? 100 : 15) {
          sent &+= 1
          if Double.random(in: 0..<1, using: &random) < loss { lost += 1 }
        }
        meter.add(roundTrip: .milliseconds(1))
        meter.endPeriod(segments: .init(sent: sent, lost: lost), lossThreshold: 0.02, now: .zero)
        return meter.quality.map(WeightThresholds().isExceeded) == true
      }
    }
    #expect(!degradedPeriods(loss: 0.005, seconds: 300).contains(true))
    #expect(fastPeriods < 60, "probing is fast for less than a tenth of the time")
    #expect(degradedPeriods(loss: 0.03, seconds: 30).contains(true))
    #expect(degradedPeriods(loss: 0, seconds: 10).last == false)
  }

  private func weight(
    _ estimator: inout WeightEstimator, voters: UInt64 = 3, milliseconds: [Int], at second: Int = 0
  ) -> Double? {
    let links = milliseconds.enumerated().map {
      (NodeID(UInt64($0) + 2), LinkQuality(latency: .milliseconds($1), loss: 0))
    }
    return estimator.weight(
      of: NodeID(1), among: Members(voters: (1...voters).map { NodeID($0) }),
      links: Dictionary(uniqueKeysWithValues: links), thresholds: WeightThresholds(), now: .seconds(second)
    ).value
  }

  @Test(
    "a member is judged by its nearest quorum of voters",
    arguments: [
      (1, [], 1), (3, [200, 125], 0.875), (3, [200, 200], 0), (3, [200, 200, 1], 0), (3, [], 0),
      (5, [1, 200, 200, 200], 0), (5, [1, 125, 200, 200], 0.875),
    ] as [(UInt64, [Int], Double)])
  func quorum(voters: UInt64, milliseconds: [Int], expected: Double) {
    var estimator = WeightEstimator()
    #expect(weight(&estimator, voters: voters, milliseconds: milliseconds) == expected)
  }

  @Test("a degraded member regains its weight after five healthy seconds")
  func recovery() {
    var estimator = WeightEstimator()
    #expect(weight(&estimator, milliseconds: [200]) == 0)
    #expect(weight(&estimator, milliseconds: [0], at: 4) == 0)
    #expect(weight(&estimator, milliseconds: [0], at: 5) == 1)
  }

  @Test("the record of drained zones has one encoding")
  func record() throws {
    var drained = try #require(DrainedZones(record: nil))
    #expect(drained.record == nil)
    drained.zones = Set(["b", "a-1"].compactMap { ZoneName($0) })
    #expect(drained.record == [1, 0x61, 0x2d, 0x31, 0x2c, 0x62])
    #expect(DrainedZones(record: drained.record) == drained)
    for text in ["", "\u{1}", "\u{2}a", "\u{1}b,a", "\u{1}a,,b", "\u{1}a b"] {
      #expect(DrainedZones(record: Array(text.utf8)) == nil)
    }
  }
}
