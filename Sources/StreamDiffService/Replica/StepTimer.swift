import StreamDiffCore
import StreamDiffReplica

/// Times those steps of the log thread or the apply thread that wrote something.
struct StepTimer {
  private let histogram: LatencyHistogram
  private let writes: Count
  private var seen: UInt64

  /// - Returns: `nil` for a part that is not timed.
  init?(_ part: ReplicaPart, _ counters: ReplicaCounters) {
    guard let latencies = counters.latencies, part == .log || part == .apply else { return nil }
    histogram = part == .log ? latencies.logSync : latencies.apply
    writes = part == .log ? counters.syncs : counters.batches
    seen = writes.value
  }

  mutating func stepEnded(since start: ContinuousClock.Instant) {
    guard writes.value != seen else { return }
    seen = writes.value
    histogram.observe(start.duration(to: .now))
  }
}

extension ReplicaLatencies {
  /// Wraps the completion of a proposal that was made at `start`.
  func timing(_ completion: @escaping ProposalCompletion, since start: ContinuousClock.Instant)
    -> ProposalCompletion
  {
    { [commit] result in
      if case .success = result { commit.observe(start.duration(to: .now)) }
      completion(result)
    }
  }
}
