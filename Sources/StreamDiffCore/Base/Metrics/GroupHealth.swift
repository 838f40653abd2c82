/// Judges a group by what each of its members reports. `streamdiff health` prints the result.
package struct GroupHealth: Sendable {
  /// A member as some server lists it.
  package struct Member: Hashable, Sendable {
    package var node: NodeID
    package var address: String
    package var votes: Bool
    /// Whether the listing server has lost contact with the member.
    package var isUnreachable: Bool
    /// Entries behind the leader; `nil` if unknown.
    package var lag: UInt64?

    package init(node: NodeID, address: String, votes: Bool, isUnreachable: Bool, lag: UInt64?) {
      (self.node, self.address, self.votes) = (node, address, votes)
      (self.isUnreachable, self.lag) = (isUnreachable, lag)
    }
  }

  /// What one server says about itself and its group.
  package struct Report: Hashable, Sendable {
    package var node: NodeID
    /// Empty for a single server.
    package var group = ""
    package var role = ""
    package var leader = NodeID.none
    package var term: UInt64 = 0
    package var applied: UInt64 = 0
    package var version = ""
    package var members: [Member] = []
    package var alarms: [Alarm] = []
    /// `nil` without TLS.
    package var tokenDigest: UInt64?
    /// Whether a forced group has superseded the server's.
    package var isFenced: Bool = false
    /// Above 0 for a forced group; a successor's is higher.
    package var generation: UInt64 = 0

    package init(node: NodeID) { self.node = node }

    fileprivate var leads: Bool { role == "leader" }
  }

  package enum Answer: Hashable, Sendable {
    case report(Report)
    case failure(String)
    /// The server runs, and says why it cannot report: for example, it waits to be added to the group.
    case notServing(String)
  }

  package struct Row: Sendable {
    package let member: Member
    /// `nil` if the member did not answer.
    package let report: Report?
    /// Why there is no report.
    package let failure: String?
    /// Whether `failure` is the server's own answer.
    package fileprivate(set) var isNotServing = false
    package fileprivate(set) var level = HealthLevel.ok

    fileprivate var isForming: Bool { isNotServing && failure?.hasPrefix(Self.formingAnswer) == true }
    /// How `GroupFormation.waiting` begins, in every release.
    private static let formingAnswer = "the group has not formed yet"
  }

  /// An alarm, and the members that raised it. If there are none, the comparison of their answers raised it.
  package struct Finding: Sendable {
    package let alarm: Alarm
    package fileprivate(set) var reporters: [NodeID]
  }

  package private(set) var rows: [Row]
  /// The most severe come first.
  package private(set) var findings: [Finding] = []
  /// The report whose member list counts: the newest leader's, or else that of the member with the newest state.
  private let reference: Report

  /// Whether the described group is known to have a successor, although the caller avoids such groups.
  package let isSuperseded: Bool
  /// Whether neither this client nor the group has contact with a majority of the voters.
  package private(set) var lacksQuorum: Bool = false

  /// - Parameters:
  ///   - answers: by the address that was asked, in the order of the user's list. The first group among them is described.
  ///   - outdated: the groups that have a successor. Any other group is described in their place.
  /// - Returns: `nil` if no server has reported.
  package init?(_ answers: [(address: String, answer: Answer)], avoiding outdated: Set<String> = []) {
    let all = answers.compactMap { each -> (address: String, report: Report)? in
      if case .report(let report) = each.answer { (each.address, report) } else { nil }
    }
    guard let first = all.first(where: { !outdated.contains($0.report.group) }) ?? all.first else {
      return nil
    }
    isSuperseded = outdated.contains(first.report.group)
    // Single servers have no group id, so only the address tells them apart.
    func belongs(_ each: (address: String, report: Report)) -> Bool {
      each.report.group == first.report.group
        && (!each.report.group.isEmpty || each.address == first.address)
    }
    let reports = all.filter(belongs).map(\.report)
    let newest = reports.max {
      ($0.term, $0.leads ? 1 : 0, $0.applied) < ($1.term, $1.leads ? 1 : 0, $1.applied)
    }
    reference = newest ?? first.report
    rows = reference.members.map { member in
      if let report = reports.first(where: { $0.node == member.node }) {
        return Row(member: member, report: report, failure: nil)
      }
      let (failure, isNotServing) =
        switch answers.first(where: { $0.address == member.address })?.answer {
        case .failure(let reason): (reason, false)
        case .notServing(let reason): (reason, true)
        case .report: ("another server answers at this address", false)
        case nil: ("not asked", false)
        }
      return Row(member: member, report: nil, failure: failure, isNotServing: isNotServing)
    }
    let strangers = all.filter { !belongs($0) }
    let survivor = strangers.first { stranger in
      let isListed = reference.members.contains { $0.address == stranger.address }
      return isListed && stranger.report.generation > reference.generation && !stranger.report.isFenced
    }
    if reports.contains(where: \.isFenced) {
      // Advice about quorums and lost members would keep a superseded group alive.
      for report in reports where report.isFenced {
        for alarm in report.alarms { add(alarm, about: report.node, by: report.node) }
      }
    } else if let survivor {
      add(.unheardSuccessor(survivor.report.group, at: survivor.address))
    } else if isSuperseded {
      add(.refused(first.report.group))
    } else {
      judgeContact()
      collectAlarms()
      compareTokens()
      for (address, stranger) in strangers {
        let isUnfenced = outdated.contains(stranger.group) && !stranger.isFenced
        add(
          isUnfenced
            ? .unfenced(stranger.group, at: address) : .stranger(stranger, at: address, to: first.address))
      }
    }
    if leader == nil, findings.isEmpty {
      add(Alarm(.critical, "no member leads the group", remedy: Alarm.quorumRemedy))
    }
    findings.sort { $0.alarm.level.severity > $1.alarm.level.severity }
  }

  /// `nil` unless the leader has answered.
  package var leader: NodeID? { reference.leads ? reference.node : nil }

  package var group: String { reference.group }

  package var level: HealthLevel { findings.first?.alarm.level ?? .ok }

  package var summary: String {
    guard let worst = findings.first else {
      return rows.count == 1 ? "the server is healthy" : "all \(rows.count) members are healthy"
    }
    return worst.alarm.problem + (findings.count > 1 ? " (and \(findings.count - 1) more)" : "")
  }

  /// Tells members that the group has lost from those that only this client cannot reach.
  private mutating func judgeContact() {
    let voters = rows.filter(\.member.votes)
    let present = voters.count { $0.report != nil || !($0.member.isUnreachable || $0.isForming) }
    let hasMajority = present * 2 > voters.count
    if !hasMajority {
      lacksQuorum = true
      let state = voters.contains(where: \.isNotServing) ? "are serving" : "can be reached"
      add(
        Alarm(
          .critical, "the group has no quorum: only \(present) of \(voters.count) voters \(state)",
          remedy: Alarm.quorumRemedy))
    }
    let hasQuorum = hasMajority && reference.leader != .none
    for row in rows {
      let member = row.member
      if let reason = row.failure, row.isNotServing {
        add(
          Alarm(
            .warning, "member \(member.node.rawValue) at \(member.address) is running, but not serving",
            remedy: "It answers: \(reason)."),
          about: member.node)
      } else if let failure = row.failure, !member.isUnreachable {
        add(
          Alarm(
            .unknown, "member \(member.node.rawValue) does not answer this client: \(failure)",
            remedy:
              "Its group still has contact with it. Check the address, the network and the certificates. "
              + "On a long link, raise --timeout."),
          about: member.node)
      } else if row.failure != nil {
        add(.unreachable(member.node, at: member.address, hasQuorum: hasQuorum), about: member.node)
      }
    }
  }

  private mutating func collectAlarms() {
    for report in rows.compactMap(\.report) {
      for alarm in report.alarms {
        // An alarm about another member begins with that member's name.
        let subject = rows.first { alarm.problem.hasPrefix("member \($0.member.node.rawValue) ") }
        // The others cannot tell a member that is not serving from one that is down.
        if let subject, subject.isNotServing, alarm.problem.contains(" is unreachable") { continue }
        add(alarm, about: subject?.member.node ?? report.node, by: report.node)
      }
    }
  }

  private mutating func compareTokens() {
    let reports = rows.compactMap(\.report).filter { $0.tokenDigest != nil }
    let alike = Dictionary(grouping: reports, by: \.tokenDigest)
    guard
      let usual = reports.max(by: {
        alike[$0.tokenDigest, default: []].count < alike[$1.tokenDigest, default: []].count
      })
    else { return }
    for report in reports where report.tokenDigest != usual.tokenDigest {
      let alarm = Alarm(
        .warning, "member \(report.node.rawValue) differs from member \(usual.node.rawValue) in its tokens",
        remedy:
          "Run `streamdiff invite --check` with any token's name. If they still differ, copy roles.conf from the host with ca.key to the others."
      )
      add(alarm, about: report.node)
    }
  }

  /// Whether the voters that answer will be a majority once the formation has reached all of them.
  private var isForming: Bool {
    let voters = rows.filter(\.member.votes)
    return voters.contains(where: \.isForming)
      && voters.count { $0.report != nil || $0.isForming } * 2 > voters.count
  }

  /// A repeated problem keeps its first remedy, so the advice that knows all answers replaces that of a single member.
  private mutating func add(_ alarm: Alarm, about subject: NodeID? = nil, by reporter: NodeID? = nil) {
    var alarm = alarm
    if alarm.remedy == Alarm.quorumRemedy, isForming {
      let remedy = "The group is still forming. If this lasts, see what its members are waiting for."
      alarm = Alarm(alarm.level, alarm.problem, remedy: remedy)
    }
    let reporters = reporter.map { [$0] } ?? []
    if let known = findings.firstIndex(where: { $0.alarm.problem == alarm.problem }) {
      findings[known].reporters += reporters
    } else {
      findings.append(Finding(alarm: alarm, reporters: reporters))
    }
    guard let row = rows.firstIndex(where: { $0.member.node == subject }) else { return }
    if alarm.level.severity > rows[row].level.severity { rows[row].level = alarm.level }
  }
}

extension Alarm {
  /// A member of a group that has a successor still serves clients.
  package static func unfenced(_ group: String, at address: String) -> Alarm {
    Alarm(
      .critical, "a member of the superseded group \(group) runs at \(address), and is not fenced",
      remedy:
        "Stop it, because clients may still use it. It fences itself only if it can reach its successor.")
  }

  /// Clients have followed a successor that has not fenced the group.
  package static func refused(_ group: String) -> Alarm {
    Alarm(
      .critical,
      "clients refuse group \(group), because they have followed a forced group that it cannot reach",
      remedy:
        "If that group still runs, stop this one's members. If it is gone for good, stop them too, and start the one with "
        + "the newest log with `--force-new-group \(group)`, which brings the machines back.")
  }

  fileprivate static func stranger(_ report: GroupHealth.Report, at address: String, to first: String)
    -> Alarm
  {
    guard report.isFenced else {
      let remedy = "Name the members of one group in `--server`, and check their addresses."
      return Alarm(.warning, "the server at \(address) is not in the group of \(first)", remedy: remedy)
    }
    return Alarm(
      .warning, "the server at \(address) is fenced, and serves no client",
      remedy:
        "Start it with an empty data directory and add it again, or stop it. Before that, run this command with "
        + "`--server \(address)` to see whether it has writes that the failover has lost.")
  }

  fileprivate static func unheardSuccessor(_ group: String, at address: String) -> Alarm {
    Alarm(
      .critical, "the member at \(address) has been forced into group \(group), and this group is not fenced",
      remedy: "Stop this group's members, or let them reach that address. Do not remove the forced member: "
        + "that would fence the new group instead.")
  }
}

extension HealthLevel {
  fileprivate var severity: Int {
    switch self {
    case .ok: 0
    case .unknown: 1
    case .warning: 2
    case .critical: 3
    }
  }
}
