/// What a cutover requires, and how long it may hold writes.
public struct CutoverLimits: Hashable, Sendable {
  package static let maximumWindow = Duration.seconds(600)
  /// Freeze and align together. It is below the time after which a client repeats a write.
  package static let maximumPause = Duration.seconds(4)
  /// A switch that takes longer is reported. It cannot be aborted, since it may already be committed.
  package static let switchTime = Duration.milliseconds(100)
  /// With a larger difference between the clocks of the store and the leader, a switch would change the life of keys noticeably.
  package static let maximumSkew = Duration.seconds(1)

  /// Consecutive reads that found both sides equal.
  public var matches = 1000
  /// The share of reads that may fail at the destination.
  public var errorRate = 0.001
  /// How much slower the destination's reads may be at the 99th percentile.
  public var p99Difference = Duration.milliseconds(5)
  /// The share by which the leader's memory may grow.
  public var memoryGrowth = 0.1
  /// The time over which those are measured, and in which nobody may write directly to the store.
  public var window = Duration.seconds(60)
  /// The time to stop new writes and finish running ones.
  public var freeze = Duration.milliseconds(200)
  /// The time to copy the rest and compare roots.
  public var align = Duration.milliseconds(800)

  public init() {}

  /// Why the limits are unusable; `nil` if they are valid.
  package var fault: String? {
    if matches < 0 || p99Difference < .zero { return "--matches and --p99-difference cannot be negative" }
    if !(0...1 ~= errorRate && 0...1 ~= memoryGrowth) {
      return "--error-rate and --memory-growth take 0% to 100%"
    }
    if window < .zero || window > Self.maximumWindow {
      return "--window is at most \(TimeSpan(Self.maximumWindow))"
    }
    guard freeze <= .zero || align <= .zero || freeze + align > Self.maximumPause else { return nil }
    return "--freeze and --align must be above 0, and at most \(TimeSpan(Self.maximumPause)) together"
  }
}

/// One condition of a cutover.
public struct MigrationGate: Hashable, Sendable {
  /// The name of the gate that compares Merkle roots.
  package static let roots = "roots"

  public let name: String
  public let isOpen: Bool
  /// The measurement and the requirement, for people.
  public let value: String
  public let limit: String

  package init(_ name: String, isOpen: Bool, value: String, limit: String) {
    self.name = name
    self.isOpen = isOpen
    self.value = value
    self.limit = limit
  }
}

/// What a coordinator knows when it decides whether a cutover may begin.
package struct CutoverEvidence: Sendable {
  /// Whether the store has been read in full, and the feed has had no gap since.
  package var isFollowing = false
  /// As of the last comparison; `nil` before the first.
  package var areRootsEqual: Bool?
  /// Whether the two sides differ only in deadlines.
  package var deadlinesDiffer = false
  /// How far the store's clock is ahead of the leader's; `nil` until it is read.
  package var clockSkew: Duration?
  package var lag = Duration.zero
  package var unsupportedKeys = 0
  package var pushes = 0
  /// How long the store has been watched without a direct write.
  package var quiet = Duration.zero
  package var shadow = ShadowWindow.Summary()

  package init() {}

  /// The gates of the next change of owner. A rollback leaves out those of the shadow phase.
  package func gates(for record: MigrationRecord, _ limits: CutoverLimits) -> [MigrationGate] {
    let isRollback = record.owner != record.plan.origin
    let isCopied = isFollowing && record.stage == .shadow && record.suspension == nil
    let roots =
      areRootsEqual.map { $0 ? "equal" : deadlinesDiffer ? "deadlines differ" : "different" } ?? "unknown"
    var gates = [
      MigrationGate("copy", isOpen: isCopied, value: isCopied ? "verified" : "incomplete", limit: "verified"),
      MigrationGate(MigrationGate.roots, isOpen: areRootsEqual == true, value: roots, limit: "equal"),
      // Aligning takes one round of the copier, and a barrier.
      Self.gate("lag", lag, atMost: max(.milliseconds(100), limits.align / 2), Self.text),
      Self.gate("skipped_keys", unsupportedKeys, atMost: 0) { "\($0)" },
      Self.gate("pushes", pushes, atMost: 0) { "\($0)" },
    ]
    if record.plan.movesDeadlines {
      let skew = clockSkew.map { max($0, .zero - $0) }
      gates.append(Self.gate("clock_skew", skew, atMost: CutoverLimits.maximumSkew, Self.text))
    }
    if !isRollback || record.owner == .store {
      gates.append(Self.gate("no_direct_writes", quiet, atLeast: limits.window, Self.text))
    }
    guard !isRollback else { return gates }
    return gates + [
      Self.gate("shadow_time", shadow.observed, atLeast: limits.window, Self.text),
      Self.gate("matches", shadow.matches, atLeast: limits.matches) { "\($0)" },
      Self.gate("error_rate", shadow.errorRate, atMost: limits.errorRate, Self.percentage),
      Self.gate("p99_difference", shadow.p99Difference, atMost: limits.p99Difference, Self.text),
      Self.gate("memory_growth", shadow.memoryGrowth, atMost: limits.memoryGrowth, Self.percentage),
    ]
  }

  private static func gate<T: Comparable>(_ name: String, _ value: T?, atMost limit: T, _ text: (T) -> String)
    -> MigrationGate
  {
    MigrationGate(
      name, isOpen: value.map { $0 <= limit } ?? false, value: value.map(text) ?? "unknown",
      limit: "at most \(text(limit))")
  }

  private static func gate<T: Comparable>(_ name: String, _ value: T, atLeast limit: T, _ text: (T) -> String)
    -> MigrationGate
  {
    MigrationGate(name, isOpen: value >= limit, value: text(value), limit: "at least \(text(limit))")
  }

  package static func text(_ time: Duration) -> String {
    abs(time.seconds) < 1
      ? "\(number(time.seconds * 1000, scale: 10)) ms" : "\(number(time.seconds, scale: 10)) s"
  }

  private static func percentage(_ share: Double) -> String { "\(number(share * 100, scale: 1000))%" }

  private static func number(_ value: Double, scale: Double) -> String {
    let rounded = (value * scale).rounded() / scale
    return Int(exactly: rounded).map { "\($0)" } ?? "\(rounded)"
  }
}
