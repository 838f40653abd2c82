import StreamDiffCore
import StreamDiffStorage

/// A server's figures for all its migrations. They outlive coordinators and repairs.
final class MigrationMetrics: Sendable {
  enum Activity: String, CaseIterable { case copy, verification, cutover, rollback }

  private let records = Dictionary(
    uniqueKeysWithValues: MigrationStatus.Outcome.allCases.map { ($0, Count()) })
  private let durations = Dictionary(uniqueKeysWithValues: Activity.allCases.map { ($0, LatencyHistogram()) })

  func count(_ outcome: MigrationStatus.Outcome, _ number: Int) { records[outcome]?.add(number) }
  func completed(_ activity: Activity, in time: Duration) { durations[activity]?.observe(time) }

  func report(to report: inout StatusReport) {
    for (outcome, count) in records {
      report.add(
        .counter("migration_records", "Records that migrations handled, by outcome."), count.value,
        ["status": outcome.rawValue])
    }
    for (activity, times) in durations {
      report.add(
        .histogram("migration_task_duration_seconds", "Duration of completed migration tasks."), times,
        ["task": activity.rawValue])
    }
  }
}

extension MigrationHost {
  /// Every member reports phases and owners; only the leader has measurements.
  func report(to report: inout StatusReport) {
    var rows: [StatusRow] = []
    var gates: [StatusRow] = []
    for (keyspace, record) in environment.replica.store.controls.migrations {
      let status = status(of: keyspace, record)
      let name = keyspace.description
      let isMeasured = !status.gates.isEmpty
      let health: HealthLevel = status.problem == nil ? .ok : status.owner == .store ? .critical : .warning
      rows.append(
        StatusRow(
          health,
          [
            "keyspace": .text(name), "store": .text(status.plan.store), "phase": .text(status.phase.rawValue),
            "owner": .text(status.owner.rawValue),
            "progress_percent": isMeasured ? .integer(UInt64(status.progress * 100)) : .unknown,
            "store_entries": isMeasured ? .integer(UInt64(status.storeEntries)) : .unknown,
            "lag_seconds": isMeasured ? .number(status.lag.seconds) : .unknown,
          ]))
      gates += status.gates.map { gate in
        StatusRow(
          gate.isOpen ? .ok : .warning,
          [
            "gate": .text(gate.name), "keyspace": .text(name), "open": .flag(gate.isOpen),
            "value": .text(gate.value), "limit": .text(gate.limit),
          ])
      }
      report.add(
        .gauge("migration_stalled", "1 while a migration is suspended or cannot copy."),
        status.problem != nil, ["keyspace": name])
      if isMeasured {
        report.add(
          .gauge("migration_lag_seconds", "How far a migration's copy is behind the owner."),
          status.lag.seconds, ["keyspace": name])
      }
      if let problem = status.problem {
        report.alarm(
          health, "the migration of keyspace \(name) is not copying: \(problem)",
          remedy: "Run `streamdiff migrate status --keyspace \(name)`.", keyspace: name,
          topic: .leader("migration of \(name)"))
      }
    }
    report.table("migrations", rows)
    report.table("migration_gates", gates)
  }
}
