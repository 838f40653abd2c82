private import DequeModule

/// Moving average of a rate per second. Intervals may differ in length; at first it is the plain mean.
struct DecayingAverage: Sendable {
  /// Time constant, in seconds: an interval of this length counts as much as everything before it.
  private let memory: Double
  private(set) var value = 0.0
  /// Seconds seen so far.
  private var known = 0.0

  init(memory: Double = 0.5) { self.memory = memory }

  /// Whether it covers more than half a second.
  var isKnown: Bool { known > 0.5 }

  mutating func add(_ amount: Double, over length: Duration) {
    let seconds = length.seconds
    guard seconds > 0 else { return }
    let weight = known > 0 ? seconds / (seconds + min(known, memory)) : 1
    value += (amount / seconds - value) * weight
    known += seconds
  }

  mutating func add(_ time: Duration, over length: Duration) { add(time.seconds, over: length) }
}

/// Minimum or maximum of the values in a sliding window (a monotonic queue: each value is compared twice at most).
public struct WindowedFilter<Value: Comparable & Sendable>: Sendable {
  private struct Sample {
    var time: Duration
    var value: Value
  }

  private let isBetter: @Sendable (Value, Value) -> Bool
  public var window: Duration
  /// Each is worse than the one before.
  private var samples: Deque<Sample> = []

  public static func minimum(over window: Duration) -> Self { Self(window) { $0 < $1 } }
  public static func maximum(over window: Duration) -> Self { Self(window) { $0 > $1 } }

  private init(_ window: Duration, _ isBetter: @escaping @Sendable (Value, Value) -> Bool) {
    (self.window, self.isBetter) = (window, isBetter)
  }

  /// `nil` before the first value. The newest value stays however old it gets.
  public var value: Value? { samples.first?.value }

  /// - Parameter now: never before that of the previous call.
  public mutating func add(_ value: Value, now: Duration) {
    while let last = samples.last, !isBetter(last.value, value) { samples.removeLast() }
    samples.append(Sample(time: now, value: value))
    expire(now: now)
  }

  public mutating func expire(now: Duration) {
    while samples.count > 1, let first = samples.first, now - first.time > window { samples.removeFirst() }
  }
}
