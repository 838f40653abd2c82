import StreamDiffCore
import Synchronization

/// Performs the actions of a `DeploymentMachine` for one round, and holds what one action leaves for the next.
struct PullRound: Sendable {
  typealias Event = DeploymentMachine.Event

  let driver: DeploymentDriver
  private(set) var trees: TreeSwitcher
  private(set) var source: SourceRound
  private(set) var root: Digest?
  /// Describes the next tree, and after the switch the current one.
  private(set) var seal: TreeSeal?
  /// The kept tree that stands in for the next one on a full disk.
  private var reused: (tree: TreeName, allowsEdits: Bool)?
  /// The kept tree that stands in for the next one in a usual rollback.
  private var proven: ProvenTree?
  /// Set once a tree has changed before its switch.
  private var needsNewTree: Bool = false
  /// What the next tree got before `--check`.
  private var excludedFiles: ExcludedFiles?
  private var hasResumedSwitch: Bool = false
  private var hasSwitched: Bool = false
  /// The tree that the round's latest switch has left, until `carryLateFiles` has looked at it.
  private var formerTree: TreeName?
  /// What the build has found edited in the live tree, and has not repaired.
  private var keptEdits: TreeEdits?
  /// The content whose deploy file `resolve` has read, and what is wrong with that file.
  private var fileReading: (content: ReleasedContent?, fault: UnfitVersion?)?
  private var standing: StandingRefusal?
  private(set) var pulled: PullResult?
  /// The error of the last action that failed.
  private(set) var error: (any Error)?

  init(_ driver: DeploymentDriver, _ run: PullRun) async throws {
    var (run, deploying) = (run, driver.deploying)
    trees = try await driver.trees(for: driver.machine.live.content)
    deploying.shared = trees.local.shared.map { PathText.string($0.path) }
    run.options.layout = deploying
    self.driver = driver
    source = SourceRound(driver.job, run)
  }

  var machine: DeploymentMachine { driver.machine }
  var options: PullOptions { source.run.options }
  var reader: VersionReader? { source.reader }
  var keptTree: TreeName? { proven?.proof.name ?? reused?.tree }

  mutating func endTransfer() { source.endTransfer(&pulled) }

  var result: PullResult? {
    guard var result = pulled else { return nil }
    guard result.isComplete, !result.isDryRun, var tree = currentTree else { return result }
    tree.activationFailure = machine.activation.execFailure?.reason
    tree.isRolledBack = machine.activation.execFailure?.hasGoneBack == true
    result.layoutResult = tree
    return result
  }

  /// - Throws: only if the task is cancelled, or `DeploymentSite.Changed`.
  mutating func perform(_ action: DeploymentMachine.Action) async throws -> Event {
    do {
      try Task.checkCancellation()
      if !action.keepsCacheInMemory { await driver.site.saveCache() }
      try await adoptDeployFile(for: action)
      if action == .resolve { return try await resolve() }
      if case .build = action, let standing { throw standing.error }
      let deployment = try await driver.site.locked()
      do {
        let event = try await deploy(action, in: deployment)
        // Each tree that may go live passes here, before any command runs in it.
        if case .built(isNew: true) = event { try await requireConsent(in: deployment) }
        return event
      } catch {
        let held = deployment.incoming?.heldPaths.withLock { $0 } ?? []
        if !held.isEmpty, ClientFailure(error).cause == .switchHeld { await noteRefusal(error, paths: held) }
        throw error
      }
    } catch let unfit as UnfitVersion {
      guard action.providesTree else { return .failed(.other, unfit.reason, freeBytes: 0) }
      await noteRefusal(unfit, paths: [])
      return .unfit(unfit.reason)
    } catch is Overdue {
      driver.observer.warn(
        "\(machine.target.content?.name ?? "") is not ready, and waits until the service is up"
      )
      return .overdue
    } catch  where !(error is DeploymentSite.Changed) {
      try Task.checkCancellation()
      // The target's error stays the result if the way back fails too.
      if !action.goesBack || self.error == nil { self.error = error }
      let failure = ClientFailure(error)
      // A version that the tag has left may be forgotten at once.
      if !action.goesBack, [.missing, .other].contains(failure.cause) { await confirm() }
      return .failed(failure.cause, failure.detail, freeBytes: await driver.site.freeBytes())
    }
  }

  /// Gives `trees` the paths of the version with which an action deals.
  private mutating func adoptDeployFile(for action: DeploymentMachine.Action) async throws {
    guard trees.obeysDeployFile else { return }
    switch action {
    case .resolve, .exec, .approve, .prune, .prepare, .fallBack:
      trees = try await driver.trees(for: machine.live.content)
    case .goBack: trees = try await driver.trees(for: machine.live.activated?.offer.content)
    default:
      guard fileReading?.fault == nil else { return }
      let endsSharing = machine.target.mayEndSharing(of: machine.live)
      trees = try await driver.trees(for: machine.target.content, endsSharing: endsSharing)
    }
  }

  // MARK: Reading the source

  private mutating func resolve() async throws -> Event {
    await surveyAtStart()
    let memory = driver.source.groupMemory
    memory?.adopt(machine.source.succession)
    defer { if let known = memory?.record() { driver.note(.succession(known)) } }
    var position = try await source.resolve(machine.query)
    if let reader {
      if let content = reader.content { driver.update { $0.offered(.init(content)) } }
      driver.noteChannel()
      driver.update {
        $0.offeredTarget(
          tagState: reader.tagState, isRenumbered: reader.isRenumbered, isCandidate: reader.isCandidate)
      }
      if machine.rules.wantsSubstitute { try await substitute(reader) }
    }
    if let reader {
      try await source.startTransfer()
      standing = await standingRefusal()
      if standing == nil { try await findRoot(of: reader) }
      // A session may have had to tell what the content is.
      if standing == nil, reader.content == nil { standing = await standingRefusal() }
      if position == nil { position = try await reader.position() }
    }
    return .resolved(hasTarget: reader != nil, position, freeBytes: await driver.site.freeBytes())
  }

  /// Reads the deploy file first, because the root leaves out the shared paths.
  private mutating func findRoot(of reader: VersionReader) async throws {
    // Without a known version, only a session tells what the content is, and that too depends on the shared paths.
    if reader.content == nil || !trees.obeysDeployFile {
      root = try await building(trees) { try await $0.root() }
    }
    for _ in 0..<2
    where trees.obeysDeployFile && (root == nil || fileReading?.content != machine.target.content) {
      fileReading = (machine.target.content, nil)
      do { try await driver.readDeployFile(of: machine.target.content, from: reader) } catch let fault
        as UnfitVersion
      {
        fileReading?.fault = fault
      }
      try await adoptDeployFile(for: .check)
      root = try await building(trees) { try await $0.root() }
    }
  }

  /// Replaces the reader of a version that has failed here by that of the channel's last good one.
  private mutating func substitute(_ failed: VersionReader) async throws {
    guard let named = failed.content else { return }
    let good = try await driver.source.fallback(
      from: named, for: driver.reporter?.process, needsMajority: false)
    var found: VersionReader?
    if let good { found = try await driver.source.reader(of: good) }
    driver.update { $0.offeredSubstitute(found?.content) }
    guard machine.target.substituted != nil, let content = found?.content else {
      await found?.close()
      return
    }
    driver.observer.warn(
      "the live version is withdrawn, and \(named.name) has failed, so this machine takes \(content.name)")
    await failed.close()
    found?.tagState = failed.tagState
    source.reader = found
  }

  /// Runs `body` with a builder whose sessions tell the machine what they find.
  private func building<Value>(_ trees: TreeSwitcher, _ body: (TreeBuilder) async throws -> Value)
    async throws -> Value
  {
    try await source.read { [driver] offer, _ in
      driver.update { $0.offered(offer) }
    } _: {
      try await TreeBuilder.reading($0, into: trees, $1, driver.observer, body)
    }
  }

  /// The trees, with what the machine knows of the target.
  private var informedTrees: TreeSwitcher {
    let machine = machine
    var trees = trees
    trees.goesBack = machine.isReturning
    trees.keepsEdits = machine.keepsEdits
    if machine.live.isRunning(machine.target.content) { trees.arrival = .repair }
    if machine.target.isKnown(to: machine.live) { trees.arrival = .known }
    if !hasMissedWithdrawal || machine.target.isRenumbered {
      trees.previousAfterSwitch = machine.previousTreeAfterSwitch.flatMap { TreeName($0.utf8) }
    }
    return trees
  }

  /// The rest of a dry run.
  mutating func preview(refusal: ClientFailure?) async throws {
    try await checkPatterns()
    pulled = try await building(informedTrees) { try await $0.preview() }
    if let fault = fileReading?.fault { pulled?.refusal = ClientFailure(.refused, fault.reason) }
    if let refusal { pulled?.refusal = refusal }
  }

  // MARK: The trees

  private mutating func deploy(
    _ action: DeploymentMachine.Action, in deployment: Deployment
  ) async throws -> Event {
    await driver.noteAttempt(at: action, in: deployment)
    if !exchange(&hasResumedSwitch, with: true) {
      await self.trees.resumeSwitch(in: deployment)
    }
    if case .build = action, let root, let version = await self.trees.keptVersion(of: root, in: deployment) {
      driver.note(.keptTree(version))
    }
    if let edits = keptEdits.take() { driver.note(audit: .edited(edits, other: nil)) }
    if action.goesBack { await carryLateFiles(in: deployment) }
    let isRenumbered = machine.target.isRenumbered
    source.reader?.isRenumbered = isRenumbered
    let trees = informedTrees
    switch (action, seal) {
    case (.build(let forbidsLoss), _):
      if let fault = fileReading?.fault { throw fault }
      try await checkPatterns()
      if forbidsLoss {
        source.run.deletionTally = DeletionTally(
          stops: true, forbidsLoss: true, warn: driver.observer.warn)
      }
      return try await build(trees, in: deployment)
    case (.reuseKeptTree, _): return await reuseKeptTree(trees, allowsEdits: false, in: deployment)
    case (.reuseEditedTree, _): return await reuseKeptTree(trees, allowsEdits: true, in: deployment)
    case (.freeSpace, _):
      return try await building(trees) { try await $0.makeRoom(in: deployment) } ? .done : .nothingFreed
    case (.check, let seal?), (.migrate, let seal?):
      if keptTree == nil {
        excludedFiles = try await trees.linkExcludedFiles(since: excludedFiles, in: deployment)
      }
      // A tree that fails stays as the next one, so that a later pull need not fetch it again.
      let place = keptTree.map(deployment.path) ?? deployment.nextPath
      if action == .migrate { return try await prepare(seal, by: .migrate, at: place) }
      return try await watchingTag(stops: false) { try await $0.prepare(seal, by: .check, at: place) }
        ?? .done
    case (.delay(let time), let seal?):
      driver.observer.warn(
        "\(seal.offer.content.name) is ready; --spread delays the switch by \(readable(seconds: time.seconds))"
      )
      try await watchingTag(stops: true) { _ in try await Task.sleep(for: time) }
    case (.awaitTurn, _): try await awaitTurn()
    case (.approve, _):
      try await FileThreads.run {
        if let tree = deployment.current { try deployment.noteActivation(of: tree) }
      }
    case (.confirm, _): return try await confirmTarget(reconnecting: false)
    case (.confirmAgain, _): return try await confirmTarget(reconnecting: true)
    case (.giveWay, _):
      driver.observer.warn(
        "\(machine.target.content?.name ?? "") is not deployed, because \(machine.rules.reasonToGiveWay)")
    case (.discard, _):
      let tag = driver.source.tag?.description ?? ""
      let reason = reader?.isCandidate == true ? "its rollout has ended" : "channel \(tag) no longer names it"
      driver.observer.warn("\(machine.target.content?.name ?? "") is not deployed, because \(reason)")
      // A first deployment has nothing else to build on.
      try await FileThreads.run { if deployment.current != nil { try deployment.discardNext() } }
    case (.switchTree, let seal?): return try await switchTo(seal, trees, in: deployment)
    case (.exec, _): return try await activate(trees, in: deployment)
    case (.goBack(let way), _):
      let back = try await Rollback(driver, source.run, trees, in: deployment)
        .take(way)
      if case .switched = back.event {
        seal = back.seal
        noteSwitch()
      }
      return back.event
    case (.fallBack, _):
      var rollback = Rollback(driver, source.run, trees, in: deployment)
      let back = try await rollback.fallBack { [self] in
        try await prepare($0, by: .check, at: deployment.nextPath)
      }
      if case .fellBack = back.event {
        seal = back.seal
        noteSwitch()
      }
      return back.event
    case (.prune(let previous), _):
      if !hasSwitched { await FileThreads.run { deployment.removeStalePreviousLink() } }
      await carryLateFiles(in: deployment)
      try await prune(trees, previous: previous.flatMap { TreeName($0.utf8) }, in: deployment)
    case (.prepare, _): return await prepareSpare(trees, in: deployment)
    default: preconditionFailure("the round is not ready for \(action)")
    }
    return .done
  }

  private mutating func build(_ trees: TreeSwitcher, in deployment: Deployment) async throws -> Event {
    guard let root, let reader else { preconditionFailure("a round builds before it has resolved") }
    let earlier = needsNewTree ? pulled : nil
    (reused, proven, excludedFiles) = (nil, nil, nil)
    try await requireUnchangedBeforeSharing(from: reader, trees)
    let preserved = machine.site.record.preserved
    let built = try await watchingTag(stops: true) { round in
      try await round.building(trees) {
        try await $0.build(root, in: deployment, preserving: preserved, needsNewTree: round.needsNewTree)
      }
    }
    guard let built else { return .done }
    guard let offer = machine.offer else { preconditionFailure("a tree was built without a session") }
    pulled = built.isContinued ? earlier.map(built.result.continuing) ?? built.result : built.result
    if let entries = built.result.skippedEntries {
      try await FileThreads.run { try deployment.discardNext() }
      return .skipped(entries)
    }
    if let fileReading, fileReading.content?.root != offer.content.root {
      throw ClientFailure(.verification, "the keyspace has changed during the pull", isTransient: true)
    }
    // A version that differs only at shared paths needs no new tree.
    let hidden = try await hiddenEntries(
      trees, from: reader, isNew: built.isNew || machine.live.content != offer.content)
    if let hidden { try await requireUnchanged(hidden, from: reader, trees) }
    if built.proven != nil, offer.content.version > 0 { pulled?.version = offer.content.version }
    var publisher: String?
    if let version = pulled?.version {
      publisher = try? await reader.client.publisher(of: reader.keyspace, version: version)
    }
    let verified = TreeSeal(
      offer, root: built.result.deployedRoot, isArchive: built.result.isArchive, publisher: publisher)
    proven = built.proven
    seal = built.isNew && proven == nil ? try await trees.completeNext(verified, in: deployment) : verified
    if !built.isNew {
      keptEdits = built.edits
      try await trees.keepCurrent(
        verified, except: built.generated, isEdited: built.edits != nil, in: deployment)
    }
    if let hidden { await provide(hidden) }
    return .built(isNew: built.isNew)
  }

  /// It leaves `error` as it is, since the full disk is the result if no kept tree serves.
  private mutating func reuseKeptTree(_ trees: TreeSwitcher, allowsEdits: Bool, in deployment: Deployment)
    async -> Event
  {
    guard let root, let offer = machine.offer, let failure = error.map({ ClientFailure($0) }) else {
      return .treeUnusable
    }
    let found = try? await building(trees) {
      try await $0.reuse(root, allowsEdits: allowsEdits, in: deployment)
    }
    if case .edited(let edits) = found { return .treeEdited(edits) }
    guard case .tree(let tree, var result, let kept) = found else { return .treeUnusable }
    let reason = failure.cause == .diskFull ? "\(trees.path) is full" : failure.detail
    let state = allowsEdits ? " with its edits" : ""
    driver.observer.warn("\(reason), so the pull takes the kept tree of \(offer.content.name)\(state)")
    let verified = TreeSeal(offer, root: root, isArchive: kept.isArchive, publisher: kept.publisher)
    result.version = verified.version
    seal = verified
    reused = (tree, allowsEdits)
    pulled = result
    return .built(isNew: true)
  }

  private mutating func switchTo(_ next: TreeSeal, _ trees: TreeSwitcher, in deployment: Deployment)
    async throws -> Event
  {
    let event = try await trees.handingOverDatabases(in: deployment) {
      if let proven { return try await trees.switchTo(proven, as: next, in: deployment) }
      guard let (tree, allowsEdits) = reused else {
        return try await trees.switchToNext(
          next, excludedFiles: excludedFiles, comparesChangeTimes: !trees.hasCheck, in: deployment)
      }
      return try await trees.switchToKept(tree, as: next, allowsEdits: allowsEdits, in: deployment)
    }
    proven = nil
    if case .treeEdited(let edits) = event {
      needsNewTree = true
      driver.observer.warn("\(next.offer.content.name) has changed since its verification (\(edits))")
    } else {
      noteSwitch()
      // With a command, the survey runs beside it.
      if !machine.settings.hasExec { await surveyDatabases() }
    }
    return event
  }

  private mutating func noteSwitch() {
    hasSwitched = true
    formerTree = machine.live.current.flatMap { TreeName($0.name.utf8) }
  }

  /// Looks at the latest tree before the live one, in which the old process has run until `--exec`.
  private mutating func carryLateFiles(in deployment: Deployment) async {
    let latest = await FileThreads.run { try? deployment.deployedTrees().first { $0 != deployment.current } }
    guard let tree = formerTree ?? latest else { return }
    let isFirstLook = formerTree.take() != nil
    await trees.carryLateFiles(of: tree, isFirstLook: isFirstLook, in: deployment)
  }

  private var currentTree: DeployedTree? {
    guard let current = machine.live.current,
      let root = seal?.root ?? current.offer.content.root
    else { return nil }
    let (place, version) = (
      Deployment.path(of: current.name, in: driver.site.path), current.offer.content.version
    )
    return DeployedTree(
      path: PathText.resolved(place) ?? place, version: version > 0 ? version : nil, root: root,
      isNew: hasSwitched)
  }

  // MARK: Commands

  private mutating func activate(_ trees: TreeSwitcher, in deployment: Deployment) async throws -> Event {
    let name = await FileThreads.run { deployment.current }
    // The round may have built a tree that has not switched.
    if !hasSwitched, seal?.offer.content != machine.live.current?.offer.content { seal = nil }
    if seal == nil, let name { seal = await FileThreads.run { TreeSeal(of: name, at: deployment.path) } }
    if currentTree == nil, let name, let offer = machine.live.current?.offer {
      // The last resort may be a tree without a seal, whose root only its files can tell.
      let found = try await trees.scan(deployment.path(of: name), isArchive: false).tree.root
      seal = TreeSeal(offer, root: found, isArchive: false, publisher: nil)
    }
    guard let name, let tree = currentTree else { return .commandInterrupted("the current tree is unknown") }
    if !hasSwitched, let failure = machine.retries.postponed?.message {
      driver.observer.warn("\(failure); running \(machine.settings.name(of: .exec)) for the live tree again")
    }
    let round = self
    async let survey: Void = round.surveyDatabases()
    let commands: [DeploymentSettings.Command] = machine.settings.hasHealth ? [.exec, .health] : [.exec]
    let flags = commands.map(machine.settings.name(of:)).joined(separator: " or ")
    let end = try await run(.exec, of: machine.live.content, named: flags, on: tree)
    if case .done = end, !machine.live.isOnTrial {
      try await FileThreads.run { try deployment.noteActivation(of: name) }
    }
    await survey
    guard case .commandFailed(let reason) = end else { return end }
    if machine.settings.recovery != .stay { try await Task.sleep(for: Self.shutdownNotice) }
    // The result tells only of the command for the pulled tree.
    let isTarget = machine.target.content == machine.live.current?.offer.content
    if pulled == nil || machine.activation.execFailure != nil || !isTarget {
      driver.observer.warn("\(machine.settings.execSubject) failed for \(tree.path) (\(reason))")
    }
    return end
  }
}
