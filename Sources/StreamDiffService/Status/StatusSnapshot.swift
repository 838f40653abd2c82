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

    response = status
    report = collected
    response.keyspaces.removeAll { !rights.maySee($0.name) }
    response.sessions.removeAll { !rights.maySee($0.keyspace) }
    // `alarm` omits conditions that have fields of their own, such as a silent member.
    let problems = [status.alarm] + visible(collected.alarms).compactMap { $0.text("problem") }
    response.alarm = problems.filter { !$0.isEmpty }.joined(separator: "; ")
    versions.report(to: &report, for: rights)
    if let replica {
      ReplicaMetrics(replica: replica, status: response).report(to: &report)
      expiry.report(to: &report, of: replica, for: rights)
      replica.patches.report(to: &report)
      replica.space.report(to: &report)
      ReplicaAlarms(replica: replica, status: response).report(to: &report)
    }
    let critical = visible(report.alarms).filter { $0.health == .critical }
    let warnings = visible(report.alarms).filter { $0.health != .critical }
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

extension Rights {
  /// Whether the status may mention a keyspace. A name that is none, such as `(raft)`, stands for all of them.
  func maySee(_ keyspace: String?) -> Bool {
    guard let keyspace else { return true }
    return allows(Permission(.reader, in: KeyspaceName(keyspace).map { .keyspace($0) } ?? .allKeyspaces))
  }
}
