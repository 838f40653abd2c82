import StreamDiffCore
@testable import CoreSupport
import StreamDiffDeploy

/// Drives an unattended follower's machine against a channel and a disk, and judges it by what has really happened.
struct DeploymentSimulation {
  typealias Machine = DeploymentMachine
  typealias Content = MachineReport.Content

  struct Violation: Error, CustomStringConvertible { let description: String }

  enum Sighting: CaseIterable {
    case kill, withdrawal, finishAfterForwardMove, rollback, refusedRetry, interruption, historyHold,
      strangerHold
    case restoreFollowed, deletionHold, release, shortage, delay
    case rollbackInPlace, repair, lastResort, noWayBack, resetRollback, cleanStop, secondChance, retry
    case keptTreeReused, editBeforeSwitch, gaveWay, revertDuringDelay
    case execResumed, slowTarget, askedAgain, unconfirmedSwitch
    case editedTreeReused, fileSetAside, deletionForSpace
    case dataHold, returnDespiteData, restoreRefused
  }

  var seen: Set<Sighting> = []
  var random: SplitMix64
  var time = 0
  private(set) var hasFaults = true
  /// Some rules show only if a version stays the target for several rounds.
  private let isCalm: Bool
  var machine: Machine
  private var policy = FollowPolicy(.pull)
  var server: SimulatedChannel
  private var backup: SimulatedChannel
  /// The real server, while another group has its address.
  private var displaced: SimulatedChannel?

  var disk = SiteState()
  var trees = SimulatedTrees()
  var commands = Commands()
  var service = Service()
  var files = ApplicationFiles()
  var holds = Holds()
  /// Whether the last question before a switch has got an answer.
  var isConfirmed = false
  /// Whether the round's failure for lack of a result has been judged.
  var hasSeenVerdict = false
  /// Whether kills have ever interrupted `--check`, which may suspend the version's commands.
  private(set) var hasCheckDied = false
  /// When the round has resolved its target, and when the machine has chosen its action.
  private var resolveTime = 0
  private var decisionTime = 0
  /// When the delay ends, and whether the machine has just given way to a newer version.
  private var deadline: (time: Int, isInherited: Bool)?
  /// Whether the round has waited, and has then learned that the tag names something else.
  private var wait = (hasWaited: false, isOvertaken: false)

  /// The round's version, whether the tag has withdrawn it, and whether the machine could know.
  private var round: (content: Content, isWithdrawn: Bool, isKnown: Bool, hasAsked: Bool)?
  /// Moves tell nothing across a change of servers.
  private var hasServerChanged = false
  /// The family of the last server that the machine has followed, and when.
  private var contact: (family: UInt64, time: Int, trail: HistoryTrail)?
  private var lastOffer: (family: UInt64, time: Int, trail: HistoryTrail)?
  private var restoresSinceContact = 0
  var rejected: Content?
  private var held: Content?
  /// Runs once the machine's decision is on disk. A kill before that undoes the decision.
  var onSave: [(inout Self) -> Void] = []

  init(seed: UInt64) {
    random = SplitMix64(seed: seed)
    isCalm = seed % 2 == 1
    server = SimulatedChannel(using: &random)
    server.publish(at: 0)
    backup = server
    machine = Machine(Self.settings(.hold))
    policy.isUnattended = true
  }

  /// Only the follower holds.
  private static func settings(_ safeguard: SourceGuard.Policy) -> DeploymentSettings {
    var settings = DeploymentSettings()
    settings.mode = safeguard == .hold ? .following : .single
    settings.safeguard = safeguard
    (settings.source, settings.commands, settings.recovery) = (.tag, [.check, .exec], .goodTree)
    settings.switchDelay = .seconds(30)
    return settings
  }

  mutating func run(rounds: Int) throws {
    for _ in 0..<rounds {
      if chance(isCalm ? 15 : 40) { changeServer() }
      if chance(30) { changeMachine() }
      if chance(3) { rollBackOnFullDisk() }
      if chance(30) { writeFile() }
      try chance(6) ? pullByHand(chance(30) ? .refuse : .accept) : runRound()
    }
    hasFaults = false
    trees.isFull = false
    time += 600
    for _ in 0..<2 { try runRound() }
    try require(
      server.target == nil || isAtTarget || report.failure != nil, "it is behind, and does not say why")
    let mustFollow =
      displaced == nil && restoresSinceContact <= 1 && contact?.family ?? server.family == server.family
    time += 1
    server.publish(at: time)
    try runRound()
    if !isAtTarget {
      try require(!mustFollow && report.failure?.stage == .held, "a good version does not arrive")
      try pullByHand(.accept)
      try runRound()
    }
    try require(isAtTarget && report.failure == nil && report.isExecuted, "it does not reach the tag")
  }

  private var isAtTarget: Bool {
    disk.current?.offer.content == server.target && disk.activated?.name == disk.current?.name
  }
  private var now: Duration { .seconds(time) }

  var report: MachineReport {
    var report = MachineReport(name: "")
    machine.describe(in: &report)
    return report
  }

  func require(_ condition: Bool, _ complaint: String) throws {
    if !condition { throw Violation(description: "\(complaint), at \(time), before \(machine.action)") }
  }

  mutating func chance(_ percent: UInt64) -> Bool { hasFaults && random.next() % 100 < percent }

  // MARK: The operator

  private mutating func changeServer() {
    time += 1
    switch random.next() % 20 {
    case 0..<8:
      server.publish(at: time)
      if chance(25), let target = server.target { commands.crashing.insert(target) }
    case 8..<12: server.move(to: server.versions.suffix(4).randomElement(using: &random)?.number, at: time)
    case 12: server.move(to: nil, at: time)
    case 13, 14: server.elect(using: &random)
    case 15, 16: if displaced == nil { backup = server }
    case 17, 18: restore()
    default:
      hasServerChanged = true
      if let real = displaced.take() {
        server = real
      } else {
        (displaced, server) = (server, SimulatedChannel(using: &random))
        // It may even have the same content.
        server.publish(at: chance(50) ? displaced?.namedAt ?? 0 : time)
      }
    }
    guard let content = round?.content else { return }
    if server.target?.version ?? 0 < content.version { round?.isWithdrawn = true }
    if server.target == content, round?.isKnown == false { round?.isWithdrawn = false }
  }

  private mutating func restore() {
    (server, displaced, hasServerChanged) = (backup, nil, true)
    restoresSinceContact += 1
    switch random.next() % 3 {
    case 0: server.restoreFromExport(at: time, using: &random)
    case 1: server.forceNewGroup(at: time, using: &random)
    default: server.elect(using: &random)
    }
  }

  private mutating func pullByHand(_ safeguard: SourceGuard.Policy) throws {
    let follower = exchange(&machine, with: Machine(Self.settings(safeguard)))
    deadline = nil
    service = Service()
    defer {
      machine = follower
      service = Service()
      deadline = nil
    }
    repeat { try runRound() } while machine.action == .finish(.withdrawn)
  }

  // MARK: The driver

  private mutating func runRound() throws {
    round = nil
    onSave = []
    hasSeenVerdict = false
    commands.hasFetched = false
    wait = (false, false)
    service.hasRunInRound = false
    files.isSpaceWanted = false
    files.hasTriedForSpace = false
    if rejected != nil, chance(10) { requestRetry() }
    machine.begin(at: disk, now: now)
    while !isKilled() {
      save()
      noteLiveRoot()
      try judgeStart()
      try judgeService()
      try require(report.running == disk.current?.offer.content, "the report names other content")
      let isActivated = disk.current != nil && !commands.isExecOwed
      try require(report.isExecuted == isActivated, "the report is wrong about --exec")
      try require(
        isActivated || disk.current == nil || report.isChanging || report.failure != nil,
        "an unfinished deployment counts")
      try require(rejected == nil || report.failure != nil, "the report hides a rollback")
      if case .finish = machine.action { return }
      decisionTime = time
      time += 1
      while chance(isCalm ? 1 : 12) { changeServer() }
      if chance(8) { changeMachine() }
      let action = machine.action
      if action == .resolve { service.hasRunInRound = false }
      let fault = try fault(in: action)
      guard let event = try fault ?? perform(action) else { return restart() }
      if isKilled() { return }
      machine.step(event, now: now)
      try judge(action, event, isFault: fault != nil)
    }
  }

  private mutating func save() {
    disk.record = machine.site.record.saved
    for change in exchange(&onSave, with: []) { change(&self) }
    if rejected == nil { commands.hasGoodTreeFailed = false }
  }

  private mutating func requestRetry() {
    seen.insert(.retry)
    machine.retry()
    onSave.append {
      $0.rejected = nil
      $0.commands.excused = nil
    }
  }

  private mutating func isKilled() -> Bool {
    guard chance(2) else { return false }
    seen.insert(.kill)
    if disk.record.attempts.starts[.check] != nil { hasCheckDied = true }
    restart()
    return true
  }

  private mutating func restart() {
    machine = Machine(machine.settings)
    service = Service(isStopped: commands.isExecOwed)
    deadline = nil
  }

  private mutating func fault(in action: Machine.Action) throws -> Machine.Event? {
    let infallible: [Machine.Action] = [
      .confirm, .confirmAgain, .reuseKeptTree, .reuseEditedTree, .freeSpace,
    ]
    guard !infallible.contains(action), chance(8),
      let cause = FailureCause.allCases.randomElement(using: &random), cause != .massDeletion
    else { return nil }
    try require(policy.failed(cause, now: now, using: &random) != .exit, "\(cause) ends the follower")
    return .failed(cause, "\(cause)", freeBytes: 0)
  }

  /// - Returns: `nil` if the process ends.
  private mutating func perform(_ action: Machine.Action) throws -> Machine.Event? {
    switch action {
    case .resolve:
      (round, hasServerChanged) = (server.target.map { ($0, false, false, false) }, false)
      resolveTime = time
      if let target = server.target { machine.offered(.init(target, bytes: 1000)) }
      let continues = (machine.query.followed.trail ?? machine.query.expected).map(server.continues) ?? true
      holds.hasOtherHistory = !continues
      return .resolved(
        hasTarget: server.target != nil, .server(server.position, continues: continues),
        freeBytes: hasFaults ? 0 : 1000)
    case .build(let forbidsLoss): return try takeLong() ?? build(forbidsLoss)
    case .reuseKeptTree: return reuseTree(allowsEdits: false)
    case .reuseEditedTree: return reuseTree(allowsEdits: true)
    case .freeSpace: return freeSpace()
    case .check:
      if let overdue = try takeLong() { return overdue }
      if chance(service.isStopped ? 40 : 10) { return .commandFailed("exit code 1") }
      trees.next?.isChecked = true
    case .delay(let rest): try delay(rest)
    case .confirm, .confirmAgain:
      round?.hasAsked = true
      guard isAnswered(action) else { return .unanswered }
      readTag()
    case .discard:
      try require(round?.isWithdrawn == true || hasServerChanged, "a move forward starves the machine")
      seen.insert(.withdrawal)
      trees.next = nil
    case .giveWay:
      try require(deadline.map { resolveTime < $0.time } ?? true, "frequent releases starve the machine")
      seen.insert(.gaveWay)
    case .switchTree: return try switchTree()
    case .exec: return try exec()
    case .goBack(let way): return try goBack(way)
    case .fallBack: try require(false, "the machine falls back although its settings forbid that")
    case .prune(let previous): try prune(keeping: [disk.current?.name, disk.activated?.name, previous])
    case .awaitTurn, .approve: try require(false, "the machine takes turns without a rollout")
    case .migrate: try require(false, "the machine migrates without a command")
    case .prepare, .finish: break
    }
    return .done
  }

  private mutating func delay(_ rest: Duration) throws {
    seen.insert(.delay)
    let isLater = disk.current.map { $0.offer.content.version <= round?.content.version ?? 0 } ?? false
    let isOfFormerHistory = disk.current.map { disk.record.preserved.contains($0.name) } ?? false
    try require(isLater || isOfFormerHistory || holds.hasOtherHistory, "it waits in vain")
    let end = decisionTime + Int(rest.seconds)
    if let deadline, deadline.isInherited { try require(end <= deadline.time, "a newer version waits anew") }
    deadline = (end, false)
    wait.hasWaited = true
    if chance(20), displaced == nil, !hasServerChanged, let root = disk.current?.offer.content.root {
      seen.insert(.revertDuringDelay)
      server.publish(at: time, root: root)
    }
    if chance(50) { readTag() }
    if !machine.isObsolete { time = max(time, end) }
  }

  private mutating func switchTree() throws -> Machine.Event {
    guard let round, let next = trees.next else {
      throw Violation(description: "no tree to switch to")
    }
    try require(next.tree.offer.content == round.content && next.isChecked, "the tree is not verified")
    try judgeConsent()
    try require(round.hasAsked && !round.isKnown, "a withdrawn version goes live")
    try require(
      !wait.hasWaited || !wait.isOvertaken, "a version goes live that was replaced during its delay")
    let event = trees.switchToNext(named: "\(time)", in: &disk)
    guard case .switched = event else {
      seen.insert(.editBeforeSwitch)
      return event
    }
    if server.target?.version ?? 0 > round.content.version { seen.insert(.finishAfterForwardMove) }
    if next.name != nil { seen.insert(.keptTreeReused) }
    commands.isExecOwed = true
    return event
  }

  private mutating func build(_ forbidsLoss: Bool) throws -> Machine.Event {
    guard let content = round?.content else { throw Violation(description: "it builds without a target") }
    try require(content != rejected, "a rejected version is tried again")
    let isRunning = content.hasSameRoot(as: disk.current?.offer.content)
    if machine.settings.isUnattended, !isRunning, disk.current != nil {
      try require(held == nil || forbidsLoss && held?.root != content.root, "it overrides a safeguard")
      if chance(5) { return .failed(.massDeletion, "too many deletions", freeBytes: 0) }
    }
    if chance(50) { readTag() }
    if machine.target.isWithdrawn { return .done }
    trees.allowsEdits = false
    if let kept = keptTargets.map(\.value.offer.content.version).min() {
      machine.note(.keptTree(kept))
    }
    if let hold = try holdForDatabase(content) { return hold }
    if chance(3) { return .skipped("skipped 1") }
    files.isSpaceWanted = trees.isFull && !isRunning
    return trees.build(content, in: &disk)
  }

  private mutating func readTag() {
    machine.observed(server.tagState)
    let running = disk.current?.offer.content
    if server.target?.hasSameRoot(as: running) == true, round?.content.root != running?.root {
      round?.isWithdrawn = true
    }
    if round?.isWithdrawn == true, !hasServerChanged { round?.isKnown = true }
    wait.isOvertaken = server.target?.version != round?.content.version
  }

  // MARK: The verdicts

  private mutating func judge(_ action: Machine.Action, _ event: Machine.Event, isFault: Bool) throws {
    let content = round?.content
    if !isFault { try judgeHold(event) }
    if case .finish(let outcome) = machine.action {
      deadline = outcome == .withdrawn ? deadline.map { ($0.time, true) } : nil
    }
    switch (action, event) {
    case (.exec, _): try judgeExec(event)
    case (_, .overdue): try judgeOverdue()
    case (.reuseKeptTree, .treeEdited): try judgeEditedTarget()
    case (.reuseKeptTree, .treeUnusable): try judgeFullDisk()
    case (.confirm, .unanswered): try judgeSilence()
    case (.goBack(let way), _): try judgeWayBack(way, event, isFault: isFault)
    case (_, .resolved): try judgeSource()
    case (_, .failed(.massDeletion, _, _)): onSave.append { $0.held = content }
    case (.build, .failed(.diskFull, _, _))
    where !machine.target.isWithdrawn && content.flatMap(trees.intactTree) != nil:
      try require(machine.action == .reuseKeptTree, "a full disk keeps the machine from a tree that it has")
    case (.switchTree, .switched), (_, .built(isNew: false)):
      let (isByHand, offered) = (!machine.settings.isUnattended, lastOffer)
      deadline = nil
      onSave.append {
        if $0.held.take() != nil, isByHand { $0.seen.insert(.release) }
        if isByHand, $0.contact != nil { ($0.contact, $0.restoresSinceContact) = (offered, 2) }
      }
    default: break
    }
  }

  private mutating func judgeSource() throws {
    let (target, isUnattended) = (server.target, machine.settings.isUnattended)
    let isRunning = target?.hasSameRoot(as: disk.current?.offer.content) == true
    let isHeld =
      report.failure.map {
        $0.stage == .held && $0.message.hasSuffix(Remedy.acceptLoss.description)
      } ?? false
    let isStale = contact.map { $0.family == server.family && server.namedAt <= server.restoredAt } ?? false
    if try judgeSinglePull(after: disk.record.trail, isRestored: isStale && restoresSinceContact == 1) {
      return
    }
    lastOffer = (server.family, time, HistoryTrail(server.position))
    if isHeld, held != nil {
      seen.insert(.deletionHold)
    } else if isUnattended, let contact, let current = disk.current, !server.continues(contact.trail) {
      let isFresh = target != nil && server.namedAt > max(server.restoredAt, contact.time)
      let isRelated = server.family == contact.family
      seen.insert(!isHeld ? .restoreFollowed : isRelated ? .historyHold : .strangerHold)
      // A forced group without ancestors looks like one that an earlier release has restored.
      let mayBeRelated = isRelated || server.restoredAt > 0 && server.position.lineage.ancestors.isEmpty
      try require(
        isHeld || isRelated && isFresh || mayBeRelated && isRunning,
        "it follows a server that has lost writes")
      try require(
        isHeld || isRunning || machine.site.record.preserved.contains(current.name),
        "its former tree may be pruned")
      let isPlain =
        isRelated && restoresSinceContact == 1 && (isRunning || isFresh && server.restoredAt > contact.time)
      try require(!isHeld || !isPlain, "it holds without cause")
    } else {
      try require(!isHeld, "it holds at a server that continues its history")
    }
    guard !isHeld else { return }
    if target != nil, target == rejected { seen.insert(.refusedRetry) }
    if case .finish(.refused(.diskFull, _)) = machine.action { seen.insert(.shortage) }
    onSave.append {
      if $0.rejected != target, $0.rejected.take() != nil { $0.commands.excused = nil }
      if isUnattended, $0.disk.current != nil || target != nil {
        ($0.contact, $0.restoresSinceContact) = ($0.lastOffer, $0.displaced == nil ? 0 : 2)
      }
    }
  }
}
