import StreamDiffCore
import Synchronization

/// Performs the actions of a `PullRoute` for one scan of the destination, and holds what one action leaves for the next.
///
/// The actions that need the open call run in the hooks of its handshake.
final class PullSession: Sendable {
  struct Outcome: Sendable {
    /// Whether the roots were equal in the last call.
    var isEqual: Bool = false
    var patches: Int = 0
    /// Why the patches that the server sent were not used.
    var patchFailure: String?
    /// Why the pull has fetched much by comparison.
    var patchFallback: String?
  }

  private struct Work {
    var decoded: PullPatches.Decoded?
    var plan: PullPlan?
  }

  private let route: AsyncCondition<PullRoute>
  private let sink: LocalSink
  private let gate: PullGate
  private let progress: PullProgress
  private let rules: PullRules
  private let deployed: (any ReplacedTree)?
  private let options: ReceiverOptions
  private let client: any PullClient
  private let assumption: KeyspaceAssumption
  private let patches: PullPatches
  private let work: Mutex<Work> = Mutex(Work())

  /// - Parameters:
  ///   - route: its next action is the scan, which `sink` has made.
  ///   - assumption: what `sink` was opened for.
  init(
    along route: AsyncCondition<PullRoute>, into sink: LocalSink, _ rules: PullRules,
    replacing deployed: (any ReplacedTree)?, options: ReceiverOptions,
    assuming assumption: KeyspaceAssumption,
    from client: any PullClient
  ) {
    self.route = route
    self.sink = sink
    self.rules = rules
    self.deployed = deployed
    self.options = options
    self.assumption = assumption
    self.client = client
    progress = PullProgress(into: sink, options.meter)
    gate = PullGate(sink, progress)
    patches = PullPatches(into: sink, options: options, decodesAhead: client.decodesAhead)
  }

  /// Whether the destination may have changed.
  var hasPassedGuard: Bool { gate.isOpen }

  var reading: ProgressReading {
    progress.reading(hasPassedGuard: gate.isOpen, wantsPatches: route.withLock(\.wantsPatches))
  }

  private var action: PullRoute.Action { route.withLock(\.action) }

  /// An empty destination has nothing to guard, and a file of NDJSON has no renames.
  private var needsPlan: Bool {
    sink.before.hasUnopenedFiles || sink.before.tree.count > 0 && (rules.isGuarded || sink.kind == .directory)
  }

  /// Fails before any write if the server refutes the assumption.
  func run() async throws -> Outcome {
    let entire = PatchBase(sink, without: rules.exclusions)
    let reduced = await FileThreads.run { [self] in
      options.tuning.refusesDeltas ? nil : try? PatchBase(reducing: sink, without: rules.exclusions)
    }
    var destination = PullRoute.Destination()
    destination.hasContent = sink.before.tree.count > 0
    destination.needsPlan = needsPlan
    destination.hasForeignFiles = reduced != nil
    destination.hasPartialFiles = sink.hasPartialFiles
    destination.isNextTree = rules.cache.next != nil
    destination.isScratchTree = rules.isGuarded && deployed?.currentTree != nil
    step(.scanned(destination))
    while true {
      switch action {
      case .call(let call): try await self.call(call, over: (call.base == .reduced ? reduced : nil) ?? entire)
      case .plan(let evidence): try await plan(from: evidence)
      case .judge: try await judge()
      case .write: try await write()
      case .finish(let end): return try outcome(of: end)
      case .scan, .receive, .fetch: preconditionFailure("the session is not ready for \(action)")
      }
    }
  }

  private func step(_ event: PullRoute.Event) { advance { $0.step(event) } }

  /// Changes the route, and gives the gate what the route then allows.
  private func advance(_ change: (inout PullRoute) -> Void) {
    let clearance = route.withLock { route in
      change(&route)
      return route.mayWrite ? route.clearance : nil
    }
    if let clearance { gate.open(with: clearance) }
  }

  private func outcome(of end: PullRoute.Outcome) throws -> Outcome {
    switch end {
    case .equal, .complete: break
    case .differs:
      throw ClientFailure(
        .verification, "the destination differs from \(options.keyspace) after three rounds")
    case .unsettled:
      throw ClientFailure(
        .unreachable,
        "\(options.keyspace) has changed each time that the deletion guard had passed it: pull again",
        isTransient: true)
    case .outOfSpace: throw FileError(.noSpace, "the destination has no space for the patches")
    }
    let route = route.withLock { $0 }
    let hasComparedMuch = options.meter.payloadBytes.value >= patches.receivedBytes + Fallback.notableBytes
    return Outcome(
      isEqual: end == .equal, patches: route.patches, patchFailure: route.patchFailure?.description,
      patchFallback: hasComparedMuch && !route.takesFirstCopy ? route.fallback?.description : nil)
  }

  // MARK: Calls

  private func call(_ call: PullRoute.Call, over base: PatchBase) async throws {
    work.withLock { $0 = Work() }
    let last = await FileThreads.run { [self] in
      call.takesPatches
        ? sink.directory?.lastPull?.load(at: base.content.tree.root, without: rules.exclusions) : nil
    }
    var options = options
    options.handshake = options.handshake.followed {
      try await self.greet($0, in: call, over: base, from: $1)
    }
    options.handshake.answer = { try $0.answer(from: base.content) }
    options.handshake.completeHello = { [self] hello in
      // The client repeats a call that has broken, and begins with this hello.
      if action.continuesCall { step(.broken) }
      var request = request(over: base)
      if request.takesPatches {
        request.lastRoot = last?.completeRoot
        request.isIntact = last?.isIntact ?? false
      }
      hello.pullRequest = request
    }
    let report =
      call.isOnlyForPatches
      ? try await client.pull(into: ComparedSink(compared: base.content), options: options)
      : try await client.pull(into: gate, options: options)
    switch (action, report.outcome) {
    case (.plan(.outline), _): step(.outlineMissing)
    case (.fetch, .equal):
      work.withLock { $0.decoded = PullPatches.Decoded(content: base.content, patches: 0) }
      step(.written(.equal))
    case (.fetch, .differs(_, let rounds, _)): step(.written(.differs(isFinal: rounds == SyncLimits.rounds)))
    case (.fetch, _): step(.written(.reachedTarget))
    default: break
    }
  }

  private func request(over base: PatchBase) -> PullRequest {
    let route = route.withLock { $0 }
    guard case .call(let call) = route.action else {
      return PullRequest(wantsOutline: false, takesPatches: false, isSingleRound: false)
    }
    var request = PullRequest(
      wantsOutline: call.wantsOutline, takesPatches: call.takesPatches, isSingleRound: call.isSingleRound)
    guard call.takesPatches else {
      request.fallback = route.takesFirstCopy ? nil : route.fallback
      return request
    }
    request.received = patches.position(over: base)
    request.follows = options.follows
    if route.takesFirstCopy {
      // A server without a first copy then answers as it does to any empty receiver.
      request.takesPatches = false
      request.firstCopyRoom = sink.spool.freeBytes + (request.received?.offset ?? 0)
      return request
    }
    request.takesPartialPatches = sink.kind == .directory
    request.answersQuestions = sink.kind == .directory && call.base == .entire
    return request
  }

  private func greet(
    _ hello: Hello, in call: PullRoute.Call, over base: PatchBase, from transport: any SyncTransport
  ) async throws
    -> Handshake.Verdict
  {
    // A timeout may have made the client repeat a call that the route was just leaving.
    guard case .call(let next) = action, next.base == call.base,
      next.isOnlyForPatches == call.isOnlyForPatches
    else {
      throw ClientFailure(.failed, "a call has timed out at its end: pull again").caused(by: .outage)
    }
    try hello.check(is: .sender, of: options.keyspace, kind: sink.kind)
    guard let root = hello.root else {
      throw SyncProtocolError(.protocolViolation, "the server's hello has no root")
    }
    progress.greeted(by: hello, hasPassedGuard: gate.isOpen)
    try await assumption.check(hello, sharesRoot: root == sink.before.tree.root)
    var greeting = PullRoute.Greeting(
      ChangePlan.Target(root, within: hello.completeRoot), try offer(in: hello, over: base))
    greeting.isAtBase = root == base.content.tree.root
    greeting.isAtDestination = root == sink.before.tree.root
    step(.greeted(greeting))
    if action != .receive { await FileThreads.run { [patches] in patches.leaveTree() } }
    switch (action, hello.pullResponse) {
    case (.fetch, _): return .accept
    case (.plan(.outline), _):
      work.withLock { $0.plan = PullPlan(outlining: sink.before, of: sink.kind, towards: hello, root: root) }
      return .acceptAfterOutline { try await self.take($0) }
    case (.receive, let response?):
      switch try await patches.receive(response, leadingTo: root, over: base, from: transport) {
      case .decoded(let decoded):
        work.withLock { $0.decoded = decoded }
        let isWhole = decoded.content.tree.root == root
        step(.decoded(patches: decoded.patches, isWhole: isWhole, sharesDisk: decoded.sharesDisk))
      case .unusable(let fault): step(.unusable(fault))
      }
    default: if route.withLock(\.patchFailure) != nil { patches.discard() }
    }
    return .leave
  }

  private func offer(in hello: Hello, over base: PatchBase) throws -> PullRoute.Greeting.Offer {
    guard let response = hello.pullResponse, !response.patchSizes.isEmpty else {
      return .comparison(hello.pullResponse?.fallback)
    }
    guard route.withLock(\.wantsPatches) else {
      throw SyncProtocolError(.protocolViolation, "the server sent patches that were not requested")
    }
    return .patches(isContinued: patches.continues(with: response, over: base), rest: response.fallback)
  }

  // MARK: The plan

  private func take(_ outline: ChangeOutline) async throws {
    progress.add(outline)
    let plan = try await FileThreads.run { [self] () throws in
      try work.withLock { work in
        try work.plan?.add(outline.changes)
        guard outline.isLast else { return PullPlan?.none }
        try work.plan?.finishOutline(isGuarded: rules.isGuarded)
        return work.plan
      }
    }
    guard let plan else { return }
    try await adopt(plan, from: .outline)
    if action == .judge(.outline) { try await judge() }
  }

  private func plan(from evidence: PullRoute.Evidence) async throws {
    if options.meter.stage.reading.activity != .comparing { options.meter.stage.begin(.comparing) }
    if evidence == .layers { return try await adopt(try await planFromLayers(), from: evidence) }
    try await assumption.confirm()
    let content =
      evidence == .currentTree ? try await deployed?.readCurrentTree(like: rules) ?? .nothing : sink.before
    // The guard has judged a scratch tree's target already.
    let isJudged = rules.isGuarded && (evidence == .currentTree || deployed?.currentTree == nil)
    let plan = try await PullPlan.find(
      for: content, of: sink.kind, in: options.keyspace, without: rules.exclusions, isComplete: false,
      isGuarded: isJudged, from: client, options.handshake)
    options.meter.update(peer: plan.server)
    if let partial = work.withLock(\.decoded) {
      let kept = try await partial.keepingUnfinishedRenames(of: plan, in: content, options.keyspace, client)
      work.withLock { $0.decoded = kept }
    }
    try await adopt(plan, from: evidence)
  }

  private func planFromLayers() async throws -> PullPlan {
    guard let content = work.withLock(\.decoded)?.content, let hello = options.meter.peer else {
      preconditionFailure("no patches were decoded")
    }
    return try await FileThreads.run { [self] () throws in
      var plan = PullPlan(outlining: sink.before, of: sink.kind, towards: hello, root: content.tree.root)
      try content.forEachDifference { operations in
        try plan.add(operations.compactMap { ChangeOutline.Change($0, in: sink.kind) })
      }
      try plan.finishOutline(isGuarded: rules.isGuarded)
      return plan
    }
  }

  private func adopt(_ plan: PullPlan, from evidence: PullRoute.Evidence) async throws {
    if !gate.isOpen {
      try plan.checkScan()
      if let refusal = try await plan.refusalOfForeignFiles(in: options.keyspace, from: client) {
        patches.discard()
        throw refusal
      }
    }
    work.withLock { $0.plan = plan }
    if evidence != .currentTree, needsPlan {
      var changes = await FileThreads.run { plan.expectedChanges }
      // If no file is replaced before all are written, the patches still apply after a kill.
      if work.withLock(\.decoded)?.fitsBesideOldFiles == true { changes.expendable = [] }
      sink.directory?.expect(changes)
      if plan.onlyAddsFiles { progress.expectOnlyAdditions() }
    }
    step(.planned(plan.target, isEqual: plan.isEqual))
  }

  private func judge() async throws {
    guard let plan = work.withLock({ $0.plan.take() }) else {
      preconditionFailure("there is no plan to judge")
    }
    var verdict = Clearance.unlimited
    do {
      if sink.kind == .plain ? rules.guards(keys: sink.before.tree.count) : rules.isGuarded {
        verdict = try await plan.judge(after: route.withLock(\.clearance), replacing: deployed)
      }
    } catch let refusal as SyncLocalError {
      patches.discard()
      throw refusal
    }
    advance { $0.pass(with: verdict) }
  }

  // MARK: Patches

  private func write() async throws {
    guard let decoded = work.withLock({ exchange(&$0, with: Work()) }).decoded else {
      preconditionFailure("no patches were decoded")
    }
    progress.beginWriting(decoded.fileBytes)
    let meter = options.meter
    do {
      let root = try await decoded.content.write(to: gate, kind: sink.kind, meter: meter).tree.root
      if decoded.patches > 0 { meter.countDecodedPatches() }
      step(.written(root == decoded.content.tree.root ? .reachedTarget : .differs(isFinal: false)))
    } catch let failure as LayeredSource.ReadFailure {
      step(.unusable(.lasting(Fallback(patchError: failure.cause))))
    }
  }
}

extension SessionTuning {
  /// Whether a pull has asked for `--delta never`, which also turns patches off.
  var refusesDeltas: Bool {
    requestedSettings.contains(
      Setting(name: Tunable.delta.rawValue, value: AdaptationSettings.DeltaChoice.never.rawValue))
  }
}
