extension AdaptationSettings {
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
    for tunable in given {
      let what = "\(tunable.rawValue) \(text(of: tunable))"
      if tunable == .levelMin, mayIgnoreLevelMin {
        return TunableError(
          tunable,
          "\(what) holds only while the controller chooses zstd: set codec to zstd to compress always")
      }
      guard !uses(tunable) else { continue }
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

  /// Whether an operator who has asked for strong compression may get none.
  private var mayIgnoreLevelMin: Bool {
    levelMin > 0 && (codec == .auto ? policy == .model : !codec.hasLevels)
  }

  /// The `given` tunables that say how chunks are made, and so nothing about a patch.
  package static func ignoredByPatches(among given: [Tunable], isStored: Bool) -> [Tunable] {
    var forPatches: Set<Tunable> = [.rateMax, .congestion, .delta, .window]
    if !isStored { forPatches.formUnion([.policy, .level, .levelMin, .levelMax]) }
    return given.filter { !forPatches.contains($0) }
  }

  /// Whether the tunable has an effect with this policy and codec.
  func uses(_ tunable: Tunable) -> Bool {
    tunable.policy ?? policy == policy && (tunable != .level || codec.hasLevels)
  }
}
