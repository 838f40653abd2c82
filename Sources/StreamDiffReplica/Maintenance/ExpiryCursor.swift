import StreamDiffCore

/// How fast a leader deletes the keys that are due.
///
/// A write waits for at most one batch of deletions, so batches are as small as `keysPerSecond` allows: each has the keys
/// that the time since the previous one has earned. They grow only if commits are slow.
enum ExpiryPace {
  /// A million keys take 25 s.
  static let keysPerSecond = 40_000
  static let batchKeys = 64...256
  static let batchBytes = 256 << 10
  /// The pause between the batches of a keyspace without a backlog, so that keys that expire close together share an entry.
  static let tick = Duration.milliseconds(100)
  /// The time that the smallest batch earns.
  static let shortestRound = Duration.seconds(batchKeys.lowerBound) / keysPerSecond

  static func keys(after elapsed: Duration) -> Int {
    let earned = Int(min(elapsed, .seconds(1)) / .seconds(1) * Double(keysPerSecond))
    return min(max(earned, batchKeys.lowerBound), batchKeys.upperBound)
  }
}

/// Where to search a keyspace's `DeadlineIndex.expiries`.
///
/// A search steps over the tombstones in its range. Expired keys leave them at the head of the queue, and refreshed keys
/// all along it. Each search therefore starts where the last one found something, and ends a little after the present.
struct ExpiryCursor {
  private static let lookaheads = Duration.seconds(1)...Duration.seconds(64)

  /// The queue has no entry below this key.
  private(set) var floor: [UInt8] = []
  /// No key is due before this time.
  private(set) var earliest = KeyDeadline(clamping: 0)
  /// Doubles while searches find nothing, so that an idle keyspace is rarely read.
  private var lookahead = lookaheads.lowerBound

  /// The end of a search at `time`, which excludes it.
  func horizon(at time: KeyDeadline) -> KeyDeadline { time + lookahead }

  mutating func found(first key: [UInt8], at deadline: KeyDeadline) {
    (floor, earliest, lookahead) = (key, deadline, Self.lookaheads.lowerBound)
  }

  mutating func foundNothing(before horizon: KeyDeadline) {
    (floor, earliest) = (horizon.bytes, horizon)
    lookahead = min(lookahead * 2, Self.lookaheads.upperBound)
  }

  /// A key has got this deadline since the last search.
  mutating func lower(to deadline: KeyDeadline) {
    guard deadline <= earliest, !floor.isEmpty else { return }
    (floor, earliest) = (deadline.bytes, deadline)
  }
}
