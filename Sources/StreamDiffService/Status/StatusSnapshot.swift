import StreamDiffCore
import StreamDiffWire

/// A server's status and metrics at one moment, as far as one caller may see them.
struct StatusSnapshot {
  private(set) var response: StatusResponse
  private(set) var report: StatusReport

  /// - Parameters:
  ///   - status: everything except counters and tables.
  ///   - collected: what the `StatusSources` report.
  init(
    _ status: StatusResponse, _ collected: StatusReport, versions: VersionStatus = VersionStatus(),
    expiry: ExpiryStatus = ExpiryStatus(), of replica: Replica?, for rights: Rights
  ) {
    func visible(_ rows: [StatusRow]) -> [StatusRow] { rows.filter { rights.maySee($0.text("keyspace")) } }
    func visibleAlarms(_ report: StatusReport) -> [StatusRow] {
      visible(report.alarms).map { rights.concealingDamage(inAlarm: $0) }
    }

    response = status
    report = collected
    response.restrict(to: rights)
    // `alarm` omits conditions that have fields of their own, such as a silent member.
    let problems = [response.alarm] + visibleAlarms(collected).compactMap { $0.text("problem") }
    response.alarm = problems.filter { !$0.isEmpty }.joined(separator: "; ")
    versions.report(to: &report, for: rights)
    if let replica {
      ReplicaMetrics(replica: replica, status: response).report(to: &report)
      expiry.report(to: &report, of: replica, for: rights)
      replica.patches.report(to: &report)
      replica.space.report(to: &report)
      replica.bulk?.report(to: &report)
      ReplicaAlarms(replica: replica, status: response).report(to: &report)
    }
    let raised = visibleAlarms(report)
    let critical = raised.filter { $0.health == .critical }
    let warnings = raised.filter { $0.health != .critical }
    let alarms = Metric.gauge("alarms", "Problems that status lists now.")
    report.add(alarms, critical.count, ["level": "critical"])
    report.add(alarms, warnings.count, ["level": "warning"])
    report.add(
      .gauge("series_dropped", "Series omitted because a metric has too many label sets."),
      report.droppedSeries)
    response.tables = report.tables.map { StatusTable(name: $0.name, rows: visible($0.rows)) }
    response.tables.append(StatusTable(name: StatusTable.alarms, rows: critical + warnings))
    response.counters = report.counters.map { StatusResponse.Counter($0.name, $0.value) }
  }
}

extension StatusResponse {
  /// Removes what concerns keyspaces that the caller may not read, and says whether it may write.
  mutating func restrict(to rights: Rights) {
    callerMayWrite = rights.allows(Permission(.writer, in: .anyKeyspace))
    keyspaces.removeAll { !rights.maySee($0.name) }
    sessions.removeAll { !rights.maySee($0.keyspace) }
    readOnly = rights.concealingDamage(in: readOnly)
    alarm = rights.concealingDamage(in: alarm)
    // A member that is being repaired gives its reason for every keyspace.
    for index in keyspaces.indices {
      let damage: String = keyspaces[index].damage
      keyspaces[index].damage = rights.concealingDamage(in: damage)
    }
  }
}

extension Rights {
  /// Whether the status may mention a keyspace. A name that is none, such as `(raft)`, stands for all of them.
  func maySee(_ keyspace: String?) -> Bool {
    guard let keyspace else { return true }
    return allows(Permission(.reader, in: KeyspaceName(keyspace).map { .keyspace($0) } ?? .allKeyspaces))
  }
}
