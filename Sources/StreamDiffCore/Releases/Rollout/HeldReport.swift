/// A report as one member holds it.
package struct HeldReport: Hashable, Sendable {
  /// The members of one survey may measure their ages this far apart.
  private static let surveySkew: Duration = .seconds(5)

  package var report: MachineReport
  package var identity: ReporterIdentity
  /// The time since the member received it, by that member's monotonic clock.
  package var age: Duration
  /// For how long the process had reported to this member before.
  package var span: Duration = .zero
  /// Whether the member has restarted since.
  package var isReloaded: Bool = false
  /// Whether several running followers report under this name.
  package var isNameShared: Bool = false
  /// Whether a single pull has taken the place of a follower that has not ended cleanly.
  package var hidesFollower: Bool = false
  package var standstill: Standstill = Standstill()
  /// The machine's latest failure that had output, even if it is over.
  package var failedCommand: MachineReport.Failure?

  package init(_ report: MachineReport, from identity: ReporterIdentity, age: Duration) {
    self.report = report
    self.identity = identity
    self.age = age
  }

  package var isSilent: Bool { isOverdue || report.follows && (isReloaded || report.hasEnded) }
  package var isLiveFollower: Bool { report.follows && !isSilent }
  var isOverdue: Bool { report.follows && age >= report.silence }

  /// For how long from now the machine waits for `--spread`; `nil` if it does not.
  package var remainingDelay: Duration? {
    guard let delay = report.remainingDelay, delay > age, isLiveFollower else { return nil }
    return delay - age
  }

  /// The failing health check of a connected machine, with its duration up to now.
  package var failingCheck: MachineReport.FailingCheck? {
    guard var check = report.failingCheck, isLiveFollower else { return nil }
    check.duration += age
    return check
  }

  /// What a caller sees who may not publish. The output of a command can hold a password.
  package var withoutOutput: HeldReport {
    var held = self
    held.failedCommand = nil
    held.report.failingCheck?.output = ""
    return held
  }

  /// The newest report of each machine. One that has changed members has several.
  package static func newest(of reports: [HeldReport]) -> [HeldReport] {
    struct Key: Hashable {
      let identity: Digest?
      let name: String
      let destination: String
    }
    var places: [Key: Int] = Dictionary(minimumCapacity: reports.count)
    var newest: [HeldReport] = []
    newest.reserveCapacity(reports.count)
    let ages = reports.map(\.age)
    // In this order, a starting process inherits only from its direct predecessor.
    for index in reports.indices.sorted(by: { ages[$0] > ages[$1] }) {
      let held = reports[index]
      let key = Key(identity: held.identity.key, name: held.report.name, destination: held.report.destination)
      if let place = places[key] {
        newest[place] =
          held.isNewer(than: newest[place]) ? held.succeeding(newest[place]) : newest[place].succeeding(held)
      } else {
        places[key] = newest.count
        newest.append(held)
      }
    }
    return newest
  }

  /// Leaves out what a machine has reported with a token that it has since replaced. Each token is an identity of its own, so
  /// the machine would otherwise be listed twice. A report with an id gives way only to one with that id.
  /// - Parameter reports: the newest of each identity and machine.
  static func withoutReplacedTokens(_ reports: [HeldReport]) -> [HeldReport] {
    struct Key: Hashable {
      let label: String
      /// `nil` for any.
      let machineID: UInt64?
    }
    guard reports.contains(where: { $0.identity != reports[0].identity }) else { return reports }
    var latest: [Key: Int] = [:]
    for (index, held) in reports.enumerated() where held.report.isOfFollower && held.identity.key != nil {
      let label = held.report.label
      for key in [Key(label: label, machineID: nil), Key(label: label, machineID: held.report.machineID)] {
        if latest[key].map({ held.age < reports[$0].age }) ?? true { latest[key] = index }
      }
    }
    return reports.filter { held in
      guard let index = latest[Key(label: held.report.label, machineID: held.lastingID)] else { return true }
      return !reports[index].replacesToken(of: held)
    }
  }

  /// A pull that has ended before its first version may not have saved its id.
  private var lastingID: UInt64? { report.hasEnded && report.running == nil ? nil : report.machineID }

  private func replacesToken(of earlier: HeldReport) -> Bool {
    guard identity != earlier.identity, TokenName(identity.name) != nil,
      TokenName(earlier.identity.name) != nil
    else {
      return false
    }
    let continuesProcess =
      report.process == earlier.report.process && age + span <= earlier.age + Self.surveySkew
    return continuesProcess || earlier.isOverdue || earlier.report.hasEnded || earlier.report.hasStopped
  }

  /// Orders two reports of one machine without its clock. Ages alone would misjudge a report that was delayed on its way.
  func isNewer(than other: HeldReport) -> Bool {
    if report.process == other.report.process, report.sequence != other.report.sequence {
      return report.sequence > other.report.sequence
    }
    // A replacement may start before its predecessor ends.
    if report.hasEnded, other.isLiveFollower, other.age + other.span < age + span { return false }
    return age < other.age
  }

  private func succeeding(_ earlier: HeldReport) -> HeldReport {
    var held = self
    held.report.inheritFailure(of: earlier.report)
    held.failedCommand = failedCommand ?? earlier.failedCommand
    if !report.isOfFollower, earlier.hidesFollower || earlier.report.shouldFollow {
      held.hidesFollower = true
    }
    guard isLiveFollower, earlier.isLiveFollower else { return held }
    let overlaps = report.process != earlier.report.process && age + span > earlier.age + Self.surveySkew
    held.isNameShared = isNameShared || earlier.isNameShared || overlaps
    return held
  }
}

/// The machines that `rollout forget` removes.
package struct ReportSelection: Hashable, Sendable {
  package struct Outcome: Hashable, Sendable {
    package var machines: Int = 0
    /// Those that were still reporting.
    package var live: Int = 0
    package var unknownNames: [String] = []

    package init() {}
  }

  /// Names or labels; empty for all.
  package var names: Set<String>
  /// Whether to select only followers that no longer report.
  package var isSilent: Bool

  package init(names: Set<String>, isSilent: Bool) { (self.names, self.isSilent) = (names, isSilent) }

  package func contains(_ held: HeldReport) -> Bool {
    held.report.isNamed(by: names)
      && (!isSilent || held.isSilent || held.report.hasStopped || held.hidesFollower)
  }

  /// - Parameter reports: those of all members.
  package func outcome(among reports: [HeldReport]) -> Outcome {
    let selected = HeldReport.newest(of: reports).filter(contains)
    var outcome = Outcome()
    (outcome.machines, outcome.live) = (selected.count, selected.count(where: \.isLiveFollower))
    outcome.unknownNames = names.unknown(among: selected)
    return outcome
  }
}

extension MachineReport {
  /// - Parameter names: names or labels; empty for all machines.
  func isNamed(by names: Set<String>) -> Bool {
    names.isEmpty || names.contains(name) || names.contains(label)
  }
}

extension Set<String> {
  /// The names and labels that none of `machines` has.
  func unknown(among machines: [HeldReport]) -> [String] {
    subtracting(machines.flatMap { [$0.report.name, $0.report.label] }).sorted()
  }
}
