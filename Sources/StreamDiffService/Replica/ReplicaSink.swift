import DequeModule
public import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport

/// Sends the operations of a session through the replica's log: gathers runs into commands of about 1 MiB, and keeps a few
/// of them in flight, in order. `BulkProposal` splits and delays them if the links to the members are slow.
public final class ReplicaSink: SyncSink {
  public typealias Done = @Sendable (Result<AppliedRun, any Error>) -> Void

  /// Operation bytes in one command.
  private static let commandBytes = 1 << 20
  /// The bytes in flight while commands share syncs: enough to fill one.
  private static let sharingBytes: Int = 10 << 20
  /// Commands in flight: one being synced, one being applied, two that wait so that neither idles. With packs, the pieces of
  /// further ones are being written.
  ///
  /// A distant quorum needs more. Only proposed commands raise the limit, so the `BulkWindow` bounds the excess of all sessions.
  private func commandLimit(_ state: State) -> Int {
    let forDistance = replica.bulk?.window.bytesForDistance ?? 0
    // Most of a small command's cost is fixed, so fewer of them carry more of a stream's patches.
    if state.isStream, forDistance == 0, state.acceptedBytes < Self.commandBytes / 4 { return 2 }
    return (state.sharesSyncs || state.openSync != nil ? BatchFill.sharingCommands + 1 : placesPieces ? 8 : 4)
      + min(forDistance / Self.commandBytes, state.commandsInFlight - state.gathered.count)
  }

  private struct State {
    var waiting: Deque<Run> = []
    /// Commands in flight whose turn to be proposed has not come.
    var gathered: Deque<Gathered> = []
    var acceptedBytes = 0
    var commandsInFlight = 0
    /// Whether a command has left `waiting` and is not in the log yet.
    var isProposing = false
    var failure: (any Error)?
    /// Index of the entry that opened the session; zero where none did.
    var fence = LogIndex.zero
    /// Whether commands were applied since `keepWriter` last checked.
    var hasApplied = false
    /// Goes into the command with the last run of a patch.
    var mirrorPosition: MirrorPosition?
    var writesDraft = false
    /// See `SinkOpening.isStream`.
    var isStream: Bool = false
    var fillsBatches: Bool = false
    /// The bytes of all commands so far, and how many of the waiting runs may wait no longer.
    var gatheredBytes: Int = 0
    var flushedRuns: Int = 0
    /// When the next timer looks at the waiting runs.
    var wakeTime: Duration?
    /// The sync that further commands still join. Its commands stay in `gathered` until it is `nil`.
    var openSync: SharedSync?
    var sharesSyncs: Bool = false
  }

  private let replica: Replica
  private let keyspace: KeyspaceName
  private let kind: KeyspaceKind
  private let session: SessionID?
  private let placesPieces: Bool
  /// Tells that the client has given up. Commands that still wait for a slow quorum are dropped then.
  let isAbandoned: SharedClosure<@Sendable () -> Bool> = SharedClosure()
  let marker: PushMarker
  let patches = SinkPatches()
  /// The session's receiving task waits here for room.
  private let state = AsyncCondition(State())

  public init(replica: Replica, keyspace: KeyspaceName, kind: KeyspaceKind, session: SessionID?) {
    (self.replica, self.keyspace, self.kind, self.session) = (replica, keyspace, kind, session)
    placesPieces = kind == .directory && replica.store.usesPacks
    marker = PushMarker(replica: replica, keyspace: keyspace, kind: kind, session: session)
  }

  /// Passes a client's patch on to those who pull, and its origins to the patches for followers.
  var pushPatches: PushPatchHooks {
    var hooks = PushPatchHooks()
    let keeper = replica.patches
    hooks.traceOrigins = { [patches] in patches.patcher?.traceOrigins(in: keeper.spool) }
    hooks.earlierVersions = { [keyspace] in
      try keeper.store.view().earlierVersions(
        of: keyspace, unlessNewestIs: $0, reportingDamageTo: keeper.replica.status)
    }
    hooks.freeBytes = { keeper.freeBytes }
    hooks.spool = keeper.spool
    hooks.compared = { keeper.counts.count($0) }
    hooks.makeSpool = { keeper.makeSpool() }
    hooks.verified = { [patches] patch in
      keeper.receivedPush(failure: nil)
      if let patch, let keyspace = patches.keyspace { keeper.adopt(patch, in: keyspace) }
    }
    hooks.refused = { keeper.receivedPush(failure: $0) }
    return hooks
  }

  /// - Throws: `SyncProtocolError(.refused)` for a keyspace of another kind.
  public func content() async throws -> any SyncContent {
    let content = try ReplicaContent(try await replica.refreshedView(of: keyspace), keyspace: keyspace)
    if let record = content.keyspace, record.kind != kind {
      throw SyncProtocolError(.refused, "\(StateMachine.Refusal.wrongKind(keyspace, is: record.kind))")
    }
    return patches.beginRound(on: content.readInFileOrder, of: replica)
  }

  /// Opens the session of a sender that will bring operations: from then on, operations that its older connections still
  /// have in flight are refused. Where roots are equal there will be none.
  /// - Throws: `SyncProtocolError` when the session has expired, too many are remembered, or another writes the directory.
  public func open(for sender: Hello?) async throws -> SinkOpening {
    let content = try await content()
    guard let sender, let session, !sender.isCompareOnly,
      try await marker.prepare(for: sender) || sender.root != content.tree.root
    else {
      return SinkOpening(content: content)
    }
    try sender.check(is: .sender, of: keyspace, kind: kind)
    // A push that lost its connection does not resume across a drop.
    if sender.resumes, let record = try replica.store.session(session),
      let refusal = replica.store.drops.refusal(ofPushTo: sender.governingKeyspace, since: record.used.index)
    {
      throw SyncProtocolError(refusal)
    }
    let writes = kind == .directory ? WriterRequest(keyspace, writer: sender.writer) : nil
    let opening = SessionOpening(session, resumes: sender.resumes, writes: writes)
    let outcome = try await replica.propose(.openSession(opening)).outcome
    switch outcome {
    case .opened(let record):
      let isStream = kind == .plain && !keyspace.isHidden && sender.root == nil && sender.patchOffer == nil
      state.withLock { ($0.fence, $0.isStream) = (record.fence, isStream) }
      let content = try await self.content()
      try await marker.opened(for: sender, fence: record.fence, isEqual: sender.root == content.tree.root)
      var start = SinkOpening(content: content, lastOrdinal: record.lastOrdinal, conflicts: record.conflicts)
      start.isStream = isStream
      return start
    case .refused(let refusal): throw SyncProtocolError(refusal)
    case .none, .applied, .advanced, .expired, .published:
      preconditionFailure("a session was opened as \(outcome)")
    }
  }

  /// - Throws: `SyncProtocolError` for a run with a put that would make pulls of the directory fail. None of it is proposed.
  public func apply(_ run: OperationRun, done: @escaping Done) async throws {
    var run = run
    if kind == .directory {
      run.operations.listPieces()
      try DirectoryPuts.check(run.operations, in: keyspace)
      run.operations.hasVerifiedPieces = true
    }
    patches.patcher?.noteRun(from: run.firstOrdinal)
    try state.withLock { state in
      if let failure = state.failure { throw failure }
      let arrival =
        state.fillsBatches && !state.sharesSyncs ? BatchFill.Arrival(of: run.operations, at: .uptime) : nil
      state.waiting.append(Run(operations: run, done: done, arrival: arrival, sharesSync: state.sharesSyncs))
      if run.endsPatch { state.flushedRuns = state.waiting.count }
      state.acceptedBytes += run.operations.bytes.count
    }
    // The session goes on receiving while a pack is synced.
    if placesPieces { placeWaiting() } else { await proposeWaiting() }
    // The receiver's credit may let its sender have more on the way.
    await state.wait { [self] in
      $0.acceptedBytes <= ($0.sharesSyncs ? Self.sharingBytes : commandLimit($0) * Self.commandBytes)
        ? () : nil
    }
  }

  /// Lets the runs of a client's push wait for further ones, as `BatchFill` decides. Plain keys never wait.
  func fillBatches(of options: inout ReceiverOptions) {
    guard placesPieces else { return }
    state.withLock { $0.fillsBatches = true }
    options.willAwaitSink = { [self] in await flush() }
  }

  /// Lets the next commands of a draft wait for each other, as `BatchFill` decides, so that one sync of the pack and one of the
  /// log serve them all. Call it before each run whose result nobody awaits.
  func shareSync() {
    let shares: Bool = placesPieces && replica.mayShareSyncs
    state.withLock { $0.sharesSyncs = shares }
  }

  /// Ends the wait of all runs so far.
  func flush() async {
    state.withLock { ($0.flushedRuns, $0.sharesSyncs) = ($0.waiting.count, false) }
    await proposeWaiting()
  }

  public func seal() async throws -> any SyncContent {
    await flush()
    await state.wait {
      $0.failure != nil || $0.waiting.isEmpty && $0.gathered.isEmpty && !$0.isProposing ? () : nil
    }
    if let failure = state.withLock({ $0.failure }) { throw failure }
    try await marker.willSeal(fence: state.withLock { $0.fence })
    let applied = try await replica.propose(.seal(keyspace))
    guard let view = applied.view else { preconditionFailure("a seal was applied without its view") }
    return patches.beginRound(on: try ReplicaContent(view, keyspace: keyspace), of: replica)
  }

  /// Prepares for the next patch of a mirror, whose session is already open.
  func beginMirrorRound(to position: MirrorPosition, fence: LogIndex) {
    state.withLock { state in
      state.mirrorPosition = position
      state.fence = fence
    }
  }

  /// Sends the following runs into the draft of a versioned keyspace, whose session is already open.
  func beginDraft(fence: LogIndex) {
    state.withLock { state in
      state.writesDraft = true
      state.fence = fence
    }
  }

  // MARK: The writer of a directory or a draft

  private var hasWriter: Bool { kind == .directory || state.withLock { $0.writesDraft } }

  /// Keeps the keyspace for a session that brings nothing for a while, as long as its client answers PINGs. Runs until it
  /// is cancelled.
  func keepWriter(over link: ConnectionLink?) async throws {
    guard let link else { return }
    var answered: UInt64?
    while true {
      try await Task.sleep(for: KeyspaceWriter.timeout / 6)
      let last = answered
      answered = await link.sample(measuring: true).roundTrip?.number
      let (fence, isIdle) = state.withLock { state in
        defer { state.hasApplied = false }
        return (state.fence, !state.hasApplied)
      }
      guard hasWriter, fence > .zero, isIdle, answered != last else { continue }
      // An empty batch counts as a use of the session.
      let batch = OperationBatch(
        keyspace: keyspace, kind: kind, session: session, fence: fence, operations: .none)
      try await replica.submitWaiting(.operations(batch)) { _ in }
    }
  }

  /// Ends the session: another may write the keyspace from here on. Operations still in flight are refused.
  func leave() async {
    isAbandoned.set { true }
    let fence = state.withLock { $0.fence }
    guard hasWriter, let session, fence > .zero else { return }
    let leave = WriterLeave(keyspace, session: session, fence: fence)
    // A replica that accepts no proposal serves no other writer either.
    try? await replica.submitWaiting(.leave(leave)) { _ in }
  }

  // MARK: Runs into commands

  /// Proposes waiting runs, as far as the commands in flight allow: one command at a time, in order.
  private func proposeWaiting() async {
    while let commands = nextCommands() {
      let shared: SharedSync? = commands[0].shared
      var isSynced: Bool = true
      if let shared {
        for command in commands { _ = await command.placing?.value }
        isSynced = await replica.complete(shared)
      }
      for command in commands { await propose(command, usesPlaces: isSynced) }
      if shared != nil { replica.parts.wake() }
      state.update { $0.isProposing = false }
    }
  }

  private func propose(_ command: Gathered, usesPlaces: Bool) async {
    let runs: [Run] = command.runs
    let bytes: Int = command.bytes
    do {
      let (batch, written) = await command.placing?.value ?? (batch(of: runs), nil)
      let places: PlacedPieces? = usesPlaces ? written : nil
      let isDraft = state.withLock { $0.writesDraft }
      let proposal = BulkProposal(on: replica, patcher: patches.patcher) {
        [self, isAlone = command.shared == nil] part, places, completion in
        if let failure = state.withLock({ $0.failure }) { throw failure }
        if isAbandoned.current?() == true { throw CancellationError() }
        if isDraft {
          return try await replica.submitWaiting(
            .draft(part), at: places, wakesLog: isAlone, completion: completion)
        }
        try await marker.submit(.operations(part), at: places, fence: part.fence, completion: completion)
      }
      if isDraft {
        try await replica.add(draft: batch, at: places, to: proposal)
      } else {
        try await proposal.add(batch, at: places)
      }
      proposal.finish { self.finished(runs, bytes: bytes, $0) }
    } catch {
      settle(runs, bytes: bytes, .failure(error))
    }
  }

  /// Starts to write the pieces of waiting runs, and a task that proposes them unless one is at work.
  private func placeWaiting() {
    let needsProposer = state.withLock { state in
      startPlacing(&state)
      return !state.isProposing && !state.gathered.isEmpty
    }
    if needsProposer { Task { await proposeWaiting() } }
  }

  /// Starts to write the pieces of all commands that may be in flight.
  private func startPlacing(_ state: inout State) {
    while let runs = gather(&state) {
      state.openSync = runs[0].sharesSync ? state.openSync ?? makeSync() : nil
      var command: Gathered = Gathered(runs: runs, shared: state.openSync)
      command.placing = replica.startPlacing(bytes: command.bytes, shared: command.shared) {
        self.batch(of: runs)
      }
      state.gathered.append(command)
      if BatchFill.fillsSync(state.gathered.filter { $0.shared === command.shared }.map(\.bytes)) {
        state.openSync = nil
      }
    }
    if !state.sharesSyncs, state.waiting.isEmpty { state.openSync = nil }
  }

  /// Starts a timer, which closes the sync if no further commands fill it.
  private func makeSync() -> SharedSync {
    let shared: SharedSync = SharedSync()
    Task { [weak self, weak shared] in
      try? await Task.sleep(for: BatchFill.sharingTimeout)
      guard let self, let shared else { return }
      state.withLock { if $0.openSync === shared { $0.openSync = nil } }
      placeWaiting()
    }
    return shared
  }

  /// - Returns: the first command and those that share its sync, unless another caller is proposing.
  private func nextCommands() -> [Gathered]? {
    state.withLock { state in
      if placesPieces { startPlacing(&state) }
      guard !state.isProposing, state.openSync == nil || state.gathered.first?.shared !== state.openSync,
        let next = state.gathered.popFirst() ?? gather(&state).map({ Gathered(runs: $0) })
      else { return nil }
      state.isProposing = true
      var commands: [Gathered] = [next]
      while let shared = next.shared, state.gathered.first?.shared === shared {
        commands.append(state.gathered.removeFirst())
      }
      return commands
    }
  }

  private func gather(_ state: inout State) -> [Run]? {
    guard !state.waiting.isEmpty, state.commandsInFlight < commandLimit(state), state.failure == nil,
      isDue(&state)
    else { return nil }
    var runs: [Run] = []
    var bytes = 0
    var count = 0
    while let next = state.waiting.first {
      bytes += next.bytes
      count += next.operations.count
      guard runs.isEmpty || bytes <= Self.commandBytes && count <= ChunkReader.runOperations else { break }
      runs.append(next)
      state.waiting.removeFirst()
      state.gatheredBytes += next.bytes
    }
    state.flushedRuns = max(0, state.flushedRuns - runs.count)
    state.commandsInFlight += 1
    return runs
  }

  /// Whether the waiting runs make a command now. If not, a timer asks again.
  private func isDue(_ state: inout State) -> Bool {
    guard state.fillsBatches, state.flushedRuns == 0 else { return true }
    let due = BatchFill.dueTime(of: state.waiting.lazy.compactMap(\.arrival), after: state.gatheredBytes)
    guard due > .uptime else { return true }
    if let wakeTime = state.wakeTime, wakeTime <= due { return false }
    state.wakeTime = due
    Task {
      try? await Task.sleep(for: due - .uptime)
      self.state.withLock { if $0.wakeTime == due { $0.wakeTime = nil } }
      await proposeWaiting()
    }
    return false
  }

  private func batch(of runs: [Run]) -> OperationBatch {
    var batch = OperationBatch(
      keyspace: keyspace, kind: kind, session: session, firstOrdinal: runs[0].operations.firstOrdinal,
      fence: state.withLock { $0.fence },
      operations: EncodedOperations(joining: runs.map(\.operations.operations)))
    if runs.last?.operations.endsPatch == true { batch.mirrorPosition = state.withLock { $0.mirrorPosition } }
    if state.withLock({ $0.isStream }) {
      batch.patchEnds = runs.filter(\.operations.endsPatch).map(\.operations.lastOrdinal)
    }
    return batch
  }

  // MARK: Results

  /// Called on a thread of the replica, in the order of the commands.
  private func finished(_ runs: [Run], bytes: Int, _ result: Result<Applied, ReplicaError>) {
    switch result {
    case .success(let applied):
      switch applied.outcome {
      case .applied(_, let conflicts):
        settle(runs, bytes: bytes, .success((applied, conflicts)))
      case .advanced(let advance):
        settle(runs, bytes: bytes, .success((applied, advance.conflicts)))
      case .refused(let refusal):
        settle(runs, bytes: bytes, .failure(SyncProtocolError(refusal)))
      case .none, .opened, .expired, .published:
        preconditionFailure("operations were applied as \(applied.outcome)")
      }
    case .failure(let error): settle(runs, bytes: bytes, .failure(error))
    }
    guard !placesPieces else { return placeWaiting() }
    let isMore = state.withLock { !$0.waiting.isEmpty && !$0.isProposing }
    if isMore { Task { await proposeWaiting() } }
  }

  private func settle(
    _ runs: [Run], bytes: Int, _ result: Result<(entry: Applied, conflicts: [Ordinal]), any Error>
  ) {
    switch result {
    case .success(let applied):
      for run in runs {
        let first = run.operations.firstOrdinal
        let conflicts = applied.conflicts.count { $0 >= first && $0 <= run.operations.lastOrdinal }
        var result = AppliedRun(index: applied.entry.index, conflicts: conflicts)
        if run.operations.endsPatch { result.position = applied.entry.positions[run.operations.lastOrdinal] }
        run.done(.success(result))
      }
      state.update { state in
        state.acceptedBytes -= bytes
        state.commandsInFlight -= 1
        state.hasApplied = true
      }
    case .failure(let error):
      // Nothing may be applied behind a gap: waiting runs fail, too.
      var failed = runs
      state.update { state in
        if state.failure == nil { state.failure = error }
        failed += state.gathered.flatMap(\.runs) + state.waiting
        state.commandsInFlight -= state.gathered.count
        state.gathered.removeAll()
        state.waiting.removeAll()
        state.acceptedBytes -= failed.reduce(0) { $0 + $1.bytes }
        state.commandsInFlight -= 1
      }
      for run in failed { run.done(.failure(error)) }
    }
  }
}
