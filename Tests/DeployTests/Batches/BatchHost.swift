import StreamDiffCore
import StreamDiffDeploy

/// A machine that runs `deploy --check --exec --health`. It plays the driver of a real `DeploymentMachine`.
struct BatchHost {
  /// The server as one host finds it.
  struct Server {
    let view: ChannelView
    let retained: [UInt64]
    /// The channel's moves, the newest first.
    let moves: [VersionLog.Move]
    /// The answer to `fallBack`, and the substitute for the channel's version.
    var fallback: MachineReport.Content?
    /// A server continues only the history of its own group.
    var position: HistoryTrail.Position?
  }

  static let startTimeout = Duration.seconds(60)
  private static let grace = Duration.seconds(20)

  let name: String
  var service = SimulatedService()
  var trees = SimulatedTrees()
  /// Whether the host reaches no server. Its service runs on.
  var isLinkCut = false
  /// Whether a safeguard refuses each new version.
  var refusesVersions = false
  var isDead = false
  var hasEnded = false
  private(set) var machine: DeploymentMachine
  private(set) var site = SiteState()
  private(set) var view: ChannelView?
  private var process: UInt64
  private var sequence: UInt64 = 0
  private var needsRound = true
  private var roundEnd = Duration.zero
  private var treeCount = 0
  private var migrationStart: Duration?
  /// When the running `exec` began, and since when a newer version has waited for it.
  private var exec: (start: Duration, waitingSince: Duration?)?

  init(_ name: String, process: UInt64) {
    var settings = DeploymentSettings()
    settings.mode = .following
    settings.safeguard = .hold
    settings.source = .channel(machine: name)
    settings.commands = [.check, .exec, .health]
    settings.startTimeout = Self.startTimeout
    settings.recovery = .goodTreeOrVersion
    machine = DeploymentMachine(settings)
    self.name = name
    self.process = process << 32
  }

  var isUp: Bool { !isDead && !hasEnded }
  /// The optimizer of Swift 6.3.1 crashes if it inlines this into a loop over hosts.
  @inline(never) var running: UInt64? { site.current?.offer.content.version }
  /// `nil` from a switch until its command and its first check have succeeded.
  var serviceStart: Duration? { service.start }
  var starts: Int { service.launches }
  var isAboutToLaunch: Bool { machine.action == .exec && exec == nil }

  mutating func report() -> MachineReport {
    sequence += 1
    var report = MachineReport(name: name)
    report.channel = "stable"
    report.follows = true
    report.takesRetries = true
    report.hasEnded = hasEnded
    report.process = process
    report.sequence = sequence
    machine.describe(in: &report)
    return report
  }

  /// Starts a new process, which knows only what DEST holds.
  mutating func restart(now: Duration) {
    site.record = site.record.saved
    machine = DeploymentMachine(machine.settings)
    machine.begin(at: site, now: now)
    process += 1
    service.failedChecks = 0
    view = nil
    exec = nil
    needsRound = true
    isDead = false
    hasEnded = false
  }

  /// Ends all faults of the host, as an operator would.
  mutating func repair(now: Duration) {
    service.isSick = false
    isLinkCut = false
    trees.isFull = false
    refusesVersions = false
    guard isUp, site.record.hold != nil else { return }
    site.record.hold = nil
    restart(now: now)
  }

  mutating func addMigration() {
    var settings = machine.settings
    settings.commands.insert(.migrate)
    machine.adopt(settings)
  }

  mutating func retry() {
    machine.retry()
    needsRound = true
  }

  mutating func observe(_ latest: ChannelView) {
    let isNewPhase = latest.rollout?.phaseStart != view?.rollout?.phaseStart
    if latest.named != view?.named || isNewPhase || latest.rollout?.isHalted != view?.rollout?.isHalted {
      needsRound = true
    }
    view = latest
    machine.observed(channel: latest)
  }

  mutating func checkHealth(in environment: ServiceEnvironment, hasServer: Bool, now: Duration) {
    guard let probe = machine.rules.nextProbe, probe.time <= now else { return }
    let failure = service.check(running!, in: environment, now: now)
    machine.probed(probe, failure: failure, hasServer: hasServer, now: now)
    if machine.rules.trialFailure != nil { needsRound = true }
  }

  /// Performs one action.
  /// - Parameter server: `nil` without a quorum or a link.
  /// - Returns: `false` if the machine waits.
  mutating func step(_ server: Server?, _ environment: inout ServiceEnvironment, now: Duration) -> Bool {
    defer { site.record = machine.site.record }
    if case .finish(let outcome) = machine.action {
      let isIncomplete =
        ![.pulled, .noTarget(isComplete: true)].contains(outcome) || machine.activation.execFailure != nil
      let isDue = needsRound || outcome == .withdrawn || machine.rules.needsAnotherRound
      guard isDue || isIncomplete && now >= roundEnd + .seconds(5) else { return false }
      needsRound = false
      machine.begin(at: site, now: now)
      return true
    }
    guard let event = perform(server, &environment, now: now) else { return false }
    switch event {
    case .switched, .fellBack: service.stop()
    default: break
    }
    machine.step(event, now: now)
    roundEnd = now
    return true
  }

  private mutating func perform(_ server: Server?, _ environment: inout ServiceEnvironment, now: Duration)
    -> DeploymentMachine.Event?
  {
    let outage = DeploymentMachine.Event.failed(.outage, "no server", freeBytes: 0)
    let target = machine.target.content
    switch machine.action {
    case .resolve: return server.map { resolve($0) } ?? outage
    case .build: return server == nil ? outage : build(target!)
    case .reuseKeptTree: return trees.reuse(target, allowsEdits: false, in: site)
    case .reuseEditedTree: return trees.reuse(target, allowsEdits: true, in: site)
    case .freeSpace: return .nothingFreed
    case .check:
      if environment.behaviors[target!.version] == .failsCheck { return .commandFailed("exit code 1") }
    case .awaitTurn: if machine.rules.awaitsTurn, !machine.isObsolete { return nil }
    case .confirm, .confirmAgain:
      guard let server else { return .unanswered }
      observe(server.view)
      machine.observed(TagState(naming: server.view.named))
    case .switchTree: return trees.switchToNext(named: newTreeName(), in: &site)
    case .goBack(let way):
      let isAtSource = server?.retained.contains(site.activated?.offer.content.version ?? 0) == true
      return trees.goBack(way, named: newTreeName(), isAtSource: isAtSource, in: &site)
    case .fallBack: return fallBack(to: server?.fallback)
    case .exec:
      guard let end = startService(in: &environment, now: now) else { return nil }
      exec = nil
      return end
    case .approve: site.activated = site.current
    case .prune(let previous): trees.prune(keeping: [site.current?.name, site.activated?.name, previous])
    case .discard: trees.next = nil
    case .migrate:
      migrationStart = migrationStart ?? now
      guard let start = migrationStart, now >= start + .seconds(5) else { return nil }
      migrationStart = nil
    case .delay, .giveWay, .prepare, .finish: break
    }
    return .done
  }

  private mutating func resolve(_ server: Server) -> DeploymentMachine.Event {
    let channel = server.view
    let candidate = machine.candidate(in: channel).map(MachineReport.Content.init)
    machine.offered(.init(candidate ?? channel.named!))
    observe(channel)
    needsRound = false
    machine.offeredTarget(
      tagState: TagState(naming: channel.named, moves: server.moves), isRenumbered: false,
      isCandidate: candidate != nil)
    if machine.rules.wantsSubstitute { machine.offeredSubstitute(server.fallback) }
    let followed = machine.query.followed.trail?.history.group
    let position = server.position.map {
      SourcePosition.server($0, continues: followed == nil || followed == $0.history.group)
    }
    return .resolved(hasTarget: true, position, freeBytes: trees.isFull ? 0 : 1 << 30)
  }

  private mutating func build(_ target: MachineReport.Content) -> DeploymentMachine.Event {
    if refusesVersions, let running, running != target.version {
      return .failed(.massDeletion, "too many deletions", freeBytes: 0)
    }
    trees.allowsEdits = false
    if !trees.keptTrees(of: target, in: site).isEmpty { machine.note(.keptTree(target.version)) }
    return trees.build(target, in: &site)
  }

  private mutating func fallBack(to good: MachineReport.Content?) -> DeploymentMachine.Event {
    guard let good, case .built(isNew: true) = trees.build(good, in: &site),
      case .switched = trees.switchToNext(named: newTreeName(), in: &site)
    else { return .treeUnusable }
    return .fellBack(to: site.current!)
  }

  /// Runs `--exec`, and then one check for each call.
  private mutating func startService(in environment: inout ServiceEnvironment, now: Duration)
    -> DeploymentMachine.Event?
  {
    if exec == nil {
      guard service.launch(running!, in: &environment, now: now) else { return .commandFailed("exit code 1") }
      exec = (now, nil)
    }
    guard let failure = service.check(running!, in: environment, now: now) else {
      service.start = now
      if !machine.live.isOnTrial { site.activated = site.current }
      return .done
    }
    machine.startCheckFailed(failure, began: now, now: now)
    if machine.rules.runsDroppedCandidate { return .commandFailed("its rollout has ended") }
    if now >= exec!.start + Self.startTimeout { return .commandFailed("it did not become healthy") }
    let known = [
      machine.target.content, machine.target.substituted, site.record.rejection?.content,
      site.current?.offer.content,
    ]
    let hasMoved = view != nil && view?.rollout?.candidate == nil && !known.contains(view?.named)
    guard hasMoved || machine.rules.isMissingTurn else { return nil }
    let since = exec?.waitingSince ?? now
    exec?.waitingSince = since
    let ends = now >= since + Self.grace || machine.live.awaitsHealthInVain(whileChannelNames: view?.named)
    return ends ? .commandInterrupted("ended") : nil
  }

  private mutating func newTreeName() -> String {
    treeCount += 1
    return "\(treeCount)"
  }
}
