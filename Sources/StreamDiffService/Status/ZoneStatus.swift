import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

extension ZoneMonitor {
  func report(on replica: Replica, to report: inout StatusReport) {
    if replica.hasHadDeadlines {
      if replica.raft.role == .leader,
        let alarm = replica.clockVerdict?.standing.alarm(ofLeader: replica.raft.id)
      {
        report.alarm(alarm, topic: .own("clock"))
      }
      compareClocks(to: &report)
    }
    let table = table(of: replica)
    report.table("weights", table.namesZones ? table.entries.map(\.row) : [])
    for phase in replica.lastTransfer?.phases ?? [] {
      report.add(
        .gauge(
          "leadership_transfer_seconds", "Phases of the last leadership transfer away from this member."),
        phase.time.seconds, ["phase": phase.name])
    }
    guard let own = table[replica.raft.id] else { return }
    let labels = ["zone": own.zone?.description ?? ""]
    report.add(.gauge("zone_drained", "Whether this member's zone is drained."), own.isDrained, labels)
    if let value = own.value {
      report.add(.gauge("member_weight", "This member's routing weight; 0 if it is degraded."), value, labels)
    }
    guard let quality = own.quality else { return }
    report.add(
      .gauge("quorum_latency_seconds", "The p99 round trip from this member to its best quorum."),
      quality.latency.seconds, labels)
    report.add(
      .gauge("quorum_loss_ratio", "Packet loss between this member and its best quorum."), quality.loss,
      labels)
  }

  private func compareClocks(to report: inout StatusReport) {
    for link in network.controlLinks.sorted(by: { $0.key.node < $1.key.node }) where link.isMember {
      let (ahead, behind) = link.probes.withLock { ($0.peerAhead, $0.report?.content.receiverAhead ?? .zero) }
      let skew = max(ahead, behind)
      guard skew > .seconds(1) else { continue }
      report.alarm(
        .warning,
        "the clock of member \(link.key.node.rawValue) is \(Int(skew.seconds.rounded())) s "
          + "\(ahead > behind ? "ahead of" : "behind") that of member \(network.node.rawValue)",
        remedy: "Synchronize the clocks. Keys expire on time only while a majority of them agrees.",
        topic: .group("clock of \(link.key.node.rawValue)"))
    }
  }
}

extension RoutingTable.Entry {
  fileprivate var row: StatusRow {
    func number(_ value: Double?) -> StatusRow.Value { value.map { .number($0) } ?? .unknown }
    let health: HealthLevel =
      weight.isDrained || weight.value == 0 ? .warning : weight.value == nil ? .unknown : .ok
    return StatusRow(
      health,
      [
        "node_id": .integer(node.rawValue), "zone": weight.zone.map { .text($0.description) } ?? .unknown,
        "weight": number(weight.value), "latency_seconds": number(weight.quality?.latency.seconds),
        "loss": number(weight.quality?.loss), "drained": .flag(weight.isDrained),
      ])
  }
}
