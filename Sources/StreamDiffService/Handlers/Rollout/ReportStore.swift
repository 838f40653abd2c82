import StreamDiffCore
import Synchronization

/// A server's `ReportTable` with its clock. It outlives the server's replicas.
final class ReportStore: Sendable {
  private let table: Mutex<ReportTable> = Mutex(ReportTable())
  private let start: ContinuousClock.Instant = .now

  private var now: Duration { start.duration(to: .now) }

  var isEmpty: Bool { table.withLock { $0.count == 0 } }
  var isRefusing: Bool { table.withLock { $0.isRefusing(now: now) } }

  func store(_ report: MachineReport, in keyspace: KeyspaceName, from identity: ReporterIdentity)
    -> ReportTable.Outcome
  {
    table.withLock { $0.store(report, in: keyspace, from: identity, now: now) }
  }

  /// - Parameter keyspace: `nil` for all.
  func reports(in keyspace: KeyspaceName?) -> [KeyspaceName: [HeldReport]] {
    table.withLock { $0.reports(in: keyspace, now: now) }
  }

  func report(to report: inout StatusReport) {
    table.withLock { table in
      report.add(.gauge("rollout_reports", "Reports of pulls that this member holds."), table.count)
      report.add(.counter("rollout_reports_received", "Reports that pulls have sent."), table.received)
      report.add(
        .counter("rollout_reports_refused", "Reports of new machines that were refused at a limit."),
        table.refused)
      report.add(
        .counter("rollout_reports_evicted", "Old reports that gave way to new ones of the same identity."),
        table.evicted)
    }
  }
}
