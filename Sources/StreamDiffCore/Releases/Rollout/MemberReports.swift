/// What one member contributes to a survey of the group's reports.
package struct MemberReports: Sendable {
  /// What a survey asks for beside a member's own reports. rollout.proto describes the fields, in `CollectRequest`.
  package struct Scope: Hashable, Sendable {
    package var sources: [UInt64]
    package var orderDigest: UInt64

    package init(sources: [UInt64], orderDigest: UInt64) {
      self.sources = sources
      self.orderDigest = orderDigest
    }
  }

  package var member: RolloutStatus.Member
  /// The member's process; `nil` if it has not answered.
  package var source: UInt64?
  package var reports: [KeyspaceName: [HeldReport]] = [:]
  package var copies: [KeyspaceName: [HeldReport]] = [:]
  package var orders: [MachineOrder] = []
  package var refusals: ReportRefusals = ReportRefusals()
  /// The members whose whole tables it has received.
  package var mirrored: Set<DirectoryID> = []

  package init(_ member: RolloutStatus.Member) { self.member = member }
}

extension [MemberReports] {
  /// The reports and the copies, in which a machine may occur several times.
  package func reports(in keyspace: KeyspaceName) -> [HeldReport] {
    flatMap { ($0.reports[keyspace] ?? []) + ($0.copies[keyspace] ?? []) }
  }

  /// Sets `isCovered` for each member that is missing or starting, if a majority of the voters has its reports.
  ///
  /// Such a member has acknowledged each report only after a majority had it, and two majorities share a voter. A voter counts
  /// only if it has once received that member's whole table, so one that has joined since does not.
  package mutating func markCovered(in group: GroupMembers) {
    let voters = Members(group)
    for index in indices {
      let member = self[index].member
      guard member.error != nil || member.isStarting, let directory = group[NodeID(member.node)]?.directory
      else {
        continue
      }
      // Members that have restarted together may all have lost the same reports.
      let holders = filter {
        $0.mirrored.contains(directory) && (member.error != nil || !$0.member.isStarting)
      }
      self[index].member.isCovered = voters.isMajority { node in
        holders.contains { $0.member.node == node.rawValue }
      }
    }
  }
}
