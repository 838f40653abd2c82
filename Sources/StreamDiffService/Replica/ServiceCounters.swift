public import StreamDiffCore

/// Counts calls that ended with OK, by method, and what the server does by itself, over its whole life.
public final class ServiceCounters: Sendable {
  public let get = Count()
  public let put = Count()
  public let delete = Count()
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
  /// Events and net effects sent to watchers, and watches that ended with OUT_OF_RANGE.
  let watchEvents = Count()
  let watchCollapses = Count()
  let watchesOutOfRange = Count()
  /// Linearizable reads that this member served as a follower, and those that it left to the leader.
  let followerReads = Count()
  let declinedFollowerReads = Count()

  public init() {}

  /// The counters with their names in `Group.Status`.
  public var snapshot: [(name: String, value: UInt64)] {
    [
      ("requests_ok_get", get.value), ("requests_ok_put", put.value), ("requests_ok_delete", delete.value),
      ("requests_ok_scan", scan.value), ("requests_ok_status", status.value),
      ("requests_ok_push", push.value), ("requests_ok_pull", pull.value),
      ("copies_taken", copies.value), ("copy_bytes", copyBytes.value),
      ("watch_events", watchEvents.value), ("watch_collapses", watchCollapses.value),
      ("watches_out_of_range", watchesOutOfRange.value),
      ("follower_reads", followerReads.value), ("follower_reads_declined", declinedFollowerReads.value),
    ]
  }
}
