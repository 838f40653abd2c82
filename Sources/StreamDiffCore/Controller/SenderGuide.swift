/// Recommends a chunk size and a zstd level to a sender that has no controller, from what its receiver sees.
///
/// The round trip is the sender's own estimate until the receiver has measured one. It predicts the rate of a new connection;
/// the rate at which chunks arrive then takes over.
package struct SenderGuide: Sendable {
  package struct Recommendation: Hashable, Sendable {
    /// Plain bytes.
    package let chunk: Int
    /// 0 if the settings exclude zstd.
    package let level: Int32
  }

  /// The least time over which a rate is measured.
  private static let interval: Duration = .milliseconds(500)
  /// The bounds of a round trip, whatever a sender claims.
  private static let roundTrips: ClosedRange<Duration> = .milliseconds(1)...LinkEstimate.maximumBeyond
  /// A level must encode so many times as fast as the link needs. Otherwise a slow encoder would look like a slow link, and get
  /// a still slower level.
  private static let speedMargin: Double = 4
  private static let highestLevel: Int32 = 9
  /// A sender that pauses has a low rate on any link, and tiny chunks would only cost it work.
  private static let leastChunk: Int = 16 << 10

  private var claimed: Duration?
  private var measured: Duration?
  private var start: Duration?
  private var plainBytes: Int = 0
  private var payloadBytes: Int = 0
  private var sizer = ChunkSizer()
  private var latest = AdaptationReport()
  private var recommendation: Recommendation?

  package init() {}

  /// - Returns: whether to call `recommend` now.
  package mutating func arrived(_ chunk: Chunk, now: Duration) -> Bool {
    if chunk.rttMilliseconds > 0 { claimed = .milliseconds(Int64(chunk.rttMilliseconds)) }
    latest.chunk = max(1, chunk.header.plainLength)
    latest.encoding = ChunkEncoding(codec: chunk.header.codec, level: 0)
    guard let start else {
      start = now
      return true
    }
    plainBytes += Int(chunk.header.plainLength)
    payloadBytes += chunk.payload.count
    let length = now - start
    guard length >= max(Self.interval, (roundTrip ?? .zero) * 2) else { return false }
    latest.wireRate = UInt64(Double(exchange(&payloadBytes, with: 0)) / length.seconds)
    latest.plainRate = UInt64(Double(exchange(&plainBytes, with: 0)) / length.seconds)
    self.start = now
    return true
  }

  private var roundTrip: Duration? {
    (measured ?? claimed).map { min(Self.roundTrips.upperBound, max(Self.roundTrips.lowerBound, $0)) }
  }

  /// - Parameter ping: the receiver's latest measurement of the round trip.
  /// - Returns: `nil` while neither the round trip nor the rate is known.
  package mutating func recommend(within bounds: AdaptationBounds, ping: Duration?) -> Recommendation? {
    if let ping { measured = min(ping, measured ?? ping) }
    let expected = roundTrip.map { NetworkRate.slowStart / $0.seconds }
    guard let rate = latest.wireRate > 0 ? Double(latest.wireRate) : expected else { return nil }
    let ratio = latest.wireRate > 0 ? max(1, Double(latest.plainRate) / rate) : 1
    let chunk = sizer.update(full: rate, moving: rate, ratio: ratio, bounds)
    recommendation = Recommendation(
      chunk: bounds.clamped(chunk: max(Self.leastChunk, chunk)), level: Self.level(for: rate, within: bounds))
    return recommendation
  }

  private static func level(for rate: Double, within bounds: AdaptationBounds) -> Int32 {
    guard bounds.codec.hasLevels else { return 0 }
    let profile = CodecProfile()
    let affordable = CodecProfile.levels.last { level in
      let estimate = profile.estimate(ChunkEncoding(codec: .zstd, level: level))
      return level <= highestLevel && estimate.speed >= speedMargin * rate * estimate.ratio
    }
    return bounds.clamped(ChunkEncoding(codec: .zstd, level: affordable ?? bounds.levels.lowerBound)).level
  }

  /// What `status` shows in place of the sender's report; `nil` before a rate has been measured.
  package var report: AdaptationReport? {
    guard latest.wireRate > 0, let recommendation else { return nil }
    var report = latest
    report.rtt = roundTrip ?? .zero
    report.minRTT = report.rtt
    let level = recommendation.level == 0 ? "" : " and zstd \(recommendation.level)"
    report.reason = "no controller: recommended chunks of \(ByteSize(UInt64(recommendation.chunk)))\(level)"
    return report
  }
}
