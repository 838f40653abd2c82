public import StreamDiffCore

/// Counts calls that ended with OK, by method, and what the server does by itself, over its whole life.
public final class ServiceCounters: Sendable {
  public let get = Count()
  public let put = Count()
  public let delete = Count()
  let expire = Count()
  public let scan = Count()
  public let status = Count()
  /// Sync sessions, by what the client did.
  public let push = Count()
  public let pull = Count()
  /// Copies of the group's state that took the place of this replica's, and their socket bytes both ways.
  public let copies = Count()
  public let copyBytes = Count()
  let received = TransferTotals(kind: "push")
  let sent = TransferTotals(kind: "pull")
  /// Sync sessions that had to wait for a slot.
  let queuedTransfers = Count()
  /// Events and net effects sent to watchers, and watches that ended with OUT_OF_RANGE.
  let watchEvents = Count()
  let watchCollapses = Count()
  let watchesOutOfRange = Count()
  /// Linearizable reads that this member served as a follower, and those that it left to the leader.
  let followerReads = Count()
  let declinedFollowerReads = Count()

  public init() {}

  func report(to report: inout StatusReport) {
    let calls = [
      ("get", get), ("put", put), ("delete", delete), ("scan", scan), ("status", status), ("push", push),
      ("pull", pull), ("expire", expire),
    ]
    for (method, count) in calls {
      report.add(.counter("requests_ok_\(method)", "Successful \(method) calls."), count.value)
    }
    report.add(.counter("copies_taken", "Completed repairs of this member."), copies.value)
    report.add(.counter("copy_bytes", "Traffic of completed repairs, in both directions."), copyBytes.value)
    report.add(.counter("transfers_queued", "Transfers that had to wait for a slot."), queuedTransfers.value)
    report.add(.counter("watch_events", "Events sent to watchers."), watchEvents.value)
    report.add(
      .counter("watch_collapses", "Net effects sent to watchers in place of single events."),
      watchCollapses.value)
    report.add(
      .counter("watches_out_of_range", "Watches that ended with OUT_OF_RANGE."), watchesOutOfRange.value)
    report.add(.counter("follower_reads", "Linearizable reads served as a follower."), followerReads.value)
    report.add(
      .counter("follower_reads_declined", "Linearizable reads that this follower left to the leader."),
      declinedFollowerReads.value)
  }
}
