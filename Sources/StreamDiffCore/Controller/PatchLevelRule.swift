/// Raises the level of a patch's frames while the link, and not the encoder, is the limit.
///
/// Frames that are encoded and have not arrived keep the link busy for a while. A frame may take a part of that time. If a
/// level is too slow, the backlog shrinks, and the level falls before the link runs dry.
///
/// It never chooses a level below the usual one, because the machines get the same patch. `--level-min`, `--level-max`
/// and `--policy fixed` override its choice. The receiver does not acknowledge a patch while it arrives, so a relay on
/// the sender's own host can hide a slow link.
struct PatchLevelRule: Sendable {
  /// The levels between these gain too little to be worth a step.
  private static let levels: [Int32] = [6, 9, 12, 15, 17, 19]
  /// The share of the backlog's time that one frame may take. Frames leave in order, so one may wait for another.
  private static let share: Double = 0.5
  /// From this rate on, the levels above the usual one are too slow for the link, or save too little time to wait for.
  private static let fastRate: Double = 1e6
  /// A smaller backlog may be gone before the next observation.
  private static let leastBacklog: Double = 32 * 1024
  /// A link that has carried this much without delay is not the limit. A traffic shaper usually lets less pass at once.
  private static let leastPromptBytes: Double = 96 * 1024
  /// How long after its first frame an encoder may wait for the link's rate.
  private static let patience: Duration = .milliseconds(400)

  /// Whether the link's rate is unknown, and worth waiting for.
  private var isMeasuring: Bool = true
  private var firstFrame: Duration?
  private var backlogBytes: Double = 0
  /// What has arrived since the link last held a frame back. An encoder that is slower than its link never measures a rate.
  private var promptBytes: Double = 0
  private var lastTime: Duration = .zero
  /// The work of a recent frame, in bytes at the usual speed of its level.
  private var frameWork: Double?

  /// - Returns: `nil` if the link leaves no time, or if this side encodes nothing.
  mutating func update(_ observation: Observation, _ link: LinkEstimate, _ settings: AdaptationSettings)
    -> Int32?
  {
    let interval: Duration = observation.time - exchange(&lastTime, with: observation.time)
    let isDelayed: Bool = link.arrivedBytes < min(backlogBytes, Self.fastRate * interval.seconds)
    promptBytes = isDelayed ? 0 : promptBytes + link.arrivedBytes
    for frame in observation.patchFrames {
      backlogBytes += Double(frame.payloadBytes)
      let work = frame.time.seconds * Self.usualSpeed(of: frame.level)
      frameWork = frameWork.map { ($0 + work) / 2 } ?? work
    }
    backlogBytes = max(0, backlogBytes - link.arrivedBytes)
    let rates = [link.busyRate, settings.rateMax.map { Double($0.bytesPerSecond) }].compactMap(\.self)
    if frameWork != nil {
      firstFrame = firstFrame ?? observation.time
      if !rates.isEmpty || observation.time - (firstFrame ?? .zero) > Self.patience { isMeasuring = false }
    }
    guard settings.policy == .model, let frameWork, let rate = rates.min() else { return nil }
    let seconds = Self.share * backlogBytes / rate
    let affordable = Self.levels.last { frameWork / Self.usualSpeed(of: $0) < seconds }
    return affordable.map { min($0, settings.levelMax) }
  }

  /// Buffers take several frames at once, so an encoder that never pauses would finish a small patch before any decision.
  /// - Parameters:
  ///   - bytes: those of the frames since the last observation.
  ///   - leastRate: what the link is known to carry.
  func pace(afterEncoding bytes: Int, leastRate: Double) -> PatchPace {
    guard leastRate < Self.fastRate, promptBytes < Self.leastPromptBytes else { return .free }
    guard isMeasuring else { return Double(bytes) >= Self.leastBacklog ? .paused : .free }
    return backlogBytes + Double(bytes) >= Self.leastBacklog ? .paused : .oneFrame
  }

  private static func usualSpeed(of level: Int32) -> Double {
    CodecProfile().estimate(ChunkEncoding(codec: .zstd, level: level)).speed
  }
}

/// How far the encoder of a patch may run ahead of the controller.
package enum PatchPace: Sendable {
  case free
  /// It begins a frame only when the last one is written.
  case oneFrame
  /// It waits for the next decision, while the link carries what is encoded.
  case paused
}
