import StreamDiffCore
import Synchronization

/// Runs the rounds of a deployment. A `DeploymentMachine` decides each step, and a `PullRound` performs it.
///
/// Each round begins with what `DeploymentSite` finds on disk, so a kill and another pull are ordinary inputs. A round
/// may take its version from a watch that lags, because it confirms the channel before the switch.
final class DeploymentDriver: RoundDriver {
  /// How often a follower looks for the disk space that it lacks, and how soon after a failure for the work of another pull.
  private static let siteInterval: Duration = .seconds(1)

  let job: PullJob
  let deploying: DeploymentOptions
  let site: DeploymentSite
  private let channel: ChannelMemory?
  private let state: AsyncCondition<DeploymentMachine>
  private let audit: Mutex<DestinationAudit?> = Mutex(nil)
  let standingRefusal: Mutex<StandingRefusal?> = Mutex(nil)
  private let deaths: DeathCounter
  private let hasReadDeaths: Atomic<Bool> = Atomic(false)
  private let hasReportedDeaths: Atomic<Bool> = Atomic(false)

  /// `TreeSwitcher` refuses a destination that is no path, before anything touches the site.
  init(_ job: PullJob, _ deploying: DeploymentOptions, _ channel: ChannelMemory?) {
    self.job = job
    self.deploying = deploying
    self.channel = channel
    site = DeploymentSite(at: job.destination.name, under: job.claim)
    deaths = DeathCounter(ofDeploymentAt: job.destination.name)
    state = AsyncCondition(DeploymentMachine(Self.settings(of: job, deploying)))
  }

  private static func settings(of job: PullJob, _ deploying: DeploymentOptions) -> DeploymentSettings {
    let path = job.destination.name
    var settings = DeploymentSettings()
    settings.mode = job.mode
    settings.link = PathText.display(Deployment.currentPath(in: path))
    if job.options.acceptsLoss { settings.safeguard = .accept }
    if job.source.tag != nil { settings.source = .tag }
    // A dry run ends after `resolve`, and must not begin with a way back.
    guard !job.options.isDryRun else { return settings }
    if settings.follows ? deploying.isUnattended : deploying.keepsHolds { settings.safeguard = .hold }
    if job.source.tag != nil, job.source.following?.takesTurns == true, let name = job.reporter?.turnName {
      settings.source = .channel(machine: name)
    }
    let flags = deploying.flags
    settings.obeysDeployFile = deploying.obeysDeployFile
    if deploying.check != nil || flags.check != nil { settings.commands.insert(.check) }
    if flags.migrate != nil { settings.commands.insert(.migrate) }
    if deploying.activate != nil || flags.exec != nil || deploying.obeysDeployFile {
      settings.commands.insert(.exec)
    }
    if flags.health != nil { settings.commands.insert(.health) }
    if deploying.obeysDeployFile {
      settings.fileCommands = Set([.check, .health]).subtracting(settings.commands)
      if flags.exec == nil { settings.fileCommands.insert(.exec) }
    }
    if let timeout = flags.execTimeout { settings.startTimeout = timeout }
    if deploying.rollsBackOnFailure, settings.hasExec {
      settings.recovery = deploying.fallsBack && settings.follows ? .goodTreeOrVersion : .goodTree
    }
    settings.lossAdvice = job.observer.advice(.acceptLoss)
    settings.deletionAdvice = job.observer.advice(.acceptDeletions)
    settings.spread(over: deploying.spread, as: deploying.name ?? PullReporter.defaultName(for: path))
    return settings
  }

  var source: any VersionSource { job.source }
  var observer: any TransferObserver { job.observer }
  var reporter: PullReporter? { job.reporter }
  var machine: DeploymentMachine { state.withLock { $0 } }
  var now: Duration { job.start.duration(to: .now) }

  func update(_ change: (inout DeploymentMachine) -> Void) {
    state.update { machine in
      change(&machine)
      reporter?.note(machine, clockStart: job.start)
    }
  }

  func note(_ news: DeploymentNews) { update { $0.note(news) } }

  /// Waits until `result` has a value for the machine.
  func wait<Value: Sendable>(for result: @escaping @Sendable (DeploymentMachine) -> Value?) async throws
    -> Value
  {
    try await state.waitUnlessCancelled { result($0) }
  }

  // MARK: One round

  func runRound(_ run: PullRun) async throws -> RoundEnd {
    let round = try await runRound(run, isOffline: false)
    let isComplete: Bool =
      round.result.map { $0.deployed?.activationFailure == nil }
      ?? (machine.action == .finish(.noTarget(isComplete: true)))
    return RoundEnd(
      source: round.source, result: Result { try result(of: round) }, isComplete: isComplete,
      needsAnotherRound: machine.rules.needsAnotherRound)
  }

  /// Steps the machine until a round ends with anything but a withdrawal.
  /// - Parameter isOffline: stops before the first question to the source.
  private func runRound(_ run: PullRun, isOffline: Bool) async throws -> PullRound {
    let options: PullOptions = run.options
    while true {
      var round = try await PullRound(self, run)
      let found = await site.inspect()
      noteChannel()
      adoptCommands(at: found)
      let earlierDeaths = await readDeaths()
      update { machine in
        machine.begin(at: found, now: now)
        if let earlierDeaths, !machine.live.isRunning(earlierDeaths.content) {
          machine.note(.deaths(earlierDeaths))
        }
      }
      var interruption: (any Error)?
      await source.beginRound(in: PullSpace(of: job.destination, options))
      do {
        if options.isDryRun {
          try await preview(&round)
        } else {
          // The process may have to end before its step does, and that is no death.
          try await withTaskCancellationHandler {
            try await step(&round, isOffline: isOffline)
          } onCancel: {
            deaths.end()
          }
        }
      } catch {
        interruption = error
      }
      if deaths.isRunning { await FileThreads.run { self.deaths.end() } }
      await site.saveCache()
      await round.source.close(after: interruption ?? round.error, isDone: round.pulled != nil)
      round.endTransfer()
      if interruption == nil, !options.isDryRun, (try? result(of: round)) != nil { await channel?.save() }
      if let id = reporter?.machineID { await site.save(machineID: id, warn: observer.warn) }
      await site.unlock()
      if let interruption, !(interruption is DeploymentSite.Changed) { throw interruption }
      if interruption == nil, machine.action != .finish(.withdrawn) { return round }
    }
  }

  private func step(_ round: inout PullRound, isOffline: Bool) async throws {
    while true {
      adoptCommands(at: self.machine.site)
      let machine = machine
      try await site.save(machine.site.record, warn: observer.warn)
      if case .finish = machine.action { return }
      if isOffline, machine.action == .resolve { return }
      let event = try await perform(machine.action, in: &round)
      noteChannel()
      update { $0.step(event, now: now) }
    }
  }

  /// Lists the changes even if the machine would refuse the source.
  private func preview(_ round: inout PullRound) async throws {
    let event = try await round.perform(.resolve)
    update { $0.step(event, now: now) }
    guard case .resolved(hasTarget: true, _, _) = event else { return }
    try await round.preview(refusal: refusal)
  }

  /// Records a stop at once, because the process may have to end before its command does.
  private func perform(_ action: DeploymentAction, in round: inout PullRound) async throws -> DeploymentEvent
  {
    guard action.command != nil else { return try await round.perform(action) }
    let recording = Mutex<Task<Void, Never>?>(nil)
    let result: Result<DeploymentEvent, any Error> = await withTaskCancellationHandler {
      do { return .success(try await round.perform(action)) } catch { return .failure(error) }
    } onCancel: {
      recording.withLock { $0 = Task { await self.recordStop() } }
    }
    await recording.withLock { $0 }?.value
    return try result.get()
  }

  private func recordStop() async {
    update { $0.stop() }
    try? await site.save(machine.site.record, warn: observer.warn)
  }

  /// - Returns: `nil` if the round had no target.
  private func result(of round: PullRound) throws -> PullResult? {
    if machine.action == .finish(.failed), let error = round.error { throw error }
    if let refusal, !job.options.isDryRun { throw refusal }
    return round.result
  }

  /// Why the machine has refused the round's target.
  private var refusal: ClientFailure? {
    guard case .finish(.refused(let cause, let message)) = machine.action else { return nil }
    if cause == .refusal, !machine.settings.isUnattended {
      return ClientFailure(.refused, message, reason: .historyLost)
    }
    return ClientFailure(.failed, message).caused(by: cause)
  }

  // MARK: Attempts that die

  /// The failure that earlier processes have found, once. A restart then does not hide it.
  private func readDeaths() async -> MachineReport.Failure? {
    guard !job.options.isDryRun, !hasReadDeaths.exchange(true, ordering: .relaxed) else { return nil }
    return await FileThreads.run { self.deaths.failure }
  }

  /// Marks the steps from a build to its switch as one attempt. Commands count their own starts, and a wait is no attempt.
  func noteAttempt(at action: DeploymentAction, in deployment: Deployment) async {
    guard let content = machine.target.content else { return }
    let isLive = machine.live.isRunning(content)
    switch action {
    case .build, .reuseKeptTree, .reuseEditedTree, .freeSpace, .switchTree:
      guard !isLive, !deaths.isRunning else { return }
      let failure = await FileThreads.run { self.deaths.begin(content, in: deployment) }
      guard let failure, !hasReportedDeaths.exchange(true, ordering: .relaxed) else { return }
      observer.warn(failure.message)
      note(.deaths(failure))
      await reporter?.reportNow()
    case .confirm: break
    default:
      guard isLive || deaths.isRunning else { return }
      await FileThreads.run { isLive ? self.deaths.reset() : self.deaths.end() }
    }
  }

  // MARK: Following

  func retry() { update { $0.retry() } }

  func hasLostHold() async -> Bool {
    guard machine.site.record.hold != nil else { return false }
    return await site.inspect().record.hold == nil
  }

  func follow(_ following: Following, _ rounds: @escaping @Sendable () async throws -> Void) async throws {
    var tasks = [rounds]
    if machine.settings.turnName != nil {
      tasks.append { try await self.followChannel(following) }
      tasks.append { try await self.watchHealth(following) }
    }
    do {
      // Wrong usage ends even an unattended follower, and an interrupted rollback does not wait for the source.
      _ = try await trees(for: nil)
      if !job.options.isDryRun { _ = try? await runRound(PullRun(of: job), isOffline: true) }
      try await race(among: tasks)
    } catch {
      await site.removeSpare()
      throw error
    }
  }

  func idle(isIncomplete: Bool) async throws {
    var tasks: [@Sendable () async throws -> Void] = [{ try await self.runAudit() }]
    if isIncomplete || machine.site.record.rejection != nil || source.avoidsServer {
      tasks.append { try await self.waitForChangeOfSite() }
    }
    if machine.settings.hasHealth { tasks.append { try await self.saveHealth() } }
    try await race(among: tasks)
  }

  private func runAudit() async throws {
    guard !job.options.isDryRun, let current = machine.live.current,
      let local = try? await trees(for: current.offer.content).local
    else {
      return try await waitForCancellation()
    }
    // A deploy file may have changed the shared paths.
    let known = self.audit.withLock { $0?.local.patterns == local.patterns ? $0 : nil }
    let audit = known ?? DestinationAudit(of: site.path, deploying: local)
    self.audit.withLock { $0 = audit }
    try await audit.run(expecting: current) { note(audit: $0) }
  }

  /// Returns when another pull has changed DEST, or a full disk has gained space. No event reports the latter.
  private func waitForChangeOfSite() async throws {
    while true {
      try await Task.sleep(for: Self.siteInterval)
      guard case .finish(.refused(.diskFull, _)) = machine.action else {
        return try await site.waitForChange()
      }
      let free = await site.freeBytes()
      if await site.hasChanged() || machine.hasGainedSpace(freeBytes: free, now: now) { return }
    }
  }
}
