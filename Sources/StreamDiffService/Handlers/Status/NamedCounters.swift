import StreamDiffCore

extension StatusReport {
  /// Adds counters that their owner lists by name.
  mutating func add(_ counters: [(name: String, value: UInt64)]) {
    for counter in counters { add(Self.described[counter.name] ?? .untyped(counter.name), counter.value) }
  }

  private static let described: [String: Metric] = {
    var metrics: [Metric] = [
      .counter("copies_taken", "Completed repairs of this replica."),
      .counter("copy_bytes", "Traffic of completed repairs, in both directions."),
      .counter("copies_advised", "Times that this leader chose a repair instead of sending the log."),
      .counter("proposals", "Commands proposed for the log."),
      .counter("proposals_refused", "Commands refused before they reached the log."),
      .counter("log_syncs", "Syncs of the log."),
      .counter("log_bytes", "Payload written to the log."),
      .counter("log_truncations", "Times that a new leader replaced the end of the log."),
      .counter("leader_changes", "Terms in which this replica has seen a leader."),
      .counter("leadership_transfers", "Completed leadership transfers away from this replica."),
      .counter("follower_reads", "Linearizable reads served as a follower."),
      .counter("follower_reads_declined", "Linearizable reads that this follower left to the leader."),
      .counter("watch_events", "Events sent to watchers."),
      .counter("watch_collapses", "Net effects sent to watchers in place of single events."),
      .counter("watches_out_of_range", "Watches that ended with OUT_OF_RANGE."),
      .counter("entries_applied", "Log entries applied to the state."),
      .counter("operations_applied", "Operations applied to the state."),
      .counter("operations_conflicting", "Operations whose condition failed."),
      .counter("operations_skipped", "Retried operations that were not applied again."),
      .counter("sessions_opened", "Write sessions opened or resumed."),
      .counter("sessions_forgotten", "Write sessions removed."),
      .counter("sessions_refused_expired", "Commands of an expired or unknown session."),
      .counter("sessions_refused_superseded", "Commands from an older connection, or after a gap."),
      .counter("state_batches", "RocksDB write batches."),
      .counter("state_flushes", "RocksDB flushes."),
      .counter("reads_damaged", "Reads that found corrupt data."),
      .counter("scrubbed_bytes", "Bytes checked by scrubs."),
      .counter("scrubs", "Completed scrub passes."),
      .counter("merkle_records_read", "Digest records read to refresh Merkle trees."),
      .counter("merkle_nodes_hashed", "Merkle nodes hashed."),
      .counter("snapshots_created", "Snapshots that this replica has published."),
      .counter("snapshots_failed", "Snapshots that this replica had to undo."),
      .gauge("tls_certificate_seconds_left", "Time until the server's certificate expires."),
      .gauge("tls_ca_seconds_left", "Time until the first trusted CA expires."),
      .counter("tls_reloads", "Successful reloads of the TLS files."),
      .counter("tls_connections_refused", "Connections refused or closed by a TLS check."),
      .counter("tls_calls_denied", "Calls that lacked a role."),
      .counter("tls_cleartext_calls", "Cleartext calls while TLS is optional."),
    ]
    for method in ["get", "put", "delete", "scan", "status", "push", "pull"] {
      metrics.append(.counter("requests_ok_\(method)", "Successful \(method) calls."))
    }
    return Dictionary(uniqueKeysWithValues: metrics.map { ($0.name, $0) })
  }()
}
