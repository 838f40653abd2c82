import DequeModule

/// What the shadow phase has measured, by second. Times count from any moment.
package struct ShadowWindow: Sendable {
  package struct Summary: Sendable {
    package var observed = Duration.zero
    package var matches = 0
    /// `nil` without a sample, like the two below.
    package var errorRate: Double?
    package var p99Difference: Duration?
    package var memoryGrowth: Double?
    /// Reads of clients, as opposed to probes.
    package var clientReads = 0
  }

  private struct Second {
    let number: Int64
    /// Counts by latency in microseconds, rounded to 3 %.
    var origin: [Int: Int] = [:]
    var destination: [Int: Int] = [:]
    var calls = 0
    var errors = 0
    var clientReads = 0
    var memory: Int?
  }

  /// Growth is relative to at least this, since a small server's buffers vary by more than a tenth of its size.
  private static let memoryFloor = 256 << 20

  private let start: Duration
  private var seconds: Deque<Second> = []
  /// Consecutive comparisons that found both sides equal.
  package private(set) var matches = 0

  package init(now: Duration) { start = now }

  package mutating func matched() { matches += 1 }
  package mutating func mismatched() { matches = 0 }

  /// - Parameter destination: `nil` if that read failed.
  package mutating func read(origin: Duration, destination: Duration?, isProbe: Bool, now: Duration) {
    update(at: now) { second in
      second.calls += 1
      if !isProbe { second.clientReads += 1 }
      second.origin[Self.bucket(origin), default: 0] += 1
      if let destination {
        second.destination[Self.bucket(destination), default: 0] += 1
      } else {
        second.errors += 1
      }
    }
  }

  package mutating func measured(memory: Int, now: Duration) { update(at: now) { $0.memory = memory } }

  package func summary(over window: Duration, now: Duration) -> Summary {
    // The running second may have no sample yet.
    let first = (now - max(window, .seconds(1))).components.seconds
    let recent = seconds.drop { $0.number < first }
    var summary = Summary(observed: now - start, matches: matches)
    summary.clientReads = recent.reduce(0) { $0 + $1.clientReads }
    let calls = recent.reduce(0) { $0 + $1.calls }
    if calls > 0 { summary.errorRate = Double(recent.reduce(0) { $0 + $1.errors }) / Double(calls) }
    if let origin = Self.p99(recent.map(\.origin)), let destination = Self.p99(recent.map(\.destination)) {
      summary.p99Difference = destination - origin
    }
    let memory = recent.compactMap(\.memory)
    if let before = memory.first, let after = memory.last {
      summary.memoryGrowth = Double(after - before) / Double(max(before, Self.memoryFloor))
    }
    return summary
  }

  private mutating func update(at now: Duration, _ change: (inout Second) -> Void) {
    let number = now.components.seconds
    if seconds.last.map({ $0.number < number }) ?? true { seconds.append(Second(number: number)) }
    if seconds.count > CutoverLimits.maximumWindow.components.seconds + 1 { seconds.removeFirst() }
    change(&seconds[seconds.count - 1])
  }

  private static func bucket(_ latency: Duration) -> Int {
    let microseconds = max(0, Int(latency / .microseconds(1)))
    let shift = max(0, Int.bitWidth - microseconds.leadingZeroBitCount - 6)
    return (microseconds >> shift) << shift
  }

  private static func p99(_ histograms: [[Int: Int]]) -> Duration? {
    let counts = histograms.reduce(into: [Int: Int]()) { $0.merge($1, uniquingKeysWith: +) }
    var slower = counts.values.reduce(0, +) / 100
    for (latency, count) in counts.sorted(by: { $0.key > $1.key }) {
      slower -= count
      if slower < 0 { return .microseconds(latency) }
    }
    return nil
  }
}
