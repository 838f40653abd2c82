/// Which machines a status counts and lists. rollout.proto describes the fields.
package struct RolloutQuery: Hashable, Sendable {
  /// `nil` for all channels; empty for the machines that pull the newest version.
  package var channel: String?
  package var limit: Int = .max
  package var listsAll: Bool = false
  package var awaited: MachineReport.Content?
  package var afterRevision: UInt64?
  package var holdTime: Duration = .zero
  /// Whether the answer has the output of commands. The server sets it, for a caller who may publish.
  package var showsOutput: Bool = false

  package init() {}
}

/// The newest report of each machine in a keyspace, compared with the versions that their channels name.
package struct RolloutStatus: Hashable, Sendable {
  /// In the order in which a status lists machines.
  package enum State: String, CaseIterable, Sendable { case failed, behind, silent, unversioned, current }

  package struct Counts: Hashable, Sendable {
    private var counts: [State: Int] = [:]
    /// Those of the failed machines that a safeguard holds.
    package var held: Int = 0

    package init() {}

    package subscript(state: State) -> Int {
      get { counts[state] ?? 0 }
      set { counts[state] = newValue == 0 ? nil : newValue }
    }

    package var total: Int { counts.values.reduce(0, +) }

    fileprivate mutating func add(_ machine: Machine) {
      self[machine.state] += 1
      if machine.isHeld { held += 1 }
    }
  }

  /// What a machine runs, and what it should run.
  package struct Position: Hashable, Sendable {
    package let channel: String
    /// The version that the channel names; 0 if it names none.
    package let target: UInt64
    /// 0 for nothing, and for content without a version.
    package let version: UInt64
    /// Whether `version` comes from before the keyspace was dropped or restored.
    package let isOtherContent: Bool

    package init(channel: String, target: UInt64, version: UInt64, isOtherContent: Bool) {
      self.channel = channel
      self.target = target
      self.version = version
      self.isOtherContent = isOtherContent
    }
  }

  package struct Group: Hashable, Sendable {
    package let position: Position
    package let counts: Counts
    /// Those of the silent machines that have ended at a signal.
    package let ended: Int

    package init(_ position: Position, _ counts: Counts, ended: Int = 0) {
      self.position = position
      self.counts = counts
      self.ended = ended
    }
  }

  package struct Machine: Hashable, Sendable {
    package let held: HeldReport
    package let state: State
    package let position: Position
    /// For how long the machine has been behind without progress. It is zero while a batch or `--spread` makes it wait.
    package var standstill: Duration = .zero

    package init(_ held: HeldReport, _ state: State, _ position: Position) {
      self.held = held
      self.state = state
      self.position = position
    }

    /// A held machine has the state `failed`, on which scripts and earlier releases rely.
    package var isHeld: Bool { state == .failed && held.report.failure?.stage == .held }

    /// Whether the live tree has the channel's version, however its service fares.
    package var runsChannel: Bool {
      state == .current
        || position.target > 0 && position.version == position.target && !position.isOtherContent
    }
  }

  package struct Member: Hashable, Sendable {
    /// 0 for a single server.
    package let node: UInt64
    package let address: String
    /// Why its reports are missing.
    package var error: String?
    package var isStarting: Bool = false
    package var isRefusing: Bool = false
    package var reports: Int = 0
    /// Whether a majority has its reports, so that the list is complete although it has not answered or has just started.
    package var isCovered: Bool = false

    package init(node: UInt64, address: String) {
      self.node = node
      self.address = address
    }

    private var name: String { node == 0 ? "the server" : "member \(node) (\(address))" }

    fileprivate var warning: String? {
      if let gap { return "the list may be incomplete: \(gap)" }
      return error.map { "\(name) did not answer: \($0); the other members have its reports" }
    }

    /// Why machines that are connected to this member may be missing.
    fileprivate var gap: String? {
      if let error { return isCovered ? nil : "\(name) did not answer: \(error)" }
      if isRefusing { return "\(name) holds too many reports, and refuses those of new machines" }
      return isStarting && !isCovered
        ? "\(name) started less than \(TimeSpan(RolloutLimits.silence)) ago" : nil
    }
  }

  package var groups: [Group] = []
  package var members: [Member] = []
  package var counts: Counts = Counts()
  package var machines: [Machine] = []
  package var awaitedRunning: Int = 0
  package var awaitedFailed: Int = 0
  /// Whether the member could not confirm that it knows the latest versions and tags.
  package var hasStaleVersions: Bool = false
  /// Those of the silent machines that have ended at a signal.
  package var ended: Int = 0
  package var sharedNames: Int = 0
  package var expiringCertificates: Int = 0
  package var fleetWarnings: [FleetWarning] = []
  /// The newest version, if `ChannelHints.lacksChannel` holds for it.
  package var versionWithoutChannel: UInt64?
  /// Lets the next query wait for a change; `nil` if the member cannot hold a query.
  package var revision: UInt64?
  /// How long the member has held this query.
  package var heldTime: Duration = .zero
  /// The rollouts in batches, by channel.
  package var batches: [BatchProgress] = []
  /// The connected machines whose health check fails.
  package var unhealthy: Int = 0
  /// The channels on which several connected machines take turns, and may run a service.
  package var pacedChannels: [String] = []
  /// The standstill from which a machine is stalled. Whoever judges the status chooses it.
  package var stallLimit: Duration = Standstill.defaultLimit

  package init() {}

  /// - Parameters:
  ///   - reports: those of all members. A machine that has changed members has several.
  ///   - versions: the retained ones, the newest first; none for a keyspace without versions.
  ///   - awaitsRetry: whether a machine's newest report is from before a retry that an operator has asked for.
  package init(
    _ reports: [HeldReport], versions: [VersionLog.Version], _ query: RolloutQuery,
    rollouts: [BatchRollout] = [],
    awaitsRetry: (HeldReport) -> Bool = { _ in false }
  ) {
    let history: History = History(versions)
    batches = rollouts.filter { query.channel == nil || query.channel == $0.channel.description }
      .map(BatchProgress.init)
    var counted: [Position: Counts] = [:]
    var stopped: [Position: Int] = [:]
    var listed: [State: [Machine]] = [:]
    var warned: [MachineReport] = []
    var takingTurns: [String: Int] = [:]
    for var held in HeldReport.withoutReplacedTokens(HeldReport.newest(of: reports))
    where query.channel == nil || query.channel == held.report.channel {
      if awaitsRetry(held) { held.report.isRetrying = true }
      // A machine does not hurry to report the end of a rollout.
      if let turn = held.report.turn, !rollouts.contains(where: { $0.phaseStart == turn.phaseStart }) {
        held.report.turn = TurnReport(place: turn.place)
      }
      let machine: Machine = history.judge(held)
      counts.add(machine)
      counted[machine.position, default: Counts()].add(machine)
      let isExpiring = held.isLiveFollower && held.report.certificate?.isNear == true
      if held.report.hasEnded, held.isSilent { stopped[machine.position, default: 0] += 1 }
      if held.isNameShared { sharedNames += 1 }
      if held.isLiveFollower, held.report.isHealthy == false { unhealthy += 1 }
      if held.isLiveFollower, held.report.turn != nil, held.report.mayHaveService {
        takingTurns[held.report.channel, default: 0] += 1
      }
      for index in batches.indices { batches[index].count(held) }
      if isExpiring { expiringCertificates += 1 }
      if !held.report.warnings.isEmpty {
        warned.append(held.report)
        // Those were files of a version that the channel has left.
        if !machine.runsChannel { warned[warned.count - 1].warnings.removeAll { $0.kind == .hiddenFiles } }
      }
      var isListed: Bool =
        query.listsAll || ![.current, .unversioned].contains(machine.state) || held.isNameShared || isExpiring
      if held.failingCheck != nil { isListed = true }
      if let awaited = query.awaited { isListed = count(held, awaiting: awaited) }
      if isListed, query.limit > 0 { listed[machine.state, default: []].append(machine) }
    }
    fleetWarnings = MachineWarning.Kind.allCases.compactMap { FleetWarning($0, in: warned) }
    pacedChannels = Array(takingTurns.filter { $0.value > 1 }.keys.sorted().prefix(RolloutLimits.groups))
    ended = stopped.values.reduce(0, +)
    groups = counted.map { Group($0.key, $0.value, ended: stopped[$0.key] ?? 0) }
      .sorted { $0.counts.total > $1.counts.total }
      .prefix(RolloutLimits.groups).sorted { $0.order < $1.order }
    for state in State.allCases where machines.count < query.limit {
      // A machine is large, so the sort moves only its index.
      let list = listed[state] ?? []
      let orders = list.map(\.order)
      let indices = list.indices.sorted { orders[$0] < orders[$1] }
      machines += indices.prefix(query.limit - machines.count).map { list[$0] }
    }
  }

  /// Whether the reports of every member are here, and it has had the time and the space for those of its clients.
  package var isComplete: Bool { members.allSatisfy { $0.gap == nil } }

  /// As `isComplete`, but a member that has just started counts with the reports that it has saved.
  package var hasAllSavedReports: Bool {
    members.allSatisfy { $0.error == nil ? !$0.isRefusing : $0.isCovered }
  }

  /// Why the list is incomplete or out of date, unless a member has only just started.
  var lastingGap: String? {
    let member = members.first { $0.error == nil ? $0.isRefusing : !$0.isCovered }
    return member?.gap ?? (hasStaleVersions ? Self.staleVersions : nil)
  }

  private static let staleVersions: String =
    "the member cannot reach a leader, so its versions and tags may be out of date"

  package var warnings: [String] {
    members.compactMap(\.warning) + (hasStaleVersions ? [Self.staleVersions] : []) + machineWarnings
  }

  /// The warnings that do not concern the members.
  package var machineWarnings: [String] {
    let (names, certificates) = (sharedNames, expiringCertificates)
    let shared =
      "several processes share \(names == 1 ? "a name" : "each of \(names) names"), and count as one machine"
    let expiring =
      certificates == 1
      ? "the certificate of 1 machine expires" : "the certificates of \(certificates) machines expire"
    return (names > 0 ? ["\(shared): give each its own --name"] : [])
      + (certificates > 0 ? ["\(expiring) soon"] : [])
      + fleetWarnings.filter { $0.warning.kind != .applicationFiles }.map(\.text)
  }

  /// Names the paths that the application has added to its trees.
  package var applicationFiles: String? { fleetWarnings.first { $0.warning.kind == .applicationFiles }?.text }

  /// - Returns: whether the machine has failed at `awaited`.
  private mutating func count(_ held: HeldReport, awaiting awaited: MachineReport.Content) -> Bool {
    let hasFailed = held.hasFailed(at: awaited)
    if hasFailed { awaitedFailed += 1 }
    if !held.isSilent, held.report.runs(awaited) { awaitedRunning += 1 }
    return hasFailed
  }
}

extension RolloutStatus.Group {
  fileprivate var order: (String, UInt64, Int) {
    (position.channel, ~position.version, position.isOtherContent ? 1 : 0)
  }
}

extension RolloutStatus.Machine {
  /// A failing check goes first, so that a short list of a large fleet shows the machine that holds up its rollout.
  /// Then come the machines that have the output of a failure.
  fileprivate var order: (Int, String, String, String) {
    let rank = if held.failingCheck != nil { 0 } else if held.failedCommand != nil { 1 } else { 2 }
    return (rank, held.report.name, held.report.destination, held.identity.name)
  }
}

/// The versions of a keyspace, by channel and by number.
private struct History {
  private var targets: [String: MachineReport.Content] = [:]
  private var roots: [UInt64: Digest] = [:]
  private let head: UInt64

  init(_ versions: [VersionLog.Version]) {
    head = versions.first?.number ?? 0
    targets[""] = versions.first.map(MachineReport.Content.init)
    for version in versions {
      roots[version.number] = version.root
      for tag in version.tags { targets[tag] = MachineReport.Content(version) }
    }
  }

  func judge(_ held: HeldReport) -> RolloutStatus.Machine {
    let report: MachineReport = held.report
    let target: MachineReport.Content? = targets[report.channel]
    let isAtTarget: Bool = !report.isChanging && target?.hasSameRoot(as: report.running) ?? false
    // A failure at other content is history once the machine runs what its channel names.
    let hasFailed: Bool =
      report.failure.map { !isAtTarget || $0.content?.hasSameRoot(as: target) ?? true } ?? false
    let state: RolloutStatus.State =
      if held.isSilent {
        .silent
      } else if report.isRetrying {
        .behind
      } else if hasFailed || report.hasStopped {
        .failed
      } else if report.isHealthy == false || report.turn?.standing == .failed {
        .failed
      } else if isAtTarget {
        .current
      } else if head == 0, report.channel.isEmpty, report.running?.version == 0 {
        .unversioned
      } else {
        .behind
      }
    let position: RolloutStatus.Position = .init(
      channel: report.channel, target: target?.version ?? 0, version: report.running?.version ?? 0,
      isOtherContent: report.running.map(isOtherContent) ?? false)
    return RolloutStatus.Machine(held, state, position)
  }

  private func isOtherContent(_ content: MachineReport.Content) -> Bool {
    guard let root = content.root, let own = roots[content.version] else { return content.version > head }
    return root != own
  }
}
