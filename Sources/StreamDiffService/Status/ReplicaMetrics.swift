import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// The gauges of an open replica, most of them taken from its status.
struct ReplicaMetrics {
  /// Keyspaces that get a label value of their own, largest first. The rest are added up.
  private static let keyspaceLimit = 100
  static let hasLeader = Metric.gauge("has_leader", "1 if this member knows a leader.")

  let replica: Replica
  let status: StatusResponse

  func report(to report: inout StatusReport) {
    report.add(.gauge("node_id", "This member's number in its group."), status.nodeID.rawValue)
    report.add(Self.hasLeader, status.leader != .none)
    report.add(.gauge("is_leader", "1 if this member leads."), status.role == "leader")
    report.add(.gauge("term", "The current Raft term."), status.term.rawValue)
    report.add(.gauge("commit_index", "The last committed log entry."), status.commit.rawValue)
    report.add(.gauge("applied_index", "The last applied log entry."), status.applied.rawValue)
    report.add(.gauge("read_only", "1 while this member refuses writes."), replica.readOnly != nil)
    report.add(
      .gauge("repairing", "1 while this member's state is being repaired."), replica.health.isWithdrawn)
    report.add(
      .gauge("roots_differ", "1 if the last comparison found members with different states."), rootsDiffer)
    report.add(.gauge("sessions_remembered", "Stored write sessions."), replica.store.sessions.records)
    if let age = replica.sinceScrub {
      report.add(.gauge("last_scrub_seconds_ago", "Age of the last completed scrub pass."), Int(age.seconds))
    }
    if let disk = replica.diskUsage {
      report.add(.gauge("disk_size_bytes", "Size of the data directory's file system."), disk.total)
      report.add(.gauge("disk_free_bytes", "Free space in the data directory."), disk.available)
      report.add(.gauge("disk_floor_bytes", "Free space below which new data is refused."), disk.floor)
    }
    for member in status.members where member.nodeID != status.nodeID { add(member, to: &report) }
    addKeyspaces(to: &report)
  }

  private var rootsDiffer: Bool {
    status.members.contains { ["differs", "disputed"].contains($0.agreement) }
  }

  private func add(_ member: StatusResponse.MemberStatus, to report: inout StatusReport) {
    let labels = ["member": "\(member.nodeID.rawValue)"]
    report.add(
      .gauge("member_up", "1 if this server is in contact with the member."), !member.isUnreachable, labels)
    // Only the leader knows the rest, and only if it has ever heard the member.
    guard member.contact > .zero else { return }
    report.add(
      .gauge("member_lag_entries", "Log entries that the member has not acknowledged."), member.lag, labels)
    report.add(
      .gauge("member_lag_seconds", "Age of the oldest entry that the member lacks."), member.lagTime.seconds,
      labels)
    report.add(
      .gauge("member_contact_seconds", "Time since the member last answered."), member.contact.seconds, labels
    )
    guard let link = status.sessions.last(where: { $0.peer == member.address })?.report else { return }
    if link.rtt > .zero {
      report.add(
        .gauge("member_rtt_seconds", "Round-trip time of the replication link."), link.rtt.seconds, labels)
    }
    report.add(.gauge("member_loss_ratio", "Packet loss on the replication link."), link.loss, labels)
    report.add(.gauge("member_chunk_bytes", "Chunk size on the replication link."), link.chunk, labels)
    report.add(
      .gauge("member_compression_level", "Compression level on the replication link."),
      Double(link.encoding.level), labels)
  }

  private func addKeyspaces(to report: inout StatusReport) {
    // A versioned keyspace counts from its first version on, when the status begins to list it.
    let visible = Set(status.keyspaces.map(\.name))
    let count = replica.store.keyspaces.filter { $0.name != .reserved }.count {
      replica.store.isVersioned($0.name) ? visible.contains($0.name.description) : !$0.name.isHidden
    }
    report.add(.gauge("keyspaces", "Keyspaces in the state."), count)
    report.add(
      .gauge("unfinished_pushes", "Keyspaces that a running or interrupted directory push has half changed."),
      status.keyspaces.count(where: \.hasUnfinishedPush))
    let own = status.keyspaces.filter { $0.name != KeyspaceName.reserved.description }
    let known = own.filter(\.damage.isEmpty).sorted { ($1.bytes, $0.name) < ($0.bytes, $1.name) }
    var listed = Array(known.prefix(Self.keyspaceLimit))
    if known.count > listed.count {
      var rest = StatusResponse.KeyspaceStatus()
      // No keyspace can have this name.
      rest.name = "(other)"
      for keyspace in known.dropFirst(listed.count) {
        rest.entries += keyspace.entries
        rest.bytes += keyspace.bytes
      }
      listed.append(rest)
    }
    for keyspace in listed {
      let labels = ["keyspace": keyspace.name]
      report.add(.gauge("keyspace_entries", "Entries in the keyspace."), keyspace.entries, labels)
      report.add(.gauge("keyspace_bytes", "Size of the keyspace's keys and values."), keyspace.bytes, labels)
    }
  }
}
