/// What needs a person in a keyspace, or in one of its channels.
///
/// This is the only place that decides it: `health`, `status`, the page, the log, the event hook and the metrics show the result.
/// A machine that downloads, bakes, waits for its turn or has stopped cleanly needs no attention.
///
/// Just after a member's start, its machines count by their last reports, and not as silent. `health NAME` does not
/// call a keyspace healthy on such evidence, but waits until they have reported again or their time has passed.
package struct FleetVerdict: Hashable, Sendable {
  package static let defaultLagLimit: Duration = .seconds(300)
  /// The most problems that an output lists. Machines choose their channels, so there may be thousands.
  package static let listedProblems: Int = 20

  /// The most urgent first.
  package private(set) var problems: [FleetProblem] = []
  /// The number of machines with a problem. One that has failed on a dropped version counts once.
  package private(set) var machines: Int = 0
  /// `nil` unless the keyspace is a mirror's target.
  package let mirrorLag: Duration?
  /// Whether a machine counts by an old report, because its server has only just started. It may yet turn out to be silent.
  package let isProvisional: Bool

  /// - Parameters:
  ///   - status: of one channel, or of all. `listsAllButCurrent` must hold for it.
  ///   - lacksStable: whether `stable` was removed, and has not been created again.
  package init(
    _ status: RolloutStatus, lacksStable: Bool = false, mirrorLag: Duration? = nil,
    lagLimit: Duration = defaultLagLimit
  ) {
    self.mirrorLag = mirrorLag
    isProvisional = status.machines.contains { status.presence(of: $0.held) == .reconnecting }
    addMachines(of: status)
    for rollout in status.batches.map(\.rollout) where rollout.needsPerson {
      // A failed release is history once all machines are well on the channel's version.
      guard rollout.holdsMachines || problems.contains(where: { $0.channel == rollout.channel.description })
      else { continue }
      problems.append(
        FleetProblem(
          kind: .halted, channel: rollout.channel.description,
          summary: "\(rollout.subject) has \(rollout.isHalted ? "halted" : "failed")",
          detail: rollout.haltCause))
    }
    if lacksStable {
      problems.append(
        FleetProblem(
          kind: .removed, channel: VersionTag.stable.description, summary: "the channel was removed",
          detail: "its machines get no releases, and a reader must name a version"))
    }
    if let mirrorLag, mirrorLag > lagLimit {
      problems.append(
        FleetProblem(
          kind: .mirrorLag, channel: nil,
          summary: "the mirror is \(readable(seconds: mirrorLag.seconds)) behind its source", detail: ""))
    }
    if let gap = status.lastingGap {
      problems.append(
        FleetProblem(
          kind: .incompleteList, channel: nil, summary: "the list of machines is incomplete", detail: gap))
    }
    problems.sort(by: FleetProblem.precedes)
  }

  package var isHealthy: Bool { problems.isEmpty }

  /// For the problems of the whole keyspace. `ChannelPosition.waysOut` has those of a channel.
  package var waysOut: [WayOut] {
    problems.compactMap { problem in
      switch problem.kind {
      case .removed: WayOut("To create the channel", .publish(.stable, batch: nil, bake: .zero))
      case .mirrorLag: WayOut("To catch up", .restartMirror)
      case .incompleteList: WayOut("To check the servers", .checkGroup)
      default: nil
      }
    }
  }

  private mutating func addMachines(of status: RolloutStatus) {
    var found: [FleetProblem.Key: FleetProblem] = [:]
    func add(_ machine: RolloutStatus.Machine, to kind: FleetProblem.Kind) {
      let key = FleetProblem.Key(kind: kind, channel: machine.position.channel)
      let count = (found[key]?.machines ?? 0) + 1
      var names = found[key]?.names ?? []
      if names.count < FleetProblem.listedNames { names.append(machine.held.report.label) }
      found[key] = FleetProblem(
        kind: kind, channel: key.channel, summary: kind.summary(of: count, running: machine.position.version),
        detail: found[key]?.detail ?? machine.cause(of: kind), machines: count, names: names)
    }
    for machine in status.machines {
      guard let kind = status.problem(of: machine) else { continue }
      machines += 1
      add(machine, to: kind)
      if kind != .droppedVersion, status.isLeftOnDroppedVersion(machine) { add(machine, to: .droppedVersion) }
    }
    problems += found.values
  }
}

extension RolloutStatus {
  /// Whether `machines` has all that are failed, behind or silent, although the query had a limit.
  package var listsAllButCurrent: Bool {
    machines.count >= counts[.failed] + counts[.behind] + counts[.silent]
  }

  /// The most urgent problem of one of this status's machines; `nil` if it needs no attention.
  package func problem(of machine: Machine) -> FleetProblem.Kind? {
    let report = machine.held.report
    switch presence(of: machine.held) {
    case .ended, .restarting: return nil
    case .silent: return .silent
    case .connected, .reconnecting, .stopped, .singlePull: break
    }
    guard machine.hasFailed else {
      if isLeftOnDroppedVersion(machine) { return .droppedVersion }
      return machine.standstill >= stallLimit ? .stalled : nil
    }
    if report.failure?.stage == .held { return .held }
    let isUnhealthy = report.isHealthy == false || report.failure?.stage == .health
    return isUnhealthy && !report.hasStopped ? .unhealthy : .failed
  }

  /// A return that is in progress will still take the machine back.
  fileprivate func isLeftOnDroppedVersion(_ machine: Machine) -> Bool {
    let position = machine.position
    guard !position.isOtherContent, !machine.held.report.isChanging else { return false }
    return batches.lazy.map(\.rollout).contains { rollout in
      rollout.isDropped && !rollout.isInProgress && rollout.content.version == position.version
        && position.version != position.target && rollout.channel.description == position.channel
    }
  }
}

extension RolloutStatus.Machine {
  /// After a member's restart, its machines count as silent until they report again. Their last report still holds.
  fileprivate var hasFailed: Bool {
    guard state == .silent else { return state == .failed }
    let report = held.report
    let failsNow = report.failure.map {
      !runsChannel || $0.content?.version ?? position.target == position.target
    }
    return !report.isRetrying && (failsNow == true || report.isHealthy == false)
  }

  fileprivate func cause(of kind: FleetProblem.Kind) -> String {
    let report = held.report
    switch kind {
    case .silent: return "no report for \(readable(seconds: held.age.seconds.rounded()))"
    case .droppedVersion: return ""
    case .stalled:
      let restarts = held.standstill.restarts
      let deaths = restarts > 1 ? ", and its process has died \(restarts) times" : ""
      return
        "no progress towards v\(position.target) for \(readable(seconds: standstill.seconds.rounded()))\(deaths)"
    case .unhealthy: return held.failingCheck?.text ?? report.failure?.message ?? ""
    default: return report.failure?.message ?? report.turn?.reason ?? ""
    }
  }
}

extension FleetProblem {
  /// Stays the same while the machines and the causes change.
  struct Key: Hashable {
    let kind: Kind
    let channel: String?
  }

  var key: Key { Key(kind: kind, channel: channel) }

  static func precedes(_ first: FleetProblem, _ second: FleetProblem) -> Bool {
    func order(_ problem: FleetProblem) -> (Int, Int, String) {
      (Kind.allCases.firstIndex(of: problem.kind) ?? 0, -problem.machines, problem.channel ?? "")
    }
    return order(first) < order(second)
  }
}

extension FleetProblem.Kind {
  fileprivate func summary(of count: Int, running version: UInt64) -> String {
    func machines(_ one: String, _ several: String) -> String {
      count == 1 ? "1 machine \(one)" : "\(count) machines \(several)"
    }
    switch self {
    case .failed: return machines("has failed", "have failed")
    case .held: return machines("is held back", "are held back")
    case .droppedVersion: return "\(machines("still runs", "still run")) the dropped v\(version)"
    default: return "\(machines("is", "are")) \(rawValue)"
    }
  }
}
