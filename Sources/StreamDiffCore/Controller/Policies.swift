/// Decides how a sender goes on: the part in which `fixed`, `threshold` and `model` differ.
///
/// The controller calls it after every observation, in order. Time, link and bounds are arguments, and there is no
/// randomness: the same observations give the same decisions. The controller clamps each decision to `bounds`.
public protocol AdaptationPolicy: Sendable {
  mutating func decide(after observation: Observation, link: LinkEstimate, bounds: AdaptationBounds)
    -> Decision

  /// Takes new settings of the same policy. What was learned stays.
  mutating func change(to settings: AdaptationSettings)
}

/// Does what the settings say, whatever the link does.
struct FixedPolicy: AdaptationPolicy {
  private(set) var settings: AdaptationSettings

  mutating func change(to settings: AdaptationSettings) { self.settings = settings }

  mutating func decide(after _: Observation, link _: LinkEstimate, bounds _: AdaptationBounds) -> Decision {
    Decision(
      settings: ChunkSettings(
        bytes: settings.chunk,
        encoding: settings.codec == .none ? .plain : ChunkEncoding(codec: .zstd, level: settings.level)),
      bytesInFlight: settings.inflightMax, reason: "fixed")
  }
}

/// Steps at a round-trip time and a loss rate: below both, chunks grow and the level falls; above either, chunks shrink
/// and the level rises.
///
/// This is what people expect of an adaptive sender, and a baseline for `ModelPolicy`: distance counts as congestion,
/// so that every long link ends at the smallest chunk.
struct ThresholdPolicy: AdaptationPolicy {
  static let steps: [Int32] = [-1, 1, 3, 6]
  /// Minimum time between two steps, and one round trip at least: a step has to show before the next.
  static let interval = Duration.milliseconds(200)

  private(set) var settings: AdaptationSettings
  private var chunk: Double
  private var step = 1
  private var stepped: Duration?
  private var reason = "start"

  init(_ settings: AdaptationSettings) {
    self.settings = settings
    chunk = Double(min(settings.chunkMax, ChunkSizer.usual))
  }

  mutating func change(to settings: AdaptationSettings) { self.settings = settings }

  mutating func decide(
    after observation: Observation, link: LinkEstimate, bounds: AdaptationBounds
  ) -> Decision {
    if let rtt = link.rtt, stepped.map({ observation.time - $0 >= max(Self.interval, rtt) }) ?? true {
      stepped = observation.time
      let loss = link.loss ?? 0
      let isCalm = rtt < settings.rttThreshold && loss < settings.lossThreshold
      let bytes = chunk * (isCalm ? settings.growth : settings.backoff)
      chunk = min(Double(bounds.chunk.upperBound), max(Double(bounds.chunk.lowerBound), bytes))
      step = min(Self.steps.count - 1, max(0, step + (isCalm ? -1 : 1)))
      let state = isCalm ? "below" : "at or above"
      reason =
        "\(state) the thresholds: RTT \(ReasonText.milliseconds(rtt)), loss \(ReasonText.percent(loss))"
    }
    return Decision(
      settings: ChunkSettings(
        bytes: bounds.clamped(chunk: Int(chunk)),
        encoding: ChunkEncoding(codec: .zstd, level: Self.steps[step])),
      bytesInFlight: settings.inflightMax, reason: reason)
  }
}
