import StreamDiffCore
@testable import CoreSupport
import StreamDiffDeploy

/// The rule: if the last good version is on the disk or at the source, the machine gets back to it. A tree goes live only as it
/// was verified, unless it is the good one and the source cannot repair it.
extension DeploymentSimulation {
  /// What the commands have really done.
  struct Commands {
    /// The versions whose `--exec` takes the machine down.
    var crashing: Set<Content> = []
    var isProbeDown = false
    /// The starts of `--exec` that the machine has not seen end, by its record.
    var open: (content: Content, count: Int)?
    /// The versions that have had three such starts. Their commands rest for a while.
    var condemned: Set<Content> = []
    /// Whether a switch has happened since `--exec` last succeeded.
    var isExecOwed = false
    /// Whether `--exec` has failed on the good tree since the rejection.
    var hasGoodTreeFailed = false
    /// The roots on which `--exec` has ever failed.
    var failedRoots: Set<Digest?> = []
    /// The version that has had its second chance.
    var excused: Content?
    /// Whether the machine has asked the source for the good version in this round.
    var hasFetched = false
  }

  mutating func changeMachine() {
    switch random.next() % 8 {
    case 0, 1, 2: trees.edit(using: &random)
    case 3, 4, 5: trees.isFull = !trees.isFull && chance(50)
    case 6: commands.isProbeDown = !commands.isProbeDown && chance(60)
    default: trees.removeGoodTree(of: disk)
    }
  }

  // MARK: Commands

  /// Runs when the machine's record is on disk, and before its action.
  mutating func judgeStart() throws {
    guard let running = disk.current?.offer.content else { return }
    let open = commands.open.flatMap { $0.content == running ? $0.count : nil } ?? 0
    if machine.action == .exec {
      try require(open < 3, "a version that takes the machine down starts again")
      commands.open = (running, open + 1)
    } else if machine.activation.execFailure?.reason.contains("no result") == true, !hasSeenVerdict {
      hasSeenVerdict = true
      service.note(.commandFailed("no result"))
      try require(
        open == 3 || commands.condemned.contains(running) || hasCheckDied,
        "a command fails although it has had results or clean stops")
      commands.condemned.insert(running)
      commands.failedRoots.insert(running.root)
      if open == 3 { commands.open = (running, 2) }
      if rejected == nil, hasOtherGoodTree {
        try require(machine.action == .goBack(.link), "a version that takes the machine down stays live")
        seen.insert(.resetRollback)
        rejected = running
      } else if rejected != nil, running != rejected {
        commands.hasGoodTreeFailed = true
      }
    }
  }

  /// - Returns: `nil` if the machine goes down.
  mutating func exec() throws -> Machine.Event? {
    guard let current = disk.current else { throw Violation(description: "a command runs without a tree") }
    try require(current.offer.content != rejected, "a rejected version runs again")
    if chance(5) {
      seen.insert(.cleanStop)
      machine.stop()
      disk.record = machine.site.record
      commands.open?.count -= 1
      return nil
    }
    if hasFaults, commands.crashing.contains(current.offer.content) { return nil }
    if let end = hang() { return end }
    if hasFaults && commands.isProbeDown || chance(20) {
      if chance(20) { trees.isFull = true }
      return .commandFailed("exit code 1")
    }
    if disk.activated?.name == current.name {
      onSave.append { $0.commands.isExecOwed = false }
    } else {
      commands.isExecOwed = false
    }
    disk.activated = current
    return .done
  }

  mutating func judgeExec(_ event: Machine.Event) throws {
    let running = disk.current?.offer.content
    onSave.append { $0.commands.open = nil }
    service.note(event)
    if case .commandFailed = event { commands.failedRoots.insert(running?.root) }
    switch event {
    case .commandFailed where rejected != nil: onSave.append { $0.commands.hasGoodTreeFailed = true }
    case .commandFailed where hasOtherGoodTree:
      try require(machine.action == .goBack(.link), "a failed version stays live")
      onSave.append { $0.rejected = running }
    case .commandInterrupted: seen.insert(.interruption)
    case .done where rejected != nil:
      let isOwed = commands.hasGoodTreeFailed && commands.excused != rejected
      try require(
        (machine.site.record.rejection == nil) == isOwed, "a bad hour and a bad version are confused")
      guard isOwed else { return }
      seen.insert(.secondChance)
      onSave.append {
        $0.commands.excused = $0.rejected.take()
        $0.commands.hasGoodTreeFailed = false
      }
    case .done: onSave.append { if $0.commands.excused?.root == running?.root { $0.commands.excused = nil } }
    default: break
    }
  }

  var hasOtherGoodTree: Bool {
    guard let good = disk.activated?.offer.content else { return false }
    let objections = machine.site.record.failures[objectionsTo: good]
    let isShunned =
      objections.isSuperset(of: [.unhealthy, .withdrawn]) && commands.failedRoots.contains(good.root)
    return good.root != disk.current?.offer.content.root && !isShunned
  }

  // MARK: Going back

  mutating func goBack(_ way: WayBack) throws -> Machine.Event {
    guard let good = disk.activated, disk.current?.offer.content.root == rejected?.root else {
      throw Violation(description: "it goes back without cause")
    }
    let isEdited = trees.kept[good.name]?.isEdited == true
    let event = trees.goBack(way, named: "\(time)", isAtSource: isAtSource(good), in: &disk)
    guard case .switched = event else { return event }
    if way == .fetch {
      seen.insert(.repair)
    } else {
      try require(!isEdited || commands.hasFetched, "an edited tree goes live, and the source was not asked")
      seen.insert(way == .link ? .rollback : isEdited ? .lastResort : .rollbackInPlace)
    }
    commands.isExecOwed = true
    return event
  }

  /// - Parameter isFault: whether the event comes from a passing fault, and not from the state of the disk and the source.
  mutating func judgeWayBack(_ way: WayBack, _ event: Machine.Event, isFault: Bool) throws {
    if way == .fetch { commands.hasFetched = true }
    if case .switched = event {
      try require(
        machine.action == .exec || machine.activation.execFailure != nil, "the good tree gets no command")
      // The report has one failure, and a hold or a refusal of the source comes first.
      guard report.failure?.stage == .exec, machine.action == .exec else { return }
      let saysEdited = report.failure?.message.contains("runs an edited tree (edited: app.log") == true
      return try require(saysEdited == (way == .editedTree), "the report is wrong about edits")
    }
    if case .goBack = machine.action { return }
    guard machine.site.record.rejection == nil else {
      return try require(isFault && way != .link && way != .fetch, "the machine gives up too early")
    }
    guard let good = disk.activated else { return }
    try require(trees.kept[good.name] == nil, "the good version is on the disk, and the machine stays")
    try require(commands.hasFetched, "the machine stays, and has not asked the source")
    seen.insert(.noWayBack)
    onSave.append { $0.rejected = nil }
  }

  // MARK: An operator's rollback

  mutating func rollBackOnFullDisk() {
    let older = trees.kept.values.map(\.offer.content.version).min()
    guard let version = server.versions.first(where: { $0.number.rawValue == older }) else { return }
    time += 1
    trees.isFull = true
    server.move(to: version.number, at: time)
  }

  /// The former trees that have the target's content.
  var keptTargets: [(key: String, value: SimulatedTrees.Tree)] {
    trees.keptTrees(of: machine.target.content, in: disk)
  }

  mutating func reuseTree(allowsEdits: Bool) -> Machine.Event {
    let event = trees.reuse(machine.target.content, allowsEdits: allowsEdits, in: disk)
    if allowsEdits, case .built = event { seen.insert(.editedTreeReused) }
    return event
  }

  func judgeEditedTarget() throws {
    guard let current = disk.current, files.isSpaceWanted else { return }
    let isOlder = keptTargets.contains { $0.value.offer.content.version < current.offer.content.version }
    let followsLoss = disk.record.hold != nil || disk.record.preserved.contains(current.name)
    if isOlder, !followsLoss {
      try require(machine.action == .reuseEditedTree, "a rollback waits for disk space")
    } else {
      try require(machine.action != .reuseEditedTree, "an edited tree goes live without need")
    }
  }

  private func isAtSource(_ tree: SiteTree) -> Bool {
    server.versions.contains { $0.root == tree.offer.content.root }
  }
}
