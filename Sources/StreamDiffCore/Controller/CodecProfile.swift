/// Estimates how fast each encoding is on this data, and how small it makes it: from measurements, and from how zstd's
/// levels compare on data of many kinds.
///
/// The present level is measured all the time, and what it shows scales every level: data that shrinks less does so
/// at all of them. How levels compare with each other is learned from samples (`CodecProbeResult`) and from use.
public struct CodecProfile: Sendable {
  /// Speed and compression ratio of one encoding.
  public struct Estimate: Hashable, Sendable {
    /// Plain bytes per second.
    public var speed: Double
    /// Plain bytes over payload: 1 for data that does not shrink.
    public var ratio: Double

    public init(speed: Double, ratio: Double) { (self.speed, self.ratio) = (speed, ratio) }
  }

  private struct Level {
    /// Plain bytes per second, on the priors' data and processor.
    var speed: Double
    /// The ratio's part above 1, on the priors' data.
    var gain: Double
    /// Time of the latest measurement.
    var known: Duration?
  }

  /// Levels that are chosen between. (0 means 3 to zstd.)
  public static let levels: [Int32] = [-7, -5, -3, -1, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 15, 17, 19]

  /// MB/s and ratio of zstd 1.5.4 at these levels: geometric means over JSON, source text and shared libraries, in 64
  /// KiB chunks of one frame on one core. Only their proportions matter.
  private static let priors: [(speed: Double, ratio: Double)] = [
    (600, 3.4), (560, 3.7), (500, 4.1), (440, 4.5), (420, 5.0), (370, 5.2), (330, 5.4), (250, 5.5),
    (150, 5.8),
    (110, 6.1), (95, 6.3), (80, 6.4), (60, 6.6), (45, 6.6), (35, 6.65), (25, 6.7), (12, 6.8), (9, 6.9),
    (4, 7.3),
    (2.2, 7.6),
  ]
  /// Plain bytes per second without a codec: copying and checksums.
  static let plainSpeed = 4e9
  /// Minimum of a measured gain: a smaller one says nothing about other levels.
  static let minimumGain = 0.002
  /// Seconds in which measurements count as much as all before them.
  static let memory = 0.6
  /// Plain bytes that a measurement needs to count in full.
  static let fullMeasurement = 64.0 * 1024
  /// After a change of level, measured speeds count for this level alone; later, for all levels.
  static let attribution = Duration.milliseconds(400)
  private static let scales = 1e-5...1e5

  private var table: [Level]
  /// Factors of this data and processor over the priors'.
  private var speedScale = 1.0
  private var gainScale = 1.0
  private var lastUse: Duration?
  /// Sum of the weights of measurements in use: at first each byte counts the same, and the priors not at all.
  private var measured = 0.0
  /// The present level's index in the table.
  private var current: Int?
  private var currentSince = Duration.zero
  private var isScaled = false

  public init() {
    table = Self.priors.map { Level(speed: $0.speed * 1e6, gain: $0.ratio - 1) }
  }

  private static func index(of level: Int32) -> Int {
    levels.firstIndex { $0 >= level } ?? levels.count - 1
  }

  public func estimate(_ encoding: ChunkEncoding) -> Estimate {
    guard encoding.codec == .zstd else { return Estimate(speed: Self.plainSpeed, ratio: 1) }
    let level = table[Self.index(of: encoding.level)]
    return Estimate(speed: level.speed * speedScale, ratio: 1 + level.gain * gainScale)
  }

  /// Whether any of this data was measured.
  public var isMeasured: Bool { measured > 0 }

  /// Time since a level was last measured; `nil` if it never was.
  public func age(of level: Int32, now: Duration) -> Duration? {
    table[Self.index(of: level)].known.map { now - $0 }
  }

  /// Takes what encoding some chunks showed. Data differs far more than levels do, so the ratio scales every level.
  public mutating func used(
    _ encoding: ChunkEncoding, plainBytes: Int, payloadBytes: Int, time: Duration, now: Duration
  ) {
    guard encoding.codec == .zstd, plainBytes > 0, payloadBytes > 0, time > .zero else { return }
    let index = Self.index(of: encoding.level)
    let elapsed = max(0, (now - (lastUse ?? .zero)).seconds)
    let share = min(1, Double(plainBytes) / Self.fullMeasurement)
    (lastUse, measured) = (now, measured + share)
    let weight = share * max(elapsed / (elapsed + Self.memory), 1 / measured)
    let speed = Double(plainBytes) / time.seconds
    if current != index { (current, currentSince) = (index, now) }
    if now - currentSince < Self.attribution, isScaled {
      // In use, a level shares the processor with other work, and is slower than in a sample.
      table[index].speed += (speed / speedScale - table[index].speed) * weight
    } else {
      isScaled = true
      speedScale = Self.bounded(speedScale + (speed / table[index].speed - speedScale) * weight, Self.scales)
    }
    let gain = Self.gain(plainBytes, payloadBytes) / table[index].gain
    gainScale = Self.bounded(gainScale + (gain - gainScale) * weight, Self.scales)
    table[index].known = now
  }

  /// Takes one sample's results at several levels: their proportions to `reference` apply to chunks, too.
  /// - Parameter reference: the present encoding, at one of these levels or plain.
  public mutating func sampled(_ results: [CodecProbeResult], reference: ChunkEncoding, now: Duration) {
    let usable = results.filter { $0.plainBytes > 0 && $0.payloadBytes > 0 && $0.time > .zero }
    guard let base = usable.first(where: { reference.codec == .none || $0.level == reference.level }) else {
      return
    }
    let baseIndex = Self.index(of: base.level)
    let (baseSpeed, baseGain) = (base.speed, Self.gain(base.plainBytes, base.payloadBytes))
    table[baseIndex].known = now
    if reference.codec == .none {
      // No level is in use that would measure the data.
      scale(speed: baseSpeed / table[baseIndex].speed, gain: baseGain / table[baseIndex].gain, 0.5)
    }
    for result in usable where Self.index(of: result.level) != baseIndex {
      let index = Self.index(of: result.level)
      let weight = table[index].known == nil ? 1 : 0.5
      table[index].known = now
      let speed = table[baseIndex].speed * result.speed / baseSpeed
      table[index].speed = Self.bounded(
        table[index].speed + (speed - table[index].speed) * weight, 1e3...1e12)
      // Incompressible data does not show how the levels' ratios compare.
      guard baseGain > 10 * Self.minimumGain else { continue }
      let gain = table[baseIndex].gain * Self.gain(result.plainBytes, result.payloadBytes) / baseGain
      table[index].gain = Self.bounded(table[index].gain + (gain - table[index].gain) * weight, 0.01...1000)
    }
  }

  private static func gain(_ plain: Int, _ payload: Int) -> Double {
    bounded(Double(plain) / Double(payload) - 1, minimumGain...1000)
  }

  private static func bounded(_ value: Double, _ range: ClosedRange<Double>) -> Double {
    min(range.upperBound, max(range.lowerBound, value))
  }

  private mutating func scale(speed: Double, gain: Double, _ weight: Double) {
    speedScale = Self.bounded(speedScale + (speed - speedScale) * weight, Self.scales)
    gainScale = Self.bounded(gainScale + (gain - gainScale) * weight, Self.scales)
  }
}

extension CodecProbeResult {
  /// Plain bytes per second.
  fileprivate var speed: Double { Double(plainBytes) / time.seconds }
}
