public import StreamDiffCore
import StreamDiffStorage

/// What a replica has done. A server passes the same counters to the replica that it opens after a repair.
public final class ReplicaCounters: Sendable {
  public let proposals = Count()
  public let refusedProposals = Count()
  /// `fdatasync`s of the log.
  public let syncs = Count()
  /// Times that another leader replaced the end of the log.
  public let truncations = Count()
  /// Payload bytes that these syncs made durable.
  public let loggedBytes = Count()
  public let appliedEntries = Count()
  public let appliedOperations = Count()
  public let conflicts = Count()
  package let expiredKeys = Count()
  /// Operations that were sent again and not applied again.
  public let skippedOperations = Count()
  /// Times that a connection opened a session, new or resumed.
  public let openedSessions = Count()
  /// Times that a member was to take what differs, since that was cheaper than the log.
  public let advisedCopies = Count()
  public let forgottenSessions = Count()
  /// Commands refused because their session is expired or unknown.
  public let expiredRefusals = Count()
  /// Commands refused because they belong to an older connection or leave a gap.
  public let supersededRefusals = Count()
  /// Batches written to the state.
  public let batches = Count()
  public let flushes = Count()
  /// Digest records read to bring Merkle trees up to date.
  public let merkleRecords = Count()
  /// Merkle nodes whose digest was computed.
  public let merkleNodes = Count()
  /// Reads that found damaged data.
  public let damagedReads = Count()
  /// Bytes of keys and values that were read only to check them, and passes over the whole state.
  public let scrubbedBytes = Count()
  public let scrubs = Count()
  private let leaderChanges = Count()
  private let lastLeaderTerm = Count()
  /// `nil` if the replica is not timed.
  package let latencies: ReplicaLatencies?
  /// Completed leadership transfers away from this replica.
  package let transfers = Count()

  public init() { latencies = nil }
  package init(latencies: ReplicaLatencies?) { self.latencies = latencies }

  /// Only the log thread calls this.
  func sawLeader(in term: Term) {
    guard term.rawValue > lastLeaderTerm.value else { return }
    lastLeaderTerm.raise(to: term.rawValue)
    leaderChanges.add(1)
  }

  package func report(to report: inout StatusReport) {
    report.add(.counter("proposals", "Commands proposed for the log."), proposals.value)
    report.add(
      .counter("proposals_refused", "Commands refused before they reached the log."), refusedProposals.value)
    report.add(.counter("log_syncs", "Syncs of the log."), syncs.value)
    report.add(.counter("log_bytes", "Payload written to the log."), loggedBytes.value)
    report.add(
      .counter("log_truncations", "Times that a new leader replaced the end of the log."), truncations.value)
    report.add(.counter("entries_applied", "Log entries applied to the state."), appliedEntries.value)
    report.add(.counter("operations_applied", "Operations applied to the state."), appliedOperations.value)
    report.add(.counter("operations_conflicting", "Operations whose condition failed."), conflicts.value)
    report.add(.counter("keys_expired", "Keys deleted at their deadlines."), expiredKeys.value)
    report.add(
      .counter("operations_skipped", "Retried operations that were not applied again."),
      skippedOperations.value)
    report.add(
      .counter("copies_advised", "Times that this leader chose a repair instead of sending the log."),
      advisedCopies.value)
    report.add(
      .counter("leader_changes", "Terms in which this member has seen a leader."), leaderChanges.value)
    report.add(
      .counter("leadership_transfers", "Completed leadership transfers away from this member."),
      transfers.value)
    report.add(.counter("sessions_opened", "Write sessions opened or resumed."), openedSessions.value)
    report.add(.counter("sessions_forgotten", "Write sessions removed."), forgottenSessions.value)
    report.add(
      .counter("sessions_refused_expired", "Commands of an expired or unknown session."),
      expiredRefusals.value)
    report.add(
      .counter("sessions_refused_superseded", "Commands from an older connection, or after a gap."),
      supersededRefusals.value)
    report.add(.counter("state_batches", "RocksDB write batches."), batches.value)
    report.add(.counter("state_lookups", "RocksDB lookups of single keys."), Database.lookups.value)
    report.add(.counter("state_flushes", "RocksDB flushes."), flushes.value)
    report.add(.counter("reads_damaged", "Reads that found corrupt data."), damagedReads.value)
    report.add(.counter("scrubbed_bytes", "Bytes checked by scrubs."), scrubbedBytes.value)
    report.add(.counter("scrubs", "Completed scrub passes."), scrubs.value)
    report.add(
      .counter("merkle_records_read", "Digest records read to refresh Merkle trees."), merkleRecords.value)
    report.add(.counter("merkle_nodes_hashed", "Merkle nodes hashed."), merkleNodes.value)
  }
}
