import StreamDiffCore

/// Drives a `SyncSender`: five tasks around the machine, which is stepped under a lock. All send through one `SenderOutbox`.
///
///                                    ┌─ posts ───▶ sends
///     receive ─ messages ─▶ machine ─┼─ reads ───▶ reads records on the pool, hands them to the machine
///                              ▲     └─ work ────▶ reads values on the pool ─ batches ─▶ compresses, sends
///                              └──────────────────── dequeued ───────────────────────────────┘
///
/// Reading the next values, compressing these and sending the last thus overlap. What waits between is bounded by the
/// machine (planned operations, one request of each kind) and by `BoundedChannel`.
///
/// The source and the transport are existentials. They are called once for a batch, and generic parameters would make
/// the compiler optimize the whole sender again for each of them.
final class SenderSession: Sendable {
  private struct State {
    var machine: SyncSender
    var flight = InFlightWindow(credit: SyncLimits.credit)
    /// Entries of the receiver, as its last position says.
    var peerEntries = 0
    /// Operations of this round that the caller does not want, and those that are sent.
    var skipped = 0
    var selected = 0
    var outcome: SyncOutcome?
    var isOver = false
  }

  private let source: any SyncSource
  private let transport: SenderOutbox
  private let options: SenderOptions
  /// Set if the session only compares.
  private let comparison: ComparisonSession?
  private let pool: ReadPool
  private let batches = BoundedChannel<SendBatch>(capacity: SessionLimits.waitingBatches)
  private let adaptation: SenderAdaptation
  private let signatures: SignatureExchange
  private let deadlines: SenderDeadlines
  /// `nil` unless this connection offers a patch.
  private let patch: PushPatchSender?
  /// The sending task waits here for credit.
  private let state: AsyncCondition<State>
  private let reads: AsyncStream<RecordRequest>
  private let readInput: AsyncStream<RecordRequest>.Continuation
  private let work: AsyncStream<SendWork>
  private let workInput: AsyncStream<SendWork>.Continuation

  init(
    source: any SyncSource, transport: any SyncTransport, options: SenderOptions, pool: ReadPool,
    answering comparison: ComparisonSession? = nil
  ) {
    self.comparison = comparison
    let outbox = SenderOutbox(transport)
    (self.source, self.transport, self.options, self.pool) = (source, outbox, options, pool)
    var configuration = options.configuration(sending: source)
    configuration.topMode = options.topMode
    configuration.isCompareOnly = comparison != nil
    configuration.ignoresExtraEntries = comparison?.detail == .ownPaths
    configuration.exclude = options.exclusionsThere.texts
    configuration.paths = options.exclusionsThere.selection?.paths ?? []
    configuration.resumes = options.resumeState.hasBegun
    configuration.acknowledged = options.resumeState.acknowledged
    configuration.writer = options.writer
    configuration.knownChanges = options.knownChanges
    configuration.greetsFirst = options.greetsFirst
    configuration.isFed = options.feed != nil
    configuration.publish = options.publish
    patch = PushPatchSender(source: source, options: options, pool: pool)
    configuration.patchOffer = patch?.offer
    adaptation = options.controller.shared ?? SenderAdaptation(options)
    deadlines = SenderDeadlines(source: source, options: options, sends: comparison == nil)
    state = AsyncCondition(State(machine: SyncSender(configuration)))
    (reads, readInput) = AsyncStream.makeStream()
    (work, workInput) = AsyncStream.makeStream()
    signatures = SignatureExchange { outbox.post($0) }
  }

  /// - Parameter opening: the receiver's hello, where it has been read already.
  func run(opening: SyncMessage?) async throws -> SyncOutcome {
    try options.feed?.willConnect()
    step { $0.machine.start() }
    if let opening { try await receive(opening) }
    return try await withThrowingTaskGroup(of: Bool.self) { group in
      defer { end() }
      group.addTask {
        try await self.receiveAll()
        return true
      }
      group.addTask {
        try await self.transport.sendPosted()
        return false
      }
      group.addTask {
        try await self.readRecords()
        return false
      }
      group.addTask {
        try await self.plan()
        return false
      }
      group.addTask {
        // Samples and decides as long as anything is sent.
        let adapting = Task { try await self.adapt() }
        defer { adapting.cancel() }
        try await self.sendBatches()
        adapting.cancel()
        try await self.reportLast(after: adapting)
        return false
      }
      if let feed = options.feed {
        group.addTask {
          try await self.take(from: feed)
          return false
        }
      }
      return try await finish(&group)
    }
  }

  /// Waits until everything is sent, then for the peer's end where the transport needs it.
  private func finish(_ group: inout ThrowingTaskGroup<Bool, any Error>) async throws -> SyncOutcome {
    var sending = options.feed == nil ? 4 : 5
    var isPeerDone = false
    while sending > 0 {
      guard let wasReceiving = try await group.next() else { break }
      if wasReceiving { isPeerDone = true } else { sending -= 1 }
    }
    guard let outcome = state.withLock({ $0.outcome }) else {
      throw SyncLocalError(.endedEarly, "the session ended before it was over")
    }
    if !isPeerDone {
      if try await transport.finish() {
        while try await group.next() != nil {}
      } else {
        group.cancelAll()
      }
    }
    return outcome
  }

  // MARK: Messages in

  private func receiveAll() async throws {
    while let message = try await transport.receive() { try await receive(message) }
    guard state.withLock({ $0.outcome != nil }) else {
      throw SyncLocalError(.endedEarly, "the receiver ended the session before it was over")
    }
  }

  private func receive(_ message: SyncMessage) async throws {
    if patch?.takesAnswer(message) == true { return }
    if case .hello(let hello) = message {
      options.meter.update(peer: hello)
      guard case .accept = try await options.handshake.onHello(hello, transport) else {
        preconditionFailure("only a receiver takes outlines or patches")
      }
    }
    try deadlines.receive(message)
    options.resumeState.noteVersion(in: message)
    if case .hello(let hello) = message { options.rules.deletionGuard.connect(to: hello) }
    try step { state in
      if let outcome = Self.outcomeDespiteSkipped(message, state) { return [.finish(outcome)] }
      state.machine.keyFormat = keyFormat
      let wasPatching = state.machine.isPatching
      let actions = try state.machine.receive(message)
      if wasPatching { patch?.receive(message) }
      switch message {
      case .hello(let hello):
        state.flight.credit = Int(clamping: hello.credit)
        state.peerEntries = Int(clamping: hello.entries)
        options.onCompare?(hello.index)
        if comparison == nil, actions.allSatisfy({ !$0.isFinish }) {
          options.resumeState.begin()
          options.resumeState.acknowledged(through: hello.lastOrdinal)
          options.resumeState.connectionBegan()
          adaptation.begin(
            peerTakesSnappy: hello.takesSnappy, peerDeclinesCompression: hello.declinesCompression,
            over: hello.knownLink)
          options.base?.step(.greeted(hello))
        }
      case .hint(let hint):
        if hint.credit > 0 { state.flight.credit = Int(clamping: hint.credit) }
        adaptation.receive(hint)
      case .signatures(let response): try signatures.receive(response)
      case .ack(let ack):
        let (bytes, delay) = state.flight.acknowledged(through: ack.ordinal, now: adaptation.now)
        adaptation.acknowledged(bytes, delay: delay)
        options.resumeState.acknowledged(through: ack.ordinal)
        options.resumeState.arrived(bytes)
        options.meter.update(bytesInFlight: state.flight.bytesInFlight)
        options.meter.conflicts.raise(to: ack.conflicts)
      case .sealResult(let result):
        state.peerEntries = Int(clamping: result.entries)
        (state.skipped, state.selected) = (0, 0)
        if !actions.contains(where: \.isFinish) { options.onCompare?(result.index) }
        options.meter.conflicts.raise(to: result.conflicts)
      default: break
      }
      return actions
    }
  }

  /// How much of the receiver's keys and digests the comparison needs.
  private var keyFormat: Expand.KeyFormat {
    guard options.resumeState.allowsDeltas, deadlines.carried == nil, options.deadlinesOwner == nil,
      comparison?.detail != .digests
    else { return .full }
    let effort = adaptation.deltaEffort
    guard options.kind == .directory, effort > .off else { return effort > .renames ? .packed : .full }
    // The deletion guard of a pull only asks which files the other side lacks.
    return comparison?.detail == .ownPaths ? .records : .short
  }

  /// Ends a session whose last round found nothing but what is to be left alone, although roots differ: it has compared
  /// what the rounds before it did.
  private static func outcomeDespiteSkipped(_ message: SyncMessage, _ state: State) -> SyncOutcome? {
    guard case .sealResult(let result) = message, !result.isEqual, state.skipped > 0, state.selected == 0
    else { return nil }
    let content = KeyspacePosition(
      root: result.root, entries: Int(clamping: result.entries), bytes: Int(clamping: result.bytes))
    return .sealed(
      SyncPosition(index: result.index, content: content), rounds: state.machine.round,
      conflicts: result.conflicts)
  }

  // MARK: The machine

  /// Steps the machine and hands out its actions, both under the lock: so they are done in their order.
  private func step(_ body: (inout State) throws -> [SyncAction]) rethrows {
    try state.update { state in
      for action in try body(&state) { perform(action, &state) }
    }
  }

  private func perform(_ action: SyncAction, _ state: inout State) {
    switch action {
    case .send(let message): transport.post(deadlines.announce(in: message))
    case .readRecords(let request): readInput.yield(request)
    case .plan(let operations):
      options.meter.begin(round: state.machine.round)
      workInput.yield(.plan(operations, round: state.machine.round))
    case .seal: workInput.yield(.seal)
    case .finish(let outcome):
      state.outcome = outcome
      transport.close()
      readInput.finish()
      workInput.finish()
    }
  }

  /// Sends the patch if the receiver accepts it. Work of a comparison waits meanwhile.
  private func sendPatch(_ patch: PushPatchSender) async throws {
    let peer = try await state.waitUnlessCancelled { $0.machine.peer }
    guard state.withLock({ $0.machine.isPatching }) else { return }
    let isSent = try await patch.run(with: peer, over: transport, adaptation)
    if !isSent { step { $0.machine.withdrawPatch() } }
  }

  private func plan() async throws {
    if let comparison { return try await review(for: comparison) }
    if let patch { try await sendPatch(patch) }
    let planner = SendPlanner(
      source: source, options: options, pool: pool, batches: batches, adaptation: adaptation,
      signatures: signatures, deadlines: deadlines
    ) { [state] in state.withLock { $0.machine.peer } }
    try await planner.run(work, entries: { state.withLock { $0.peerEntries } }) { progress in
      step { state in
        state.skipped += progress.skipped
        state.selected += progress.selected
        state.machine.operationsAdded(progress.added)
        return state.machine.operationsTaken(progress.dequeued)
      }
    }
  }

  private func review(for comparison: ComparisonSession) async throws {
    try await comparison.review(work, deadlines, on: pool, entries: { state.withLock { $0.peerEntries } }) {
      count in step { $0.machine.operationsTaken(count) }
    }
    batches.finish()
  }

  private func take(from feed: OperationFeed) async throws {
    while try await state.waitUnlessCancelled({
      $0.outcome != nil ? false : $0.machine.needsFeed ? true : nil
    }) {
      let operations = try await feed.next()
      step { $0.machine.feed(operations) }
    }
  }

  private func readRecords() async throws {
    for await request in reads {
      let (records, isEnd) = try await pool.run { [source] in try source.read(request) }
      step { $0.machine.recordsRead(request.id, records, isEnd: isEnd) }
    }
    try Task.checkCancellation()
  }

  // MARK: Chunks out

  private func adapt() async throws {
    guard options.controller.shared == nil else { return }
    try await adaptation.run(transport.link) { report in
      // A decision may have raised the limit for which the sending task waits.
      state.update { _ in }
      if let report { transport.post(.report(report)) }
    }
  }

  /// Reports to a pulling client which requested settings were not applied. It reads until the server returns. A server
  /// that receives a push has nobody to tell, and no longer reads.
  private func reportLast(after adapting: Task<Void, any Error>) async throws {
    guard transport.endsByReturning, state.withLock({ $0.outcome != nil }) else { return }
    _ = await adapting.result
    guard let report = await adaptation.lastReport(transport.link) else { return }
    try await transport.send(.report(report))
  }

  private func sendBatches() async throws {
    var batch = await nextBatch(awaiting: .source)
    if batch == nil { return }
    var writer = ChunkWriter(
      firstOrdinal: state.withLock { $0.machine.firstOrdinal }, lastSequence: options.resumeState.lastSequence
    )
    // Taken out: what the writer has is not kept a second time while its chunks wait for credit.
    while let present = batch.take() {
      var awaited = SenderAdaptation.WaitReason.source
      switch present {
      case .operations(let operations, let dequeued):
        while writer.shouldFlush(before: operations, settings: adaptation.decision.settings),
          let chunk = try nextChunk(&writer, flush: true)
        {
          try await send(chunk, lastOrdinal: writer.lastOrdinalTaken)
        }
        writer.append(operations)
        options.meter.operations.add(operations.count)
        if dequeued > 0 { step { $0.machine.operationsTaken(dequeued) } }
        while let chunk = try nextChunk(&writer) {
          try await send(chunk, lastOrdinal: writer.lastOrdinalTaken)
        }
      case .groups(let groups, let reusedBytes):
        for group in groups {
          writer.append(group)
          options.meter.operations.add(group.count)
        }
        options.meter.reusedBytes.add(reusedBytes)
        // A few bytes of deltas may be much work for the receiver, so they do not wait for a full chunk.
        while let chunk = try nextChunk(&writer, flush: true, isPacked: groups.contains(where: \.isPacked)) {
          try await send(chunk, lastOrdinal: writer.lastOrdinalTaken)
        }
      case .seal:
        try await options.beforeSeal?()
        while let chunk = try nextChunk(&writer, ending: true) {
          try await send(chunk, lastOrdinal: writer.lastOrdinalTaken)
          if chunk.isLast { break }
        }
        awaited = .seal
        options.meter.stage.begin(.waitingForServer)
        if options.pullRequest?.isSingleRound == true { finishWithoutSeal() }
        // The receiver of a sender without a root waits for its end, which would cost a round trip after the seal.
        if options.feed != nil { _ = try await transport.finish() }
      case .outline(let bytes):
        try await adaptation.waitForRate(toSend: bytes.count)
        try await transport.send(.outline(bytes))
      }
      batch = await nextBatch(awaiting: awaited)
    }
  }

  /// Ends the session of a receiver that checks its root alone, and calls again if it differs.
  private func finishWithoutSeal() {
    let position = SyncPosition(index: source.index, content: source.tree.position)
    step { _ in [.finish(.sealed(position, rounds: 1, conflicts: 0))] }
  }

  private func nextBatch(awaiting reason: SenderAdaptation.WaitReason) async -> SendBatch? {
    await adaptation.wait(for: reason) { await batches.take() }
  }

  /// - Parameter isPacked: the bytes are compressed already, and would tell the controller that its codec gains nothing.
  private func nextChunk(
    _ writer: inout ChunkWriter, flush: Bool = false, ending: Bool = false, isPacked: Bool = false
  ) throws -> Chunk? {
    let settings = adaptation.decision.settings
    let start = ContinuousClock.now
    let rtt = options.meter.report?.rtt ?? .zero
    guard
      let chunk = try writer.nextChunk(
        settings: settings, flush: flush, ending: ending,
        rttMilliseconds: UInt32(clamping: rtt.nanoseconds / 1_000_000))
    else { return nil }
    guard !isPacked else { return chunk }
    adaptation.encoded(chunk, as: writer.encoding, in: start.duration(to: .now))
    if let levels = adaptation.takeProbe() { probe(levels, writer.recentPlain(CodecProbe.sampleBytes)) }
    return chunk
  }

  /// Measures compression levels beside the session's own work, if the pool has time for it.
  private func probe(_ levels: [Int32], _ sample: [UInt8]) {
    let adaptation = adaptation
    _ = pool.submit { adaptation.probed(levels.compactMap { CodecProbeResult(of: sample, level: $0) }) }
  }

  private func send(_ chunk: Chunk, lastOrdinal: Ordinal) async throws {
    let bytes = Int(chunk.header.plainLength)
    if !takeCredit(bytes, lastOrdinal) {
      try await adaptation.wait(for: .credit) { try await waitForCredit(bytes, lastOrdinal) }
    }
    options.meter.plainBytes.add(bytes)
    options.meter.count(travelling: chunk)
    options.resumeState.sent(chunk.sequence)
    options.resumeState.sending(chunk: bytes)
    try await adaptation.waitForRate(toSend: chunk.payload.count)
    try await adaptation.wait(for: .room) { try await transport.send(.chunk(chunk)) }
  }

  private func waitForCredit(_ bytes: Int, _ lastOrdinal: Ordinal) async throws {
    // Taken by this task and not by who lets it go: the time of sending counts from here.
    while !takeCredit(bytes, lastOrdinal) {
      let isOver: Bool = await state.wait { [adaptation] state in
        if state.isOver { return true }
        return state.flight.allows(bytes, limit: adaptation.decision.bytesInFlight) ? false : nil
      }
      if isOver { throw CancellationError() }
    }
  }

  private func takeCredit(_ bytes: Int, _ lastOrdinal: Ordinal) -> Bool {
    let (limit, now) = (adaptation.decision.bytesInFlight, adaptation.now)
    return state.withLock { state in
      guard state.flight.allows(bytes, limit: limit) else { return false }
      state.flight.sent(bytes, lastOrdinal: lastOrdinal, now: now)
      options.meter.update(bytesInFlight: state.flight.bytesInFlight)
      return true
    }
  }

  /// Ends all waits.
  private func end() {
    transport.close()
    readInput.finish()
    workInput.finish()
    batches.finish()
    if options.controller.shared == nil { adaptation.flow.leave() }
    state.update { $0.isOver = true }
  }
}
