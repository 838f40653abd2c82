import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// Finds what is wrong with a replica and its group, and says what to do about it.
struct ReplicaAlarms {
  /// A smaller lag is normal during bulk writes.
  private static let toleratedLag = Duration.seconds(10)
  private static let listedFiles: Int = 5

  let replica: Replica
  let status: StatusResponse

  func report(to report: inout StatusReport) {
    addOwn(to: &report)
    if replica.isLastCopy { add(replica.store.knownDamage, to: &report) }
    // The fence has an alarm of its own. Advice about quorums and lost members would keep a superseded group alive.
    guard !replica.isFenced else { return }
    if status.leader == .none {
      report.alarm(
        .critical, "member \(status.nodeID.rawValue) has no leader and cannot accept writes",
        remedy: Alarm.quorumRemedy)
    }
    for member in status.members where member.nodeID != status.nodeID { add(member, to: &report) }
    for keyspace in status.keyspaces where !keyspace.damage.isEmpty {
      report.alarm(
        .critical, "keyspace \(keyspace.name) cannot be compared: \(keyspace.damage)",
        remedy: "List the damage with `streamdiff verify --deep`.", keyspace: keyspace.name,
        topic: .own("root of \(keyspace.name)"))
    }
    if let snapshots = status.snapshots, snapshots.breaker != "closed" {
      report.alarm(
        .warning, "snapshots are failing: \(snapshots.waiting)",
        remedy: "Remove the cause, then run `streamdiff snapshot reset`.", topic: .own("snapshots"))
    }
  }

  private func addOwn(to report: inout StatusReport) {
    if replica.isStalled {
      report.alarm(
        .critical, "the disk of the log does not respond", remedy: "Check the device and the kernel log.")
    }
    let health = replica.health
    if let alarm = replica.alarm {
      report.alarm(
        .critical, alarm,
        remedy: !health.isWithdrawn
          ? "Compare the members with `streamdiff verify --group`, and list damage with `streamdiff verify --deep`."
          : "Remove the cause. The member keeps trying to repair itself.",
        topic: .own("state"))
    }
    if health.isWithdrawn {
      report.alarm(
        .warning, "member \(status.nodeID.rawValue) is repairing its state and serves no clients",
        remedy: "Keep the other members running until the repair ends.")
    } else if let reason = health.problem {
      report.alarm(
        .critical, reason.detail,
        remedy: replica.stuckKeyspace.map {
          "Heal keyspace \($0) with `streamdiff push --repair`, or drop it."
        }
          ?? "Stop the server and run `streamdiff check` on its data directory.",
        topic: .own("halt"))
    } else if let reason = replica.readOnly {
      report.alarm(
        .critical, reason.detail, remedy: "Add disk space, or delete data and run `streamdiff compact`.",
        topic: .own("space"))
    }
  }

  /// A member that another one can repair withdraws instead, and has the alarms of that.
  private func add(_ damage: KnownDamage, to report: inout StatusReport) {
    for (keyspace, files) in Dictionary(grouping: damage.files, by: \.keyspace).sorted(by: { $0.key < $1.key }
    ) {
      let names = files.prefix(Self.listedFiles).map { "\"\(printable($0.path))\"" }.joined(separator: ", ")
      let more = files.count > Self.listedFiles ? " and \(files.count - Self.listedFiles) more" : ""
      let versions = VersionLabel.suffix(for: files.flatMap(\.versions))
      report.alarm(
        .critical,
        "keyspace \(keyspace) has damaged content in \(names)\(more)"
          + (versions.isEmpty ? "" : ",\(versions)"),
        remedy:
          "To heal it, \(DamagedFile.remedy(in: keyspace)), or remove the files and the versions that have them.",
        keyspace: keyspace.description, topic: .own("files of \(keyspace)"))
    }
    // The error of a missing pack has no offset. Putting that back is a remedy of its own.
    if let pack = damage.packs.first(where: { damage.files.isEmpty || $0.offset == nil }) {
      report.alarm(
        .critical, "a pack is damaged: \(StorageError(pack.code, path: pack.path, pack.detail))",
        remedy:
          "Put the pack back, or list its files with `streamdiff verify --deep` and heal them with `streamdiff push --repair`.",
        topic: .own("packs"))
    }
  }

  /// A leader keeps its role for an election timeout after it has lost its majority, so the role alone proves nothing.
  private var hasQuorum: Bool {
    let voters = status.members.filter { $0.role != "learner" }
    return status.leader != .none && voters.count { !$0.isUnreachable } * 2 > voters.count
  }

  private func add(_ member: StatusResponse.MemberStatus, to report: inout StatusReport) {
    let number = member.nodeID.rawValue
    let condition = PeerStatus.Condition(rawValue: member.state)
    if member.isUnreachable {
      report.alarm(
        .unreachable(member.nodeID, at: member.address, hasQuorum: hasQuorum),
        topic: .group("contact with \(number)"))
    } else if condition == .full {
      report.alarm(
        .warning, "member \(number) is out of disk space", remedy: "Add disk space on \(member.address).",
        topic: .leader("space of \(number)"))
    } else if condition == .needsCopy {
      report.alarm(
        .warning, "member \(number) is repairing its state",
        remedy: "If this lasts, run `streamdiff status --server \(member.address)` for the reason.",
        topic: .leader("repair of \(number)"))
    } else if member.lagTime > Self.toleratedLag {
      report.alarm(
        .warning, "member \(number) is \(Int(member.lagTime.seconds)) s behind the leader",
        remedy: "Check its disk, and its link with `streamdiff status --sessions`.",
        topic: .leader("lag of \(number)"))
    }
  }
}
