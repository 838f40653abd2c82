import DequeModule
import StreamDiffCore

/// Drives a `SyncReceiver`: one task receives messages, decodes chunks and hands their operations to the sink; one sends.
/// A sink without room makes the first one wait, and so the sender. So does a seal, except in a stream of patches.
final class ReceiverSession<Sink: SyncSink, Transport: SyncTransport>: Sendable {
  private struct State {
    var machine: SyncReceiver
    var content: any SyncContent
    /// The content before the seal whose result is not sent yet.
    var compared: (any SyncContent)?
    /// `nil` if the session takes no deltas.
    var deltas: DeltaReceiver?
    /// Runs that the sink is applying.
    var runsInFlight = 0
    /// Conflicts of the session, over all its connections.
    var conflicts: UInt64
    var failure: (any Error)?
    /// The content of the last hint, or of the next one where that is due.
    var hint = AdaptationHint()
    var outgoing = OutgoingMessages()
    /// `nil` before the sender's hello.
    var verdict: Handshake.Verdict?
    var isOver = false

    mutating func hint(credit: Int) {
      guard hint.credit != credit else { return }
      hint.credit = UInt64(credit)
      outgoing.add(.hint(hint))
    }

    /// The first recommendation travels with the credit, which follows the first operations.
    mutating func hint(_ recommended: SenderGuide.Recommendation) {
      let before = hint
      hint.recommendedChunk = UInt32(clamping: recommended.chunk)
      hint.recommendedLevel = recommended.level
      if hint != before, hint.credit > 0 { outgoing.add(.hint(hint)) }
    }

    mutating func hint(_ pace: ReceiverPace) {
      (hint.decodeBytesPerSecond, hint.applyBytesPerSecond) = (pace.decode, pace.apply)
      outgoing.add(.hint(hint))
    }
  }

  private let sink: Sink
  private let transport: Transport
  private let meter: SyncMeter
  private let resumeState: ResumeState
  private let options: ReceiverOptions
  private let pool: ReadPool
  private let deadlines: ReceiverDeadlines
  /// The last operation that was decided over earlier connections.
  private let lastOrdinal: Ordinal
  /// See `SinkOpening.isStream`.
  private let isStream: Bool
  /// The sending task waits here for messages, the receiving task for the sink or for room to send.
  private let state: AsyncCondition<State>

  /// - Parameter sender: its hello, where that has been read already.
  init(
    sink: Sink, opening: SinkOpening, sender: Hello?, transport: Transport, options: ReceiverOptions,
    pool: ReadPool
  ) {
    self.sink = sink
    self.transport = transport
    self.pool = pool
    meter = options.meter
    resumeState = options.resumeState
    self.options = options
    deadlines = ReceiverDeadlines(options)
    lastOrdinal = opening.lastOrdinal
    isStream = opening.isStream
    let content = opening.content
    var configuration = SyncReceiver.Configuration(
      keyspace: options.keyspace, kind: options.kind, tree: content.tree,
      salt: .random(in: .min ... .max))
    configuration.index = content.index
    configuration.pushState = content.pushState
    configuration.lastOrdinal = opening.lastOrdinal
    configuration.conflicts = opening.conflicts
    configuration.exclude = options.exclusionsThere.texts
    configuration.paths = options.exclusionsThere.selection?.paths ?? []
    configuration.mark = options.mark
    configuration.opening = sender
    configuration.isStream = opening.isStream
    // An empty receiver has nothing to reuse, except the pieces of earlier files.
    let mayReuse = resumeState.allowsDeltas && (content.tree.count > 0 || options.kind == .directory)
    let deltas = mayReuse && !opening.isStream ? DeltaReceiver(content, space: options.spool) : nil
    configuration.takesDeltas = deltas != nil && content.tree.count > 0
    configuration.holdsPieces = deltas != nil
    state = AsyncCondition(
      State(
        machine: SyncReceiver(configuration), content: content, deltas: deltas, conflicts: opening.conflicts))
  }

  /// Whether the handshake has ended the call.
  var hasLeft: Bool { if case .leave? = state.withLock({ $0.verdict }) { true } else { false } }

  /// - Parameter opening: the sender's hello, where it has been read already.
  func run(opening: SyncMessage?) async throws -> SyncOutcome {
    try await withThrowingTaskGroup(of: SyncOutcome?.self) { group in
      defer { end() }
      group.addTask { try await self.receiveAll(opening) }
      group.addTask {
        try await self.sendAll()
        return nil
      }
      var outcome: SyncOutcome?
      while let ended = try await group.next() {
        outcome = ended ?? outcome
        // The sender may no longer read.
        if hasLeft { group.cancelAll() }
      }
      guard let outcome else { throw SyncLocalError(.endedEarly, "the session ended before it was over") }
      return outcome
    }
  }

  // MARK: In

  private func receiveAll(_ opening: SyncMessage?) async throws -> SyncOutcome {
    resumeState.connectionBegan()
    try await perform(state.withLock { $0.machine.start() })
    // A stream never reads the content, and may last for days.
    if isStream { state.withLock { $0.content = UnreadContent() } }
    options.tuning.whenChanged { [weak self] in self?.requestSettings() }
    requestSettings()
    let decoder = ChunkDecoder(firstOrdinal: lastOrdinal + 1)
    if let opening { try await receive(opening, decoder) }
    while !isSettled, !hasLeft, let message = try await nextMessage() { try await receive(message, decoder) }
    let outcome: SyncOutcome = try state.withLock { state in
      guard case .leave? = state.verdict else { return try state.machine.ended() }
      return .compared(
        SyncPosition(index: state.content.index, content: state.content.tree.position), differences: 0)
    }
    try await awaitSink()
    end()
    return outcome
  }

  private func nextMessage() async throws -> SyncMessage? {
    do {
      return try await transport.receive()
    } catch {
      // What arrived before the connection was lost counts as progress, and does not travel again.
      if !Task.isCancelled { try await awaitSink() }
      throw error
    }
  }

  /// Whether nothing more can come of the session, and its sender learns that and the end at once.
  private var isSettled: Bool { transport.endsByReturning && state.withLock { $0.machine.isFinished } }

  /// Passes the sender's hello and outline to the handshake.
  /// - Returns: whether the machine gets the message.
  private func admit(_ message: SyncMessage) async throws -> Bool {
    switch (message, state.withLock { $0.verdict }) {
    case (.hello(let hello), nil):
      meter.update(peer: hello)
      let verdict = try await options.handshake.onHello(hello, transport)
      state.withLock { $0.verdict = verdict }
    case (.outline(let bytes), .acceptAfterOutline(let add)?):
      let part = try await FileThreads.run { () throws in try ChangeOutline(decoding: bytes) }
      try await add(part)
      if part.isLast { state.withLock { $0.verdict = .accept } }
      return false
    // The sender is still encoding a patch.
    case (.rootPatch([]), nil):
      meter.stage.begin(.waitingForServer)
      return false
    case (.rootPatch(let question), nil):
      guard let answer = options.handshake.answer else { break }
      let reply = try await FileThreads.run { () throws in try answer(PatchQuestion(decoding: question)) }
      try await enqueue(.rootPatch(reply))
      return false
    case (.chunk, .acceptAfterOutline?): state.withLock { $0.verdict = .leave }
    default: break
    }
    return !hasLeft
  }

  private func receive(_ message: SyncMessage, _ decoder: ChunkDecoder) async throws {
    guard try await admit(message) else { return }
    let actions = try state.withLock { try $0.machine.receive(message) }
    switch message {
    case .hello:
      let chunk = Int(meter.report?.chunk ?? 0)
      resumeState.sending(chunk: chunk > 0 ? chunk : TransferController.firstChunkBytes)
    case .chunk(let chunk): try await receive(chunk, decoder)
    case .signatureRequest(let request):
      let deltas = try deltas()
      try await enqueue(.signatures(try await pool.run { try deltas.signatures(for: request) }))
    case .report(let report):
      decoder.guide = nil
      meter.update(report: report)
    default: break
    }
    try await perform(actions)
  }

  private func receive(_ chunk: Chunk, _ decoder: ChunkDecoder) async throws {
    let bytes = Int(chunk.header.plainLength)
    await guideSender(after: chunk, decoder)
    let begun = decoder.now
    var parts = try decoder.decode(chunk, takesDeltas: state.withLock { $0.deltas != nil })
    if isStream, chunk.isLast, parts.isEmpty {
      parts = [.run(OperationRun(firstOrdinal: chunk.header.firstOrdinal, operations: .none))]
    }
    let decoded = decoder.now
    // One group at a time: the sink limits rebuilt bytes, however few bytes they took on the wire.
    for (number, part) in parts.enumerated() {
      var run = try deadlines.admit(try await operations(of: part), from: state.withLock { $0.machine.peer })
      run.endsPatch = chunk.isLast && number == parts.count - 1
      try await apply(run)
    }
    let now = decoder.now
    meter.plainBytes.add(bytes)
    if !transport.hasLocalChunks { meter.count(travelling: chunk) }
    if resumeState.arrived(bytes) { requestSettings() }
    if decoder.pace.took(bytes, decoding: decoded - begun, applying: now - decoded, now: now) {
      let pace = decoder.pace
      state.update { $0.hint(pace) }
    }
  }

  /// Makes a server recommend settings to a sender that has not shown a controller.
  private func guideSender(after chunk: Chunk, _ decoder: ChunkDecoder) async {
    guard transport.endsByReturning, !transport.hasLocalChunks,
      decoder.guide?.arrived(chunk, now: decoder.now) == true
    else { return }
    let ping = await transport.link?.sample(measuring: true).roundTrip?.time
    let bounds = AdaptationBounds(options.tuning.settings)
    guard let recommended = decoder.guide?.recommend(within: bounds, ping: ping) else { return }
    if let report = decoder.guide?.report { meter.update(report: report) }
    state.update { $0.hint(recommended) }
  }

  private func operations(of part: PatchPart) async throws -> OperationRun {
    switch part {
    case .run(var run):
      run.operations.hasVerifiedPieces = transport.hasVerifiedPieces(in: run.operations)
      return run
    case .group(let group, let firstOrdinal):
      let deltas = try deltas()
      let (operations, reusedBytes) = try await pool.run { try deltas.rebuild(group) }
      meter.reusedBytes.add(reusedBytes)
      return OperationRun(firstOrdinal: firstOrdinal, operations: operations)
    }
  }

  private func deltas() throws -> DeltaReceiver {
    guard let deltas = state.withLock({ $0.deltas }) else {
      throw SyncProtocolError(.protocolViolation, "this session takes no deltas")
    }
    return deltas
  }

  private func perform(_ actions: [SyncAction]) async throws {
    var waiting = Deque(actions)
    while let action = waiting.popFirst() {
      switch action {
      case .send(var message):
        if case .sealResult(var result) = message, let (version, index) = options.published() {
          result.published = version
          result.index = max(result.index, index)
          message = .sealResult(result)
        }
        let (content, compared) = state.withLock { ($0.content, $0.compared.take()) }
        message = try await deadlines.complete(
          message, about: content, compared: compared ?? content, on: pool)
        try await enqueue(options.handshake.complete(message))
      case .readRecords(let request):
        let content = state.withLock { $0.content }
        let (records, isEnd) = try await pool.run { try content.read(request) }
        waiting += try state.withLock { try $0.machine.recordsRead(request.id, records, isEnd: isEnd) }
      case .seal: waiting += try await seal()
      case .plan: preconditionFailure("a receiver plans nothing")
      case .finish: break  // `receiveAll` sees it, or its sender ends the session
      }
    }
  }

  private func apply(_ run: OperationRun) async throws {
    // A sender that reads no results is stopped by flow control.
    if isStream { try await wait { $0.runsInFlight + $0.outgoing.queued < SyncLimits.sealsInFlight } }
    meter.operations.add(run.count)
    state.withLock { $0.runsInFlight += 1 }
    do {
      try await sink.apply(run) { self.applied(run, $0) }
    } catch {
      state.withLock { $0.runsInFlight -= 1 }
      throw error
    }
  }

  /// Called on any thread.
  private func applied(_ run: OperationRun, _ result: Result<AppliedRun, any Error>) {
    state.update { state in
      state.runsInFlight -= 1
      switch result {
      case .success(let applied):
        state.conflicts += UInt64(applied.conflicts)
        meter.appliedOperations.add(run.count - applied.conflicts)
        resumeState.applied(run.count)
        meter.conflicts.add(applied.conflicts)
        // The sink has shown that it applies what arrives.
        state.hint(credit: SyncLimits.openCredit)
        let actions = state.machine.applied(
          through: run.lastOrdinal, index: applied.index, conflicts: state.conflicts)
        for case .send(let message) in actions { state.outgoing.add(message) }
        if let position = applied.position { state.outgoing.add(state.machine.sealed(at: position)) }
      case .failure(let error): if state.failure == nil { state.failure = error }
      }
    }
  }

  private func seal() async throws -> [SyncAction] {
    try await awaitSink()
    let content = try await sink.seal()
    return state.withLock { state in
      state.compared = exchange(&state.content, with: content)
      if state.deltas != nil { state.deltas = DeltaReceiver(content, space: options.spool) }
      return state.machine.sealed(tree: content.tree, index: content.index, salt: .random(in: .min ... .max))
    }
  }

  // MARK: Out

  /// Requests the settings of this side from the sender, if they have changed. A hint replaces one that is not sent yet.
  private func requestSettings() {
    state.update { state in
      // Read under the lock: of two calls at once the one with newer settings comes last.
      let settings = options.tuning.requestedSettings.limited(toChunks: resumeState.chunkLimit)
      guard state.hint.settings != settings else { return }
      state.hint.settings = settings
      state.outgoing.add(.hint(state.hint))
    }
  }

  private func enqueue(_ message: SyncMessage) async throws {
    try await wait { $0.outgoing.queued < SessionLimits.receiverMessages }
    state.update { $0.outgoing.add(message) }
  }

  private func sendAll() async throws {
    while true {
      await state.wait { $0.isOver || $0.failure != nil || $0.outgoing.isReady ? () : nil }
      // Taken by this task and not by who lets it go: so an acknowledgement is the newest when it is sent.
      let message = try state.update { state in
        if let failure = state.failure { throw failure }
        return state.outgoing.take()
      }
      guard let message else { return }
      // A sender that is done, or whose connection is lost, accepts nothing. Why arrives where messages are received,
      // behind those that are still to be applied.
      try? await transport.send(message)
    }
  }

  // MARK: Waiting

  private func awaitSink() async throws {
    await options.willAwaitSink?()
    try await wait { $0.runsInFlight == 0 }
  }

  /// Waits until `isTrue`. Used by the receiving task alone.
  /// - Throws: the sink's failure, or `CancellationError` when the session is over.
  private func wait(until isTrue: @escaping @Sendable (borrowing State) -> Bool) async throws {
    let result: Result<Void, any Error> = await state.wait { state in
      if let failure = state.failure { return .failure(failure) }
      if isTrue(state) { return .success(()) }
      return state.isOver ? .failure(CancellationError()) : nil
    }
    try result.get()
  }

  /// Ends all waits.
  private func end() { state.update { $0.isOver = true } }
}

/// Takes the place of content that its session has released.
private struct UnreadContent: SyncContent {
  let tree: MerkleTree = MerkleTree()
  func readRecords(from: [UInt8], to: [UInt8]?, limit: Int, into: inout [DigestRecord]) {}
}

/// Decodes chunks and measures how long that takes. Used by the receiving task alone.
private final class ChunkDecoder {
  private let firstOrdinal: Ordinal
  /// Made with the first chunk.
  private var reader: ChunkReader?
  var pace = ReceiverPace()
  /// `nil` once the sender has reported on its own controller.
  var guide: SenderGuide? = SenderGuide()
  private let start = ContinuousClock.now

  init(firstOrdinal: Ordinal) { self.firstOrdinal = firstOrdinal }

  var now: Duration { start.duration(to: .now) }

  func decode(_ chunk: Chunk, takesDeltas: Bool) throws(SyncProtocolError) -> [PatchPart] {
    if reader == nil { reader = ChunkReader(firstOrdinal: firstOrdinal) }
    return try reader?.receive(chunk, takesDeltas: takesDeltas) ?? []
  }
}
