import StreamDiffCore

/// What the service of one version does.
enum ServiceBehavior: Equatable {
  case works, failsCheck, doesNotStart
  case crashes(after: Duration)
}

/// A machine that runs `deploy --check --exec --health`. It plays the driver of a real `DeploymentMachine`.
struct BatchHost {
  let name: String
  /// An outside cause, such as a lost database, that makes the checks of a started service fail.
  var isCutOff = false
  var isDead = false
  var hasEnded = false
  private(set) var machine: DeploymentMachine
  private(set) var site = DeploymentMachine.Site()
  /// `nil` from a switch until its command has succeeded.
  private(set) var serviceStart: Duration?
  private(set) var starts = 0
  private(set) var view: ChannelView?
  private var process: UInt64
  private var sequence: UInt64 = 0
  private var needsRound = true
  private var roundEnd = Duration.zero
  private var trees = 0

  init(_ name: String, process: UInt64) {
    var settings = DeploymentMachine.Settings()
    settings.follows = true
    settings.hasTag = true
    settings.hasCheck = true
    settings.hasExec = true
    settings.hasHealth = true
    settings.rollsBack = true
    settings.turnName = name
    machine = DeploymentMachine(settings)
    self.name = name
    self.process = process << 32
  }

  var isUp: Bool { !isDead && !hasEnded }
  var running: UInt64? { site.current?.offer.content.version }

  mutating func report() -> MachineReport {
    sequence += 1
    var report = MachineReport(name: name)
    report.channel = "stable"
    report.follows = true
    report.hasEnded = hasEnded
    report.process = process
    report.sequence = sequence
    machine.describe(in: &report)
    return report
  }

  mutating func restart(now: Duration) {
    site.record.trial = site.record.trial.flatMap { TrialRecord(decoding: $0.encode()) }
    machine = DeploymentMachine(machine.settings)
    machine.begin(at: site, now: now)
    process += 1
    view = nil
    isDead = false
    hasEnded = false
  }

  mutating func retry() {
    machine.retry()
    needsRound = true
  }

  mutating func observe(_ latest: ChannelView) {
    if latest.named != view?.named || latest.rollout?.phaseStart != view?.rollout?.phaseStart {
      needsRound = true
    }
    view = latest
    machine.observed(channel: latest)
  }

  mutating func checkHealth(_ behaviors: [UInt64: ServiceBehavior], now: Duration) {
    guard let probe = machine.nextProbe, probe.time <= now, let serviceStart else { return }
    var fails = isCutOff
    if case .crashes(let time) = behaviors[running!], now >= serviceStart + time { fails = true }
    machine.probed(probe, failure: fails ? "exit code 7" : nil, now: now)
    if machine.trialFailure != nil { needsRound = true }
  }

  /// Performs one action.
  /// - Parameter channel: `nil` without a quorum.
  /// - Returns: `false` if the machine waits.
  @discardableResult
  mutating func step(_ channel: ChannelView?, _ behaviors: [UInt64: ServiceBehavior], now: Duration) -> Bool {
    defer { site.record = machine.site.record }
    if case .finish(let outcome) = machine.action {
      let retries =
        ![.pulled, .noTarget(isComplete: true)].contains(outcome) && now >= roundEnd + .seconds(5)
      guard needsRound || outcome == .withdrawn || machine.needsAnotherRound || retries else {
        return false
      }
      needsRound = false
      machine.begin(at: site, now: now)
      return true
    }
    guard let event = perform(channel, behaviors, now: now) else { return false }
    machine.step(event, now: now)
    roundEnd = now
    return true
  }

  private mutating func perform(
    _ channel: ChannelView?, _ behaviors: [UInt64: ServiceBehavior], now: Duration
  )
    -> DeploymentMachine.Event?
  {
    switch machine.action {
    case .resolve: return channel.map { resolve($0) } ?? .failed(.outage, "no quorum", freeBytes: 0)
    case .build: return .built(isNew: machine.target?.content.version != running)
    case .check:
      if behaviors[machine.target!.content.version] == .failsCheck { return .commandFailed("exit code 1") }
    case .awaitTurn: if machine.awaitsTurn, !machine.isObsolete { return nil }
    case .confirm, .confirmAgain:
      guard let channel else { return .unanswered }
      observe(channel)
      machine.observed(TagState(naming: channel.named))
    case .switchTree: return switchTo(machine.target!)
    case .goBack: return switchTo(site.activated!.offer)
    case .exec:
      starts += 1
      if behaviors[running!] == .doesNotStart { return .commandFailed("it did not become healthy") }
      serviceStart = now
      if !machine.isOnTrial { site.activated = site.current }
    case .approve: site.activated = site.current
    default: break
    }
    return .done
  }

  private mutating func resolve(_ channel: ChannelView) -> DeploymentMachine.Event {
    let candidate = machine.candidate(in: channel).map(MachineReport.Content.init)
    machine.offered(.init(candidate ?? channel.named!))
    observe(channel)
    needsRound = false
    if candidate != nil { machine.offeredCandidate() }
    return .resolved(hasTarget: true, nil, freeBytes: 0)
  }

  private mutating func switchTo(_ offer: DeploymentMachine.Offer) -> DeploymentMachine.Event {
    trees += 1
    site.current = .init("\(trees)", offer)
    serviceStart = nil
    return .switched(to: "\(trees)")
  }
}
