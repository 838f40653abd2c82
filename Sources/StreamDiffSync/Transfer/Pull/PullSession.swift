import StreamDiffCore
import Synchronization

/// Brings a keyspace into an open destination, in one call if the server follows a `PullRequest`.
///
///     hello ─┬─ equal roots
///            ├─ patches ──────────▶ layers ─▶ guard ─▶ write
///            └─ comparison ─▶ outline ──────▶ guard ─▶ write
///
/// A patch that cannot be used, or that leaves out some files, leads to a second call, which compares. Without an outline or
/// a whole patch, the guard makes a comparison of its own first. A directory with files that no pull has written first asks
/// for patches in a call that leaves them out.
final class PullSession: Sendable {
  struct Outcome: Sendable {
    /// Whether the roots were equal before this pull wrote anything.
    var isEqual = false
    var patches = 0
    /// Why the patches that the server sent were not used.
    var patchFailure: String?
    /// Why the pull has fetched much by comparison.
    var patchFallback: String?
  }

  /// A disk became full while it also held decoded patches. The pull begins again without them.
  struct PatchesTookSpace: Error {
    let cause: FileError
  }

  private struct State {
    var outcome = Outcome()
    var isSingleRound: Bool
    /// Whether the current call has announced patches.
    var hadPatches = false
    /// The guard's refusal of decoded patches that are trusted. The trust covers no other content.
    var waived: SyncLocalError?
    var clearance: Clearance?
  }

  private let sink: LocalSink
  private let gate: PullGate
  private let progress: PullProgress
  private let rules: PullRules
  private let options: SyncOptions
  private let client: any PullClient
  private let assumption: KeyspaceAssumption
  private let patches: PullPatches
  private let state: Mutex<State>

  /// - Parameters:
  ///   - assumption: what `sink` was opened for.
  ///   - patchFailure: why an earlier session of this pull could not use patches. This one then takes none.
  init(
    into sink: LocalSink, _ rules: PullRules, options: SyncOptions, assuming assumption: KeyspaceAssumption,
    from client: any PullClient, patchFailure: PullPatches.Failure?
  ) {
    self.sink = sink
    self.rules = rules
    self.options = options
    self.assumption = assumption
    self.client = client
    progress = PullProgress(into: sink, options.meter)
    gate = PullGate(sink, progress)
    patches = PullPatches(into: sink, without: rules.exclusions, options: options, failure: patchFailure)
    // The server reports rejected settings only after the seal.
    state = Mutex(State(isSingleRound: options.tuning.requestedSettings.isEmpty))
  }

  /// Whether the destination may have changed.
  var hasPassedGuard: Bool { gate.isOpen }

  var reading: ProgressReading {
    progress.reading(hasPassedGuard: gate.isOpen, wantsPatches: patches.isWanted)
  }

  /// An empty destination has nothing to guard, and a file of NDJSON has no renames.
  private var needsPlan: Bool { sink.before.tree.count > 0 && (rules.isGuarded || sink.kind == .directory) }

  /// Fails before any write if the server refutes the assumption.
  func run() async throws -> Outcome {
    let entire = PatchBase(sink, without: rules.exclusions)
    var isDone = false
    if patches.isWanted,
      let reduced = await FileThreads.run({ [self] in
        try? PatchBase(reducing: sink, without: rules.exclusions)
      })
    {
      isDone = try await callForPatches(over: reduced)
    }
    if !isDone, sink.hasPartialFiles {
      isDone = try await callForPatches(over: entire)
      // The saved beginning of the patches was damaged, or the keyspace has changed.
      if !isDone, state.withLock(\.hadPatches) { isDone = try await callForPatches(over: entire) }
      // The server would leave the pieces of partial files out of its outline, which would hide renames.
      if !isDone, !gate.isOpen { isDone = try await guardSeparately() }
    }
    while !isDone { isDone = try await call(over: entire) }
    var outcome = state.withLock { $0.outcome }
    (outcome.patchFailure, outcome.patchFallback) = (patches.failure, patches.notableFallback)
    return outcome
  }

  /// - Returns: whether the destination is complete.
  private func call(over base: PatchBase) async throws -> Bool {
    var options = await options(over: base, wantsOutline: needsPlan)
    options.handshake = options.handshake.followed { try await self.greet($0, over: base, from: $1) }
    let report = try await client.pull(into: gate, options: options)
    if report.hasLeft {
      guard state.withLock(\.hadPatches) else { return try await guardSeparately() }
      return try await writeDecoded()
    }
    switch report.outcome {
    case .equal: state.withLock { $0.outcome.isEqual = true }
    case .sealed, .compared: break
    case .differs(_, let rounds, _):
      guard rounds == SyncLimits.rounds || !state.withLock({ exchange(&$0.isSingleRound, with: false) })
      else {
        return false
      }
      throw ClientFailure(
        .verification, "the destination differs from \(options.keyspace) after three rounds")
    }
    return true
  }

  // MARK: The guard

  /// - Returns: whether the destination is equal to the keyspace.
  private func guardSeparately() async throws -> Bool {
    try await assumption.confirm()
    guard needsPlan else {
      gate.open()
      return false
    }
    let plan = try await findPlan()
    try admit(plan)
    state.withLock { $0.outcome.isEqual = plan.isEqual }
    return plan.isEqual
  }

  private func findPlan() async throws -> PullPlan {
    let plan = try await PullPlan.find(
      for: sink.before, of: sink.kind, in: options.keyspace, without: rules.exclusions, isComplete: false,
      isGuarded: rules.isGuarded, from: client, options.handshake)
    options.meter.update(peer: plan.server)
    return plan
  }

  /// - Parameter keepsOldFiles: replaces no file before all are written, so that the patches still apply after a kill.
  private func admit(_ plan: PullPlan, keepsOldFiles: Bool = false) throws {
    do {
      if rules.isGuarded, state.withLock(\.waived) == nil { keep(try plan.judge(after: nil)) }
    } catch {
      sink.directory?.savedPatch?.remove()
      throw error
    }
    var changes = plan.expectedChanges
    if keepsOldFiles { changes.expendable = [] }
    sink.directory?.expect(changes)
    if plan.onlyAddsFiles { progress.expectOnlyAdditions() }
    gate.open()
  }

  private func keep(_ clearance: Clearance) {
    state.withLock { $0.clearance = clearance }
    sink.directory?.admit(clearance)
  }

  private func emptyPlan(towards root: Digest) -> PullPlan {
    guard let hello = options.meter.peer else { preconditionFailure("a plan precedes the hello") }
    return PullPlan(outlining: sink.before, of: sink.kind, towards: hello, root: root)
  }

  // MARK: Patches

  /// Offers the root of `base`, and ends the call if the server begins to compare.
  /// - Returns: whether the destination is complete.
  private func callForPatches(over base: PatchBase) async throws -> Bool {
    guard patches.isWanted, !gate.isOpen else { return false }
    var options = await options(over: base, wantsOutline: false)
    options.handshake = options.handshake.followed { [self] hello, transport in
      let root = try await check(hello)
      if root == base.content.tree.root { return .accept }
      if root != sink.before.tree.root {
        _ = try await receivePatches(after: hello, root, over: base, transport)
      }
      return .leave
    }
    let report = try await client.pull(into: ComparedSink(compared: base.content), options: options)
    guard report.hasLeft else {
      guard base.isReduced else { return false }
      return try await write(
        PullPatches.Decoded(content: base.content, patches: 0, target: base.content.tree.root))
    }
    return try await writeDecoded()
  }

  private func receivePatches(
    after hello: Hello, _ root: Digest, over base: PatchBase, _ transport: any SyncTransport
  ) async throws -> Bool {
    guard !gate.isOpen || hello.pullResponse?.patchSizes.isEmpty != false else {
      throw SyncProtocolError(.protocolViolation, "the server sent patches that were not requested")
    }
    let hadPatches =
      gate.isOpen ? false : try await patches.receive(after: hello, root, over: base, from: transport)
    state.withLock { $0.hadPatches = hadPatches }
    return hadPatches
  }

  /// - Returns: whether the destination is complete.
  private func writeDecoded() async throws -> Bool {
    guard let decoded = patches.takeDecoded() else { return false }
    return try await write(decoded)
  }

  /// Lets the guard decide about all that the pull will change, also after a partial patch.
  /// - Returns: `false` if the keyspace has changed since the patches were made.
  private func passGuard(_ decoded: PullPatches.Decoded) async throws -> Bool {
    guard needsPlan else { return true }
    guard decoded.content.tree.root == decoded.target else {
      let plan = try await findPlan()
      guard plan.position.content.root == decoded.target || plan.server?.versionRoot == decoded.target else {
        return false
      }
      try admit(plan, keepsOldFiles: decoded.fitsBesideOldFiles)
      return true
    }
    let plan = try await FileThreads.run { [self] () throws in
      var plan = emptyPlan(towards: decoded.target)
      try decoded.content.forEachDifference { operations in
        try plan.add(operations.compactMap { ChangeOutline.Change($0, in: sink.kind) })
      }
      try plan.finishOutline(isGuarded: rules.isGuarded)
      return plan
    }
    if plan.leavesFiles { await waiveGuardIfTrusted(plan) }
    try await FileThreads.run { [self] () throws in try admit(plan, keepsOldFiles: decoded.fitsBesideOldFiles)
    }
    return true
  }

  /// A refusal would discard the decoded patches, and the pull that follows the trust would fetch them again.
  private func waiveGuardIfTrusted(_ plan: PullPlan) async {
    guard rules.isGuarded, let trusts = rules.trustsVersion, options.meter.peer?.servedVersion != nil else {
      return
    }
    do { _ = try plan.judge(after: nil) } catch {
      guard (try? await trusts(Set(plan.changes.filter(\.isDeletion).map(\.path)))) == true else { return }
      state.withLock { $0.waived = error }
      (try? Clearance(trusting: plan.change, except: ChangePlan(isDirectory: true))).map(keep)
    }
  }

  /// - Returns: whether the destination is complete.
  private func write(_ decoded: PullPatches.Decoded) async throws -> Bool {
    if try await guardAndWrite(decoded) { return true }
    if let refusal = state.withLock(\.waived) { throw refusal }
    return false
  }

  private func guardAndWrite(_ decoded: PullPatches.Decoded) async throws -> Bool {
    options.meter.stage.begin(.comparing)
    guard try await passGuard(decoded) else {
      patches.restart()
      return false
    }
    progress.beginWriting(decoded.fileBytes)
    gate.open()
    let (meter, isWhole) = (options.meter, decoded.content.tree.root == decoded.target)
    do {
      let root = try await decoded.content.write(to: gate, kind: sink.kind, meter: meter).tree.root
      guard root == decoded.target || !isWhole else {
        patches.fail(after: ClientFailure(.failed, "some entries need another round"))
        return false
      }
    } catch let failure as LayeredSource.ReadFailure {
      patches.fail(after: failure.cause)
      return false
    } catch let error as FileError where error.code == .noSpace {
      throw PatchesTookSpace(cause: error)
    }
    guard decoded.patches > 0 else { return true }
    meter.reusedBytes.add(max(0, Int(meter.plainBytes.value) - Int(meter.payloadBytes.value)))
    state.withLock { $0.outcome.patches = decoded.patches }
    return isWhole
  }

  // MARK: The handshake

  /// The options of a call whose patches would start at `base`.
  private func options(over base: PatchBase, wantsOutline: Bool) async -> SyncOptions {
    let requestPatches = await FileThreads.run { [patches] in patches.requester(over: base) }
    var options = options
    options.handshake.answer = { try $0.answer(from: base.content) }
    options.handshake.completeHello = { [self] hello in
      var request = PullRequest(
        wantsOutline: wantsOutline && !gate.isOpen, takesPatches: !gate.isOpen,
        isSingleRound: state.withLock(\.isSingleRound))
      requestPatches(&request)
      hello.pullRequest = request
    }
    return options
  }

  /// - Returns: the server's root.
  private func check(_ hello: Hello) async throws -> Digest {
    try hello.check(is: .sender, of: options.keyspace, kind: sink.kind)
    guard let root = hello.root else {
      throw SyncProtocolError(.protocolViolation, "the server's hello has no root")
    }
    state.withLock(\.clearance).map { keep($0.towards(ChangePlan.Target(root, within: hello.completeRoot))) }
    progress.greeted(by: hello, hasPassedGuard: gate.isOpen)
    try await assumption.check(hello, sharesRoot: root == sink.before.tree.root)
    return root
  }

  private func greet(_ hello: Hello, over base: PatchBase, from transport: any SyncTransport) async throws
    -> Handshake.Verdict
  {
    let root = try await check(hello)
    if try await receivePatches(after: hello, root, over: base, transport) { return .leave }
    guard !gate.isOpen, root != sink.before.tree.root else { return .accept }
    guard needsPlan else {
      gate.open()
      return .accept
    }
    guard hello.pullResponse != nil else { return .leave }
    let plan = Mutex(emptyPlan(towards: root))
    return .acceptAfterOutline { [self] part in
      progress.add(part)
      try plan.withLock { plan in
        try plan.add(part.changes)
        guard part.isLast else { return }
        try plan.finishOutline(isGuarded: rules.isGuarded)
        try admit(plan)
      }
    }
  }
}
