/// An operator's settings for how transfers adapt, and for the log of a server. `Tunable` has their names and ranges.
public struct AdaptationSettings: Hashable, Sendable {
  public enum Policy: String, Hashable, Sendable, CaseIterable {
    /// Uses `chunk`, `level` and `inflightMax`.
    case fixed
    /// Steps up and down at a round-trip time and a loss rate.
    case threshold
    /// Chooses the highest predicted goodput.
    case model
  }

  public enum CodecChoice: String, Hashable, Sendable, CaseIterable {
    /// Uses zstd, and no codec where it does not pay.
    case auto
    case none
    case zstd
    case snappy

    var hasLevels: Bool { self == .auto || self == .zstd }
  }

  public enum DeltaChoice: String, Hashable, Sendable, CaseIterable {
    /// Reuses renamed files on any link, and sends deltas where they save time.
    case auto
    case always
    case never
  }

  public enum CongestionChoice: String, Hashable, Sendable, CaseIterable {
    /// Uses the system's; with `model`, bbr where loss comes without queueing or the queue is long.
    case auto
    case bbr
    case cubic
  }

  public var policy = Policy.model
  /// Minimum plain bytes of a chunk; at most `Limits.chunkBytes`.
  public var chunkMin = 512
  /// Maximum plain bytes of a chunk; at most `Limits.chunkBytes`.
  public var chunkMax = Limits.chunkBytes
  /// Plain bytes of a chunk with `fixed`.
  public var chunk = 64 << 10
  /// Level of zstd with `fixed`.
  public var level: Int32 = 1
  public var levelMin: Int32 = -7
  public var levelMax: Int32 = 12
  public var codec = CodecChoice.auto
  public var delta = DeltaChoice.auto
  /// Window of loss and rates: 1 to 8 s.
  public var window = Duration.seconds(2)
  /// Factor by which a chunk grows with `threshold`.
  public var growth = 1.5
  /// Factor by which a chunk shrinks with `threshold`.
  public var backoff = 0.7
  /// Round-trip time from which chunks shrink with `threshold`.
  public var rttThreshold = Duration.milliseconds(50)
  /// Share of bytes lost (0 to 1) from which chunks shrink with `threshold`.
  public var lossThreshold = 0.005
  /// Maximum of unacknowledged plain bytes. The receiver's credit applies as well.
  public var inflightMax = 64 << 20
  /// Maximum bytes per second on the wire; `nil` without one.
  public var rateMax: ByteRate?
  public var congestion = CongestionChoice.auto
  /// Maximum bytes per second that a server sends to all clients together; `nil` without one.
  package var serverRateMax: ByteRate?
  /// Bytes of log that a server keeps for members that lack entries.
  public var logKeep: UInt64 = 1 << 30
  package var snapshots = SnapshotSettings()
  package var degraded = WeightThresholds()

  public init() {}

  /// Checks that the settings do not contradict each other.
  /// - Throws: `TunableError` naming the tunables and both values.
  public func check() throws(TunableError) {
    guard chunkMin <= chunkMax else {
      throw TunableError(
        .chunkMin, "chunk-min \(ByteSize(UInt64(chunkMin))) is above chunk-max \(ByteSize(UInt64(chunkMax)))")
    }
    guard levelMin <= levelMax else {
      throw TunableError(.levelMin, "level-min \(levelMin) is above level-max \(levelMax)")
    }
    guard policy == .fixed else { return }
    guard chunkMin...chunkMax ~= chunk else {
      throw TunableError(
        .chunk,
        "chunk \(ByteSize(UInt64(chunk))) is not between chunk-min \(ByteSize(UInt64(chunkMin))) and "
          + "chunk-max \(ByteSize(UInt64(chunkMax)))")
    }
    guard !codec.hasLevels || levelMin...levelMax ~= level else {
      throw TunableError(
        .level, "level \(level) is not between level-min \(levelMin) and level-max \(levelMax)")
    }
  }

  /// Checks the settings that a receiver requests against each other. Only the sender can check them against its own.
  /// - Returns: the first that has no effect, unless the sender's own policy uses it.
  /// - Throws: the errors of `check`, and of `set` for each.
  @discardableResult
  public static func check(requested: [Setting]) throws(TunableError) -> TunableError? {
    let names = Set(requested.compactMap { Tunable(rawValue: $0.name) })
    return try checked(requested).ineffective(among: Tunable.allCases.filter(names.contains))
  }

  /// Checks `changes` against each other and nothing else.
  /// - Throws: the errors of `check`, and of `set` for each.
  static func checked(_ changes: [Setting]) throws(TunableError) -> AdaptationSettings {
    var settings = AdaptationSettings()
    (settings.chunkMin, settings.chunkMax, settings.levelMin, settings.levelMax) = (
      1, Limits.chunkBytes, -7, 19
    )
    var names: Set<Tunable> = []
    for change in changes {
      let tunable = try Tunable(named: change.name)
      try settings.set(tunable, to: change.value)
      names.insert(tunable)
    }
    // A setting that is not named cannot contradict.
    settings.fitDefaults(except: names)
    try settings.check()
    return settings
  }

  /// Brings `chunk` and `level` within the bounds, with `fixed`, unless they were `given`.
  mutating func fitDefaults(except given: Set<Tunable> = []) {
    guard policy == .fixed else { return }
    if !given.contains(.chunk) { chunk = min(chunkMax, max(chunkMin, chunk)) }
    if !given.contains(.level) { level = min(levelMax, max(levelMin, level)) }
  }

  /// - Returns: the first of the `given` tunables that has no effect with this policy or codec.
  public func ineffective(among given: some Sequence<Tunable>) -> TunableError? {
    for tunable in given where !uses(tunable) {
      let what = "\(tunable.rawValue) \(text(of: tunable))"
      guard let needed = tunable.policy, needed != policy else {
        return TunableError(
          tunable, "\(what) has no effect with codec \(codec.rawValue): set codec to zstd or auto")
      }
      let name = tunable.rawValue
      let bounds = needed == .fixed ? ", or bounds by \(name)-min and \(name)-max" : ""
      return TunableError(
        tunable,
        "\(what) holds with policy \(needed.rawValue) only, and here it is \(policy.rawValue): set policy to "
          + "\(needed.rawValue)\(bounds)")
    }
    return nil
  }

  /// Whether the tunable has an effect with this policy and codec.
  func uses(_ tunable: Tunable) -> Bool {
    tunable.policy ?? policy == policy && (tunable != .level || codec.hasLevels)
  }
}

// MARK: Negotiation

/// A sender's settings after its receiver's requests.
public struct SettingsNegotiation: Hashable, Sendable {
  public var settings: AdaptationSettings
  /// One sentence for each requested setting that the receiver does not get. Names and values are this side's.
  public var rejected: [String] = []
}

extension AdaptationSettings {
  /// Combines a sender's settings with those that its receiver requests.
  ///
  /// Limits of both sides apply: of two ranges their overlap, or the sender's where there is none; of two caps the
  /// smaller. Any other requested setting applies unless this side's operator has set it. `chunk` and `level` are
  /// brought within the ranges.
  /// - Parameters:
  ///   - given: what this side's operator has set: no request overrules it.
  ///   - refused: the congestion control that this side's system refuses.
  public func negotiating(
    _ requested: [Setting], given: Set<Tunable> = [], refused: CongestionControl? = nil
  ) -> SettingsNegotiation {
    guard !requested.isEmpty else { return SettingsNegotiation(settings: self) }
    var asked = self
    var names: Set<Tunable> = []
    var unknown = 0
    for setting in requested {
      if let tunable = Tunable(rawValue: setting.name), (try? asked.set(tunable, to: setting.value)) != nil {
        names.insert(tunable)
      } else {
        unknown += 1
      }
    }
    var result = SettingsNegotiation(settings: asked)
    for tunable in given where !tunable.isLimit { result.settings.copy(tunable, from: self) }
    if unknown > 0 { result.rejected.append("\(unknown) of what is asked for cannot be set") }
    result.narrow(\.chunkMin, \.chunkMax, from: self, "chunk-min, chunk-max") { "\(ByteSize(UInt64($0)))" }
    result.narrow(\.levelMin, \.levelMax, from: self, "level-min, level-max") { "\($0)" }
    result.settings.inflightMax = min(inflightMax, asked.inflightMax)
    let caps = [rateMax, asked.rateMax].compactMap(\.self)
    result.settings.rateMax = caps.min { $0.bytesPerSecond < $1.bytesPerSecond }
    result.settings.fitDefaults()
    result.compare(names, with: asked, refused)
    return result
  }

  private mutating func copy(_ tunable: Tunable, from other: AdaptationSettings) {
    // `set` reads every text that `text(of:)` writes.
    try? set(tunable, to: other.text(of: tunable))
  }
}

extension SettingsNegotiation {
  /// Narrows a range to what `own` allows, too.
  fileprivate mutating func narrow<Value: Comparable>(
    _ minimum: WritableKeyPath<AdaptationSettings, Value>,
    _ maximum: WritableKeyPath<AdaptationSettings, Value>,
    from own: AdaptationSettings, _ names: String, _ text: (Value) -> String
  ) {
    let lower = max(own[keyPath: minimum], settings[keyPath: minimum])
    let upper = min(own[keyPath: maximum], settings[keyPath: maximum])
    if lower <= upper {
      (settings[keyPath: minimum], settings[keyPath: maximum]) = (lower, upper)
    } else {
      (settings[keyPath: minimum], settings[keyPath: maximum]) = (
        own[keyPath: minimum], own[keyPath: maximum]
      )
      rejected.append(
        "\(names): this sender's are \(text(own[keyPath: minimum])) to \(text(own[keyPath: maximum]))")
    }
  }

  /// Adds to `rejected` each setting that was requested by name and got another value, where that makes a difference.
  fileprivate mutating func compare(
    _ names: Set<Tunable>, with asked: AdaptationSettings, _ refused: CongestionControl?
  ) {
    for tunable in Tunable.allCases
    where names.contains(tunable) && !tunable.isLimit && settings.uses(tunable) {
      let (result, wanted) = (settings.text(of: tunable), asked.text(of: tunable))
      if tunable == .congestion, result == refused?.rawValue {
        // Neither is in use.
        let keeps = result == wanted ? "" : " \(wanted): this sender keeps its own setting,"
        rejected.append("congestion\(keeps) \(result), which its system refuses")
      } else if result != wanted {
        rejected.append("\(tunable.rawValue) \(result) in place of \(wanted)")
      }
    }
  }
}
