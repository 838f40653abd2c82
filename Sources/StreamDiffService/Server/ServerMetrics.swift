import CLinux
import Glibc
import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// The metrics of everything that lives as long as the server. A repair resets none of them.
struct ServerMetrics: Sendable {
  let service: ServiceCounters
  let replica: ReplicaCounters
  let snapshots: SnapshotKeeper
  let governor: SendGovernor
  let tuning: ServerTuning
  let tls: TLSCredentials?
  let version: String
  private let startTime = time(nil)

  func report(to report: inout StatusReport, rpc: RPCServer?, network: PeerNetwork?) {
    service.report(to: &report)
    replica.report(to: &report)
    snapshots.reportCounters(to: &report)
    addProcess(to: &report)
    addTransfers(to: &report)
    addSnapshots(to: &report)
    if let latencies = replica.latencies { add(latencies, to: &report) }
    if let rpc { add(rpc, to: &report) }
    tls?.report(to: &report)
    for node in network?.outdatedMembers ?? [] {
      report.alarm(ReleaseFloor.alarm(about: node), topic: .group("release of \(node.rawValue)"))
    }
    network?.replication.totals.report(to: &report)
    network?.handlers.patches.report(to: &report)
    report.add(
      .counter("peer_connection_failures", "Connections to other members that could not be made, or broke."),
      network?.dialFailures.value ?? 0)
  }

  private func addProcess(to report: inout StatusReport) {
    report.add(.gauge("build_info", "Always 1; the label names the release."), 1, ["version": version])
    report.add(.gauge("start_time_seconds", "Unix time at which the server started."), startTime)
    report.add(
      .counter("cpu_seconds", "Processor time of the process."),
      Duration(onClock: CLOCK_PROCESS_CPUTIME_ID).seconds)
    report.add(.gauge("heap_bytes_in_use", "Allocated memory."), Allocator.bytesInUse)
    report.add(
      .gauge("codec_bytes_in_use", "Memory of active compression contexts."), CodecPool.node.use.bytes)
    report.add(.gauge("codec_bytes_kept", "Memory of pooled compression contexts."), CodecPool.node.keptBytes)
  }

  private func addTransfers(to report: inout StatusReport) {
    service.received.report(to: &report)
    service.sent.report(to: &report)
    report.add(.gauge("send_rate", "Bytes per second of all sending sessions."), UInt64(governor.sentRate))
    report.add(
      .gauge("send_rate_max", "Limit of each session in bytes per second; 0 for none."),
      tuning.table.settings(for: nil).rateMax?.bytesPerSecond ?? 0)
    report.add(
      .gauge("send_rate_governed", "Limit of all sessions while commits are late; 0 for none."),
      UInt64(governor.rate ?? 0))
    report.add(
      .counter("send_slowdowns", "Times that late commits lowered the sending rate."), governor.slowdowns)
    report.add(.gauge("send_sessions", "Sending sessions."), governor.sessions)
    report.add(.gauge("send_sessions_waiting", "Sessions that wait to send."), governor.waiting)
  }

  private func addSnapshots(to report: inout StatusReport) {
    let status = snapshots.status
    report.add(.gauge("snapshots_kept", "Snapshots on this server."), status.count)
    report.add(.gauge("snapshot_leases", "Leases that readers hold on snapshots."), status.leases)
    for state in ["closed", "open", "half-open", "locked"] {
      report.add(
        .gauge("snapshot_breaker_state", "1 for the current state of the snapshot circuit breaker."),
        status.breaker == state, ["state": state])
    }
    guard let created = snapshots.catalog.snapshots.last?.manifest.created, created > 0 else { return }
    report.add(
      .gauge("snapshot_age_seconds", "Age of the newest snapshot."), time(nil) - Int(clamping: created))
  }

  private func add(_ latencies: ReplicaLatencies, to report: inout StatusReport) {
    report.add(
      .histogram(
        "commit_duration_seconds", "Time from a proposal until the leader has committed and applied it."),
      latencies.commit)
    report.add(
      .histogram("log_sync_duration_seconds", "Time to write and sync a batch of entries."), latencies.logSync
    )
    report.add(.histogram("apply_duration_seconds", "Time to apply a batch of entries."), latencies.apply)
  }

  private func add(_ server: RPCServer, to report: inout StatusReport) {
    let rpc = server.counters()
    report.add(.counter("requests", "Calls that have ended."), rpc.callsTotal)
    report.add(.counter("requests_ok", "Successful calls."), rpc.callsOK)
    report.add(.gauge("connections_open", "Open gRPC connections."), rpc.connectionsOpen)
    report.add(
      .gauge("connections_control", "Accepted connections for heartbeats, which have their own thread."),
      server.controlConnections)
    report.add(.counter("connections_total", "Accepted gRPC connections."), rpc.connectionsTotal)
    report.add(
      .counter("connections_refused", "Connections over a limit, or without HTTP/2."), rpc.connectionsRefused)
    report.add(
      .counter("connections_evicted", "Connections closed to admit new ones."), rpc.connectionsEvicted)
    report.add(.counter("calls_cut", "Calls ended because their client stalled."), rpc.callsCut)
    report.add(.counter("socket_bytes_received", "Bytes read from accepted connections."), rpc.bytesReceived)
    report.add(.counter("socket_bytes_sent", "Bytes written to accepted connections."), rpc.bytesSent)
    for (code, calls) in zip(GRPCStatusCode.allCases, rpc.callsByStatus) {
      report.add(.counter("rpc_calls", "Calls that have ended, by gRPC status."), calls, ["code": "\(code)"])
    }
    for (path, histogram) in server.latencies.byPath.sorted(by: { $0.key < $1.key }) {
      report.add(
        .histogram("rpc_duration_seconds", "Time from the headers of a unary call to its status."), histogram,
        ["method": String(path.dropFirst())])
    }
  }
}
