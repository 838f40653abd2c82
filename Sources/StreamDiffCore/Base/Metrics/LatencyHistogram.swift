import Synchronization

/// Counts durations in buckets whose upper bounds double from 100 µs to 6.5 s. Any thread may use it.
package final class LatencyHistogram: Sendable {
  struct Snapshot: Sendable {
    /// Observations in each bucket, not cumulative. The last bucket has no upper bound.
    let counts: [UInt64]
    let seconds: Double
  }

  private static let firstBoundNanoseconds: Int64 = 100_000
  /// Inclusive upper bounds, in seconds.
  static let bounds = (0..<17).map { Double(firstBoundNanoseconds << $0) / 1e9 }

  private let buckets = InlineArray<18, Atomic<UInt64>> { _ in Atomic(0) }
  /// In nanoseconds, the sum over thousands of concurrent calls would overflow within weeks.
  private let microseconds = Atomic<UInt64>(0)

  package init() {}

  package func observe(_ duration: Duration) {
    observe(nanoseconds: Int64(clamping: duration.attoseconds / 1_000_000_000))
  }

  package func observe(nanoseconds: Int64) {
    let positive = max(nanoseconds, 1)
    let multiple = (positive - 1) / Self.firstBoundNanoseconds
    buckets[min(Int64.bitWidth - multiple.leadingZeroBitCount, buckets.count - 1)].wrappingAdd(
      1, ordering: .relaxed)
    microseconds.wrappingAdd((UInt64(positive) + 500) / 1000, ordering: .relaxed)
  }

  var snapshot: Snapshot {
    Snapshot(
      counts: (0..<buckets.count).map { buckets[$0].load(ordering: .relaxed) },
      seconds: Double(microseconds.load(ordering: .relaxed)) / 1e6)
  }
}
