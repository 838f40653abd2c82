/// Names of what an operator can set: as flags (after two dashes), as arguments of `tune`, and in the configuration
/// file. `ofSessions` lists those that apply to a session.
public enum Tunable: String, Hashable, Sendable, CaseIterable {
  case policy
  case chunkMin = "chunk-min"
  case chunkMax = "chunk-max"
  case chunk
  case codec
  case level
  case levelMin = "level-min"
  case levelMax = "level-max"
  case window = "adaptive-window"
  case growth
  case backoff
  case rttThreshold = "rtt-threshold"
  case lossThreshold = "loss-threshold"
  case inflightMax = "inflight-max"
  case rateMax = "rate-max"
  case congestion
  case delta
  case serverRateMax = "server-rate-max"
  case logKeep = "log-keep"
  case snapshotProfile = "snapshot-profile"
  case snapshotEntries = "snapshot-entries"
  case snapshotUnflushed = "snapshot-unflushed"
  case snapshotGap = "snapshot-gap"
  case snapshotInterval = "snapshot-interval"
  case snapshotKeep = "snapshot-keep"
  case snapshotBudget = "snapshot-budget"
  case degradedLatency = "degraded-latency"
  case degradedLoss = "degraded-loss"

  /// Those that say how a session adapts.
  public static let ofSessions = allCases.filter {
    ![.serverRateMax, .logKeep, .degradedLatency, .degradedLoss].contains($0)
      && !$0.rawValue.hasPrefix("snapshot-")
  }

  /// The values that it takes, for messages and help.
  public var values: String {
    switch self {
    case .policy: Self.choices(AdaptationSettings.Policy.self)
    case .codec: Self.choices(AdaptationSettings.CodecChoice.self)
    case .delta: Self.choices(AdaptationSettings.DeltaChoice.self)
    case .congestion: Self.choices(AdaptationSettings.CongestionChoice.self)
    case .chunkMin, .chunkMax, .chunk: "1 to 1MiB"
    case .level, .levelMin, .levelMax: "-7 to 19, and not 0"
    case .window: "1s to 8s"
    case .growth: "1.1 to 4"
    case .backoff: "0.5 to 0.9"
    case .rttThreshold, .degradedLatency: "1ms to 60s"
    case .lossThreshold, .degradedLoss: "0% to 100%, as 0.5%"
    case .inflightMax: "64KiB to 1GiB"
    case .logKeep: "bytes, as 1GiB"
    case .snapshotProfile: Self.choices(SnapshotSettings.Profile.self)
    case .snapshotEntries, .snapshotGap: "auto, or 1 to 1000000000"
    case .snapshotUnflushed: "1MiB to 512MiB"
    case .snapshotInterval: "1s to 31d"
    case .snapshotKeep: "1 to 1000"
    case .snapshotBudget: "auto, or a size such as 10GiB"
    case .rateMax: "none, or bytes per second from 1KiB on, as 12MB or 100Mbit"
    case .serverRateMax: "none, or bytes per second from 128KiB on, as 50MB or 400Mbit"
    }
  }

  private static func choices<Choice: CaseIterable & RawRepresentable<String>>(_: Choice.Type) -> String {
    Choice.allCases.map(\.rawValue).joined(separator: ", ")
  }

  /// - Throws: an error that lists the names there are.
  public init(named name: String) throws(TunableError) {
    guard let tunable = Tunable(rawValue: name) else {
      let names = Tunable.allCases.map(\.rawValue).joined(separator: ", ")
      throw TunableError(nil, "there is no tunable '\(name)': they are \(names)")
    }
    self = tunable
  }

  /// - Returns: the usual text of a value.
  public func normal(_ text: String) throws(TunableError) -> String {
    var settings = AdaptationSettings()
    try settings.set(self, to: text)
    return settings.text(of: self)
  }

  /// Whether it is a limit. A receiver may request one without overruling how its sender works.
  var isLimit: Bool {
    switch self {
    case .chunkMin, .chunkMax, .levelMin, .levelMax, .inflightMax, .rateMax: true
    case .policy, .chunk, .codec, .level, .window, .growth, .backoff, .rttThreshold, .lossThreshold,
      .congestion, .delta, .serverRateMax, .logKeep, .snapshotProfile, .snapshotEntries, .snapshotUnflushed,
      .snapshotGap,
      .snapshotInterval, .snapshotKeep, .snapshotBudget, .degradedLatency, .degradedLoss:
      false
    }
  }

  /// The policy that uses it; `nil` if each does.
  var policy: AdaptationSettings.Policy? {
    switch self {
    case .chunk, .level: .fixed
    case .growth, .backoff, .rttThreshold, .lossThreshold: .threshold
    default: nil
    }
  }

  /// The tunables that `AdaptationSettings.check` compares when its error names this one; this one is among them.
  var checkedWith: [Tunable] {
    switch self {
    case .chunkMin: [.chunkMin, .chunkMax]
    case .levelMin: [.levelMin, .levelMax]
    case .chunk: [.chunk, .chunkMin, .chunkMax, .policy]
    case .level: [.level, .levelMin, .levelMax, .policy, .codec]
    default: [self]
    }
  }
}

/// A value that a tunable does not take, or tunables that contradict each other.
public struct TunableError: Error, Hashable, Sendable, CustomStringConvertible {
  /// `nil` where no tunable has that name.
  public var tunable: Tunable?
  /// What is wrong, and what would be right.
  public var detail: String

  public init(_ tunable: Tunable?, _ detail: String) { (self.tunable, self.detail) = (tunable, detail) }

  public var description: String { detail }
}

extension AdaptationSettings {
  /// Sets one tunable. Call `check` once all are set.
  /// - Throws: `TunableError` with the value and those that it takes.
  public mutating func set(_ tunable: Tunable, to text: String) throws(TunableError) {
    let value = TunableValue(tunable: tunable, text: text)
    switch tunable {
    case .policy: policy = try value.choice()
    case .codec: codec = try value.choice()
    case .delta: delta = try value.choice()
    case .congestion: congestion = try value.choice()
    case .chunkMin: chunkMin = try value.bytes(1...Limits.chunkBytes)
    case .chunkMax: chunkMax = try value.bytes(1...Limits.chunkBytes)
    case .chunk: chunk = try value.bytes(1...Limits.chunkBytes)
    case .level: level = try value.level()
    case .levelMin: levelMin = try value.level()
    case .levelMax: levelMax = try value.level()
    case .window: window = try value.time(.seconds(1) ... .seconds(8))
    case .growth: growth = try value.factor(1.1...4)
    case .backoff: backoff = try value.factor(0.5...0.9)
    case .rttThreshold: rttThreshold = try value.time(.milliseconds(1) ... .seconds(60))
    case .lossThreshold: lossThreshold = try value.share()
    case .inflightMax: inflightMax = try value.bytes(64 << 10...1 << 30)
    case .logKeep: logKeep = try value.require(ByteSize(text)).bytes
    case .rateMax: rateMax = try value.rate(from: 1 << 10)
    // With less, a scan or an export beside 64 sessions would wait for its turn until its client times out.
    case .serverRateMax: serverRateMax = try value.rate(from: 128 << 10)
    case .snapshotProfile, .snapshotEntries, .snapshotUnflushed, .snapshotGap, .snapshotInterval,
      .snapshotKeep,
      .snapshotBudget, .degradedLatency, .degradedLoss:
      var checked = ServerSettings()
      try checked.set(value)
      otherValues[tunable.rawValue] = text
    }
  }

  /// Sets a tunable by its name.
  public mutating func set(_ name: String, to text: String) throws(TunableError) {
    try set(Tunable(named: name), to: text)
  }

  /// The tunable's value, in the form that `set` reads.
  public func text(of tunable: Tunable) -> String {
    switch tunable {
    case .policy: policy.rawValue
    case .codec: codec.rawValue
    case .delta: delta.rawValue
    case .congestion: congestion.rawValue
    case .chunkMin: "\(ByteSize(UInt64(chunkMin)))"
    case .chunkMax: "\(ByteSize(UInt64(chunkMax)))"
    case .chunk: "\(ByteSize(UInt64(chunk)))"
    case .level: "\(level)"
    case .levelMin: "\(levelMin)"
    case .levelMax: "\(levelMax)"
    case .window: "\(TimeSpan(window))"
    case .growth: "\(growth)"
    case .backoff: "\(backoff)"
    case .rttThreshold: "\(TimeSpan(rttThreshold))"
    case .lossThreshold: "\(Percentage(lossThreshold))"
    case .degradedLatency: "\(TimeSpan(server.degraded.latency))"
    case .degradedLoss: "\(Percentage(server.degraded.loss))"
    case .inflightMax: "\(ByteSize(UInt64(inflightMax)))"
    case .logKeep: "\(ByteSize(logKeep))"
    case .snapshotProfile: server.snapshots.profile.rawValue
    case .snapshotEntries: server.snapshots.entries.map { "\($0)" } ?? "auto"
    case .snapshotGap: server.snapshots.gap.map { "\($0)" } ?? "auto"
    case .snapshotUnflushed: "\(ByteSize(server.snapshots.unflushed))"
    case .snapshotInterval: "\(TimeSpan(server.snapshots.interval))"
    case .snapshotKeep: "\(server.snapshots.keptCount)"
    case .snapshotBudget: server.snapshots.budget.map { "\(ByteSize($0))" } ?? "auto"
    case .rateMax: rateMax.map { "\($0)" } ?? "none"
    case .serverRateMax: serverRateMax.map { "\($0)" } ?? "none"
    }
  }

  /// Sets and checks all of them, or none.
  public mutating func apply(_ changes: some Sequence<(name: String, text: String)>) throws(TunableError) {
    var changed = self
    var given: Set<Tunable> = []
    for (name, text) in changes {
      let tunable = try Tunable(named: name)
      try changed.set(tunable, to: text)
      given.insert(tunable)
    }
    changed.fitDefaults(except: given)
    try changed.check()
    self = changed
  }
}
