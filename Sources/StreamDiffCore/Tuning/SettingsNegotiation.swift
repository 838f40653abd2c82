/// A sender's settings after its receiver's requests.
public struct SettingsNegotiation: Hashable, Sendable {
  public var settings: AdaptationSettings
  /// One sentence for each requested setting that the receiver does not get. Names and values are this side's.
  public var rejected: [String] = []
}

extension AdaptationSettings {
  /// Combines a sender's settings with those that its receiver requests.
  ///
  /// Limits of both sides apply: of two ranges their overlap, or the sender's nearest value where there is none; of two caps the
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
      let nearest = min(lower, own[keyPath: maximum])
      (settings[keyPath: minimum], settings[keyPath: maximum]) = (nearest, nearest)
      rejected.append(
        "\(names): this sender's are \(text(own[keyPath: minimum])) to \(text(own[keyPath: maximum])), so it uses \(text(nearest))"
      )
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

extension [Setting] {
  /// Lowers the `chunk-max` that a receiver requests to `limit` plain bytes, but not below the `chunk-min` it requests.
  public func limited(toChunks limit: Int?) -> [Setting] {
    guard let limit else { return self }
    func requested(_ tunable: Tunable) -> Int? {
      last { $0.name == tunable.rawValue }.flatMap { ByteSize($0.value) }.map { Int(clamping: $0.bytes) }
    }
    let maximum = Swift.min(requested(.chunkMax) ?? .max, Swift.max(requested(.chunkMin) ?? 0, limit))
    return filter { $0.name != Tunable.chunkMax.rawValue }
      + [Setting(name: Tunable.chunkMax.rawValue, value: "\(ByteSize(UInt64(maximum)))")]
  }
}
