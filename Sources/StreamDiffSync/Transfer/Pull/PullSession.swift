import StreamDiffCore
import Synchronization

/// Brings a keyspace into an open destination, in one call if the server follows a `PullRequest`.
///
///     hello ─┬─ equal roots
///            ├─ patches ──────────▶ layers ─▶ guard ─▶ write
///            └─ comparison ─▶ outline ──────▶ guard ─▶ write
///
/// A patch that cannot be used leads to a second call, which compares. Without an outline the guard makes a comparison of
/// its own first. A directory with files that no pull has written first asks for patches in a call that leaves them out.
final class PullSession: Sendable {
  struct Outcome: Sendable {
    /// Whether the roots were equal before this pull wrote anything.
    var isEqual = false
    var patches = 0
    /// Why the patches that the server sent were not used.
    var patchFailure: String?
  }

  /// A disk became full while it also held decoded patches. The pull begins again without them.
  struct PatchesTookSpace: Error {
    let cause: FileError
  }

  private struct State {
    var outcome = Outcome()
    var takesPatches: Bool
    var isSingleRound: Bool
    /// The result of the patches that the current call has read, and their number.
    var decoded: Result<(content: LayeredSource, patches: Int), any Error>?
  }

  private let sink: LocalSink
  private let gate: PullGate
  private let rules: PullRules
  private let options: SyncOptions
  private let client: any PullClient
  private let assumption: KeyspaceAssumption
  private let state: Mutex<State>

  /// - Parameters:
  ///   - assumption: what `sink` was opened for.
  ///   - patchFailure: why an earlier session of this pull could not use patches. This one then takes none.
  init(
    into sink: LocalSink, _ rules: PullRules, options: SyncOptions, assuming assumption: KeyspaceAssumption,
    from client: any PullClient, patchFailure: String?
  ) {
    self.sink = sink
    self.rules = rules
    self.options = options
    self.assumption = assumption
    self.client = client
    gate = PullGate(sink)
    let settings = options.tuning.requestedSettings
    let never = Setting(name: Tunable.delta.rawValue, value: AdaptationSettings.DeltaChoice.never.rawValue)
    // The server reports rejected settings only after the seal.
    state = Mutex(
      State(
        outcome: Outcome(patchFailure: patchFailure),
        takesPatches: patchFailure == nil && !settings.contains(never), isSingleRound: settings.isEmpty))
  }

  /// Whether the destination may have changed.
  var hasPassedGuard: Bool { gate.isOpen }

  /// An empty destination has nothing to guard, and a file of NDJSON has no renames.
  private var needsPlan: Bool { sink.before.tree.count > 0 && (rules.isGuarded || sink.kind == .directory) }

  /// Fails before any write if the server refutes the assumption.
  func run() async throws -> Outcome {
    // The server would leave the pieces of partial files out of its outline, which would hide renames.
    var isDone = sink.hasPartialFiles ? try await guardSeparately() : try await callWithoutLocalFiles()
    while !isDone { isDone = try await call() }
    return state.withLock { $0.outcome }
  }

  /// - Returns: whether the destination is complete.
  private func call() async throws -> Bool {
    var options = options
    options.handshake = options.handshake.followed(by: greet)
    options.handshake.completeHello = { $0.pullRequest = self.request }
    let report = try await client.pull(into: gate, options: options)
    if report.hasLeft {
      switch state.withLock({ $0.decoded.take() }) {
      case nil: return try await guardSeparately()
      case .success(let decoded): return try await write(decoded.content, patches: decoded.patches)
      case .failure(let cause): return fallBack(after: cause)
      }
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
    let plan = try await PullPlan.find(
      for: sink.before, of: sink.kind, in: options.keyspace, without: rules.exclusions, isComplete: false,
      isGuarded: rules.isGuarded, from: client, options.handshake)
    options.meter.update(peer: plan.server)
    try admit(plan)
    state.withLock { $0.outcome.isEqual = plan.isEqual }
    return plan.isEqual
  }

  private func admit(_ plan: PullPlan) throws {
    if rules.isGuarded { try plan.check() }
    if case .directory(let directory) = sink { directory.expect(plan.expectedChanges) }
    gate.open()
  }

  private func emptyPlan(towards content: KeyspacePosition) -> PullPlan {
    PullPlan(outlining: sink.before, of: sink.kind, towards: content)
  }

  // MARK: Patches

  /// Whether the next call asks for patches. They cannot be limited to selected paths.
  private func takesPatches(_ state: State) -> Bool {
    state.takesPatches && !gate.isOpen && rules.exclusions.selection == nil && sink.before.tree.count > 0
  }

  /// Offers the root of the files that the last pull has left, and ends the call if the server begins to compare.
  /// - Returns: whether the destination is complete.
  private func callWithoutLocalFiles() async throws -> Bool {
    guard state.withLock({ takesPatches($0) }),
      let base = await FileThreads.run({ [self] in try? PatchBase(reducing: sink, without: rules.exclusions) }
      )
    else { return false }
    var options = options
    options.handshake = options.handshake.followed { [self] hello, transport in
      let root = try await check(hello)
      if root == base.content.tree.root { return .accept }
      if root != sink.before.tree.root {
        _ = try await receivePatches(after: hello, root, over: base, transport)
      }
      return .leave
    }
    options.handshake.completeHello = { [self] in
      $0.pullRequest = request
      $0.pullRequest?.wantsOutline = false
    }
    let report = try await client.pull(into: ComparedSink(compared: base.content), options: options)
    switch state.withLock({ $0.decoded.take() }) {
    case nil: return report.hasLeft ? false : try await write(base.content, patches: 0)
    case .success(let decoded): return try await write(decoded.content, patches: decoded.patches)
    case .failure(let cause):
      // The sender may know the root of the entire destination.
      if cause is PatchBase.UnsuitablePath { state.withLock { $0.takesPatches = true } }
      return fallBack(after: cause)
    }
  }

  /// - Returns: whether the hello announces patches. Their result is then in `State.decoded`.
  private func receivePatches(
    after hello: Hello, _ root: Digest, over base: PatchBase, _ transport: any SyncTransport
  ) async throws -> Bool {
    guard let sizes = hello.pullResponse?.patchSizes, !sizes.isEmpty else { return false }
    let content = try await decodePatches(of: sizes, over: base, leadingTo: root, from: transport)
    state.withLock { $0.decoded = content.map { ($0, sizes.count) } }
    return true
  }

  /// Reads the rest of the call. A broken connection is thrown as it is, so that the client connects again.
  private func decodePatches(
    of sizes: [UInt64], over base: PatchBase, leadingTo root: Digest, from transport: any SyncTransport
  ) async throws -> Result<LayeredSource, any Error> {
    guard state.withLock({ exchange(&$0.takesPatches, with: false) }), !gate.isOpen,
      sizes.count <= PatchStream.maximumPatches
    else { throw SyncProtocolError(.protocolViolation, "the server sent patches that were not requested") }
    let decoder = PatchChainDecoder(
      over: base.content, kind: sink.kind, sizes: sizes, readsAhead: true,
      checkKey: base.check)
    while true {
      let part: [UInt8]?
      do { part = try await PatchStream.next(from: transport, meter: options.meter) } catch {
        guard error is SyncProtocolError else {
          _ = fallBack(after: error)
          throw error
        }
        return .failure(error)
      }
      do {
        guard let part else { return .success(try decoder.finish(expecting: root)) }
        try await withTaskCancellationHandler {
          try await FileThreads.run { () throws in try decoder.decode(part) }
        } onCancel: {
          decoder.cancel()
        }
      } catch {
        return .failure(error)
      }
    }
  }

  /// - Returns: whether the destination is complete.
  private func write(_ content: LayeredSource, patches: Int) async throws -> Bool {
    let tree = content.tree
    if needsPlan {
      try await FileThreads.run { [self] () throws in
        var plan = emptyPlan(towards: tree.position)
        try content.forEachDifference { operations in
          try plan.add(operations.compactMap { ChangeOutline.Change($0, in: sink.kind) })
        }
        try plan.finishOutline(isGuarded: rules.isGuarded)
        try admit(plan)
      }
    }
    gate.open()
    let meter = options.meter
    do {
      guard try await content.write(to: gate, meter: meter).tree.root == tree.root else {
        return fallBack(after: ClientFailure(.failed, "some entries need another round"))
      }
    } catch let failure as LayeredSource.ReadFailure {
      return fallBack(after: failure.cause)
    } catch let error as FileError where error.code == .noSpace {
      throw PatchesTookSpace(cause: error)
    }
    guard patches > 0 else { return true }
    meter.reusedBytes.add(max(0, Int(meter.plainBytes.value) - Int(meter.payloadBytes.value)))
    state.withLock { $0.outcome.patches = patches }
    return true
  }

  /// - Returns: false, because the destination is not complete.
  private func fallBack(after cause: any Error) -> Bool {
    if cause is PatchBase.UnsuitablePath { return false }
    state.withLock { $0.outcome.patchFailure = ClientFailure(cause).detail }
    return false
  }

  // MARK: The handshake

  private var request: PullRequest {
    state.withLock { state in
      PullRequest(
        wantsOutline: needsPlan && !gate.isOpen,
        takesPatches: takesPatches(state),
        isSingleRound: state.isSingleRound)
    }
  }

  /// - Returns: the server's root.
  private func check(_ hello: Hello) async throws -> Digest {
    try hello.check(is: .sender, of: options.keyspace, kind: sink.kind)
    guard let root = hello.root else {
      throw SyncProtocolError(.protocolViolation, "the server's hello has no root")
    }
    try await assumption.check(hello, sharesRoot: root == sink.before.tree.root)
    return root
  }

  @Sendable private func greet(_ hello: Hello, from transport: any SyncTransport) async throws
    -> Handshake.Verdict
  {
    let root = try await check(hello)
    let base = PatchBase(sink, without: rules.exclusions)
    if try await receivePatches(after: hello, root, over: base, transport) { return .leave }
    guard !gate.isOpen, root != sink.before.tree.root else { return .accept }
    guard needsPlan else {
      gate.open()
      return .accept
    }
    guard hello.pullResponse != nil else { return .leave }
    let content = KeyspacePosition(
      root: root, entries: Int(clamping: hello.entries), bytes: Int(clamping: hello.bytes))
    let plan = Mutex(emptyPlan(towards: content))
    return .acceptAfterOutline { [self] part in
      try plan.withLock { plan in
        try plan.add(part.changes)
        guard part.isLast else { return }
        try plan.finishOutline(isGuarded: rules.isGuarded)
        try admit(plan)
      }
    }
  }
}
