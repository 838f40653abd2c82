package import StreamDiffCore

/// How long a replica's writes take. The threads that drive the replica fill it, since its parts read no clock.
package final class ReplicaLatencies: Sendable {
  /// From a proposal until the leader has committed and applied it.
  package let commit = LatencyHistogram()
  /// Steps that wrote and synced the log.
  package let logSync = LatencyHistogram()
  /// Steps that wrote a batch to the state.
  package let apply = LatencyHistogram()

  package init() {}
}
