import StreamDiffCore
import StreamDiffReplica
import StreamDiffWire

/// Turns the alarms that `status` would list into events. It needs no quorum, and outlives the server's replicas.
struct AlarmWatcher: Sendable {
  /// Only a read of the keyspaces finds their damage, and that costs as much as a scrape.
  private static let keyspaceInterval: Duration = .seconds(15)

  let sources: StatusSources
  let election: Duration
  /// Returns `nil` while no replica is open.
  let current: @Sendable () -> KeyspaceCache?
  /// Must not block.
  let deliver: @Sendable (FleetEvent) -> Void

  /// Runs until the task is cancelled.
  func run() async throws {
    let start = ContinuousClock.now
    var announcer = AlarmAnnouncer(election: election)
    var keyspaces: [StatusResponse.KeyspaceStatus] = []
    var nextRead = start + Self.keyspaceInterval
    while true {
      try await Task.sleep(for: AlarmAnnouncer.interval)
      if .now >= nextRead {
        nextRead = .now + Self.keyspaceInterval
        // A member that repairs itself has an alarm for that, and would add one for each keyspace.
        let isWithdrawn = current()?.group.replica.health.isWithdrawn ?? true
        keyspaces = isWithdrawn ? [] : await current()?.keyspaces(countsFiles: false) ?? keyspaces
      }
      guard let group = current()?.group else { continue }
      let replica = group.replica
      let status = group.builder.status(with: keyspaces, listsSessions: false)
      var report = sources.report(on: replica)
      ReplicaAlarms(replica: replica, status: status).report(to: &report)
      let isLeader = status.leader == status.nodeID
      for news in announcer.observe(report.raised, isLeader: isLeader, now: start.duration(to: .now)) {
        var event = FleetEvent(news, on: replica.members == nil ? nil : status.nodeID)
        event.time = UnixTime.milliseconds / 1000
        deliver(event)
      }
    }
  }
}
