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
  /// The values of other features' tunables, by name. The controller does not read them. They are kept here because the
  /// public `set` and `text(of:)` accept every tunable.
  var otherValues: [String: String] = [:]

  public init() {}

  /// The defaults of a client. It has one transfer, so it can spend more time and memory on a slow link than a server.
  package static var ofClient: AdaptationSettings {
    var settings = AdaptationSettings()
    settings.levelMax = 17
    return settings
  }

  /// Whether they ask for the thorough encoder of patches on any link.
  package var wantsFewestBytes: Bool {
    delta == .always || rateMax != nil || levelMin > AdaptationSettings().levelMin
      || policy == .fixed && level > 3
  }
}
