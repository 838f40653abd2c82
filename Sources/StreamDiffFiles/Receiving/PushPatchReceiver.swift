package import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// The receiver's side of a push that offers a patch. It is the receiving session's transport.
///
///     client ─ patch ─▶ decoder ─┬─ operations ─▶ draft ─ an empty round ────────▶ receiving session
///        │                       └─ layers ─▶ local sender ─ first round ────────────┤
///        └──────────────── a comparison, or later rounds ────────────────────────────┘
///
/// The patch is untrusted. It reads only the content that the session compares, or a retained version of that keyspace, and its
/// root is checked before any reader can see a change. A partial patch brings only some files, as the first round of a
/// comparison may. The local sender writes what the client would have, in the same order and with the same expectations, so
/// concurrent writes cause conflicts as usual. The client gets the acknowledgements and the seal, and runs any later round.
final class PushPatchReceiver: Sendable {
  private enum Phase {
    /// Messages pass between client and session.
    case remote
    /// The session has accepted the offer, and the client asks which files it has.
    case answering(PushPatchDecoder)
    /// The session has accepted the offer, and the client asks which files it has in any version.
    case restoring(RetainedBase)
    /// The session has accepted the offer.
    case decoding(PushPatchDecoder)
    case applying(HashedPieces?)
    /// The draft has the result of the patch, and the session publishes it.
    case sealing
  }

  private struct State {
    var phase = Phase.remote
    /// What the session compares. Released with its hello.
    var content: (any SyncContent)?
    /// The versions at which the offered patch may start. Released with the hello, too.
    var versions: [EarlierVersion] = []
    /// The session's hello, which the local sender needs too.
    var hello: Hello?
    var hint = AdaptationHint()
    /// Whether the client waits for this side.
    var isWorking = false
    var lastSequence: UInt64 = 0
    /// The bytes of the chunks that the client has sent, and why it has not sent them as a patch.
    var comparedBytes: UInt64 = 0
    var fallback = Fallback.otherFiles
    /// Why the client's messages have ended.
    var failure: (any Error)?
  }

  /// The client takes a long silence for a failure, and so does a server that is draining.
  private static let signOfLife = Duration.seconds(2)

  private let sender: Hello
  private let remote: any SyncTransport
  private let options: ReceiverOptions
  private let pool: ReadPool
  private let hooks: PushPatchHooks
  private let state = Mutex(State())
  private let decoded = BoundedChannel<LayeredSource>(capacity: 1)
  /// The seal waits while this is set, so that no receiver asks for the patch before the server has it.
  private let isHandingOver: AsyncCondition<Bool> = AsyncCondition(false)
  private let toSender = BoundedChannel<SyncMessage>(capacity: SessionLimits.receiverMessages)
  private let toReceiver = BoundedChannel<SyncMessage>(capacity: 2)

  init(
    from sender: Hello, over remote: any SyncTransport, options: ReceiverOptions, pool: ReadPool,
    hooks: PushPatchHooks
  ) {
    self.sender = sender
    self.remote = remote
    self.options = options
    self.pool = pool
    self.hooks = hooks
  }

  /// Runs the session. Call it once.
  func run(into sink: some SyncSink) async throws {
    var options = options
    options.onOpen = { [onOpen = options.onOpen] content in
      try await onOpen?(content)
      let versions = try await self.earlierVersions(beside: content)
      self.state.withLock { state in
        state.content = content
        state.versions = versions
      }
    }
    try await withThrowingTaskGroup(of: Bool.self) { group in
      defer {
        group.cancelAll()
        decoded.finish()
        toSender.finish()
        toReceiver.finish()
      }
      for helper in [readClient, runLocalSender, sendSignsOfLife] {
        group.addTask {
          try await helper()
          return false
        }
      }
      group.addTask { [options] in
        _ = try await SyncSession.runReceiver(
          sink: sink, over: self, options: options, pool: self.pool, opening: .hello(self.sender))
        return true
      }
      while try await group.next() == false {}
    }
    let fallback = state.withLock {
      $0.comparedBytes >= Fallback.notableBytes && $0.hello?.entries != 0 ? $0.fallback : nil
    }
    fallback.map(hooks.compared)
  }

  private func earlierVersions(beside content: any SyncContent) async throws -> [EarlierVersion] {
    guard let offer = sender.patchOffer, offer.base != content.tree.root else { return [] }
    return try await pool.run { [hooks] in (try? hooks.earlierVersions(offer.base)) ?? [] }
  }

  @Sendable private func readClient() async throws {
    defer { toReceiver.finish() }
    do {
      while let message = try await remote.receive() { try await route(message) }
    } catch {
      // The session first applies what has arrived.
      state.withLock { $0.failure = error }
    }
  }

  private func route(_ message: SyncMessage) async throws {
    switch (message, state.withLock { $0.phase }) {
    case (.report(let report), _): options.meter.update(report: report)
    case (_, .applying), (_, .sealing):
      throw SyncProtocolError(.protocolViolation, "the sender continues after its patch")
    case (.rootPatch(let bytes), .answering(let decoder)):
      let question = try PatchQuestion(decoding: bytes)
      let answer = try await pool.run { try decoder.answer(question) }
      if question.isLast { state.withLock { $0.phase = .decoding(decoder) } }
      try await remote.send(.rootPatch(answer))
    case (.rootPatch(let bytes), .restoring(let base)):
      try await restore(try PatchQuestion(decoding: bytes), from: base)
    case (.rootPatch(let bytes), .decoding(let decoder)):
      try await decode(try PatchStream.part(in: bytes, meter: options.meter), with: decoder)
    // These parts have left before the refusal arrived.
    case (.rootPatch, .remote) where state.withLock({ $0.hello?.takesPatch == true }): break
    case (_, .answering(let decoder)), (_, .decoding(let decoder)):
      try await abandon(decoder)
      try await route(message)
    default:
      state.withLock { state in
        state.phase = .remote
        if case .chunk(let chunk) = message { state.comparedBytes += UInt64(chunk.payload.count) }
      }
      await toReceiver.put(message)
    }
  }

  private func restore(_ question: PatchQuestion, from base: RetainedBase) async throws {
    try await remote.send(.rootPatch(try await pool.run { try base.answer(question) }))
    do {
      guard question.isLast, let offer = sender.patchOffer, let root = sender.root else { return }
      state.withLock { $0.isWorking = true }
      let decoder = try await pool.run { [hooks, options] in
        try base.makeDecoder(for: offer, leadingTo: root, hooks: hooks, meter: options.meter)
      }
      state.withLock { state in
        state.phase = .decoding(decoder)
        state.isWorking = false
      }
    } catch {
      try await refuse(error)
    }
  }

  private func decode(_ part: [UInt8], with decoder: PushPatchDecoder) async throws {
    state.withLock { $0.isWorking = true }
    let result: PushPatchDecoder.Decoded?
    do {
      result = try await decoder.decode(part, on: pool)
    } catch let failure as DraftPatchWriter.DraftFailure {
      throw failure.cause
    } catch {
      try Task.checkCancellation()
      try await abandon(decoder)
      return try await refuse(error)
    }
    guard let result else { return state.withLock { $0.isWorking = false } }
    isHandingOver.update { $0 = true }
    defer { isHandingOver.update { $0 = false } }
    switch result {
    case .layers(let content):
      state.withLock { [hashed = decoder.hashedPieces] in $0.phase = .applying(hashed) }
      await decoded.put(content)
    case .draft: try await endRound()
    }
    // The round has begun, so a failure here must not refuse the patch.
    try? await pool.run { decoder.handOver(result) }
  }

  /// Makes the session seal the draft, by a round without operations.
  private func endRound() async throws {
    let lastOrdinal = state.withLock { state in
      state.phase = .sealing
      return state.hello?.lastOrdinal ?? .zero
    }
    var writer = ChunkWriter(firstOrdinal: lastOrdinal + 1)
    guard
      let chunk = try writer.nextChunk(
        settings: ChunkSettings(bytes: 1 << 16, encoding: .plain), ending: true)
    else {
      preconditionFailure("a round ends without a chunk")
    }
    await toReceiver.put(.chunk(chunk))
  }

  /// The client will compare with the content in the session's hello, so the draft must have that content again.
  private func abandon(_ decoder: PushPatchDecoder) async throws {
    state.withLock { $0.isWorking = true }
    try await decoder.abandon()
    state.withLock { ($0.phase, $0.isWorking) = (.remote, false) }
  }

  /// Tells the client to compare instead.
  private func refuse(_ error: any Error) async throws {
    try Task.checkCancellation()
    hooks.refused(error)
    state.withLock {
      ($0.phase, $0.isWorking, $0.fallback) = (.remote, false, error is NoSpoolSpace ? .noSpace : .failed)
    }
    try await remote.send(.rootPatch(Array("\(error)".utf8)))
  }

  @Sendable private func runLocalSender() async throws {
    guard let content = await decoded.take(), let offer = sender.patchOffer,
      let (hello, hint) = state.withLock({ state in state.hello.map { ($0, state.hint) } })
    else { return }
    var local = SenderOptions(keyspace: options.keyspace, kind: options.kind)
    local.adaptToInProcessTransport()
    local.spool = hooks.spool
    // The client has checked the deletion guard.
    local.rules.deletions = offer.keepsExtra ? .none : .allowed
    local.rules.sparesOthers = offer.sparesOthers
    local.overwrites = offer.overwrites
    local.pullRequest = PullRequest(wantsOutline: false, takesPatches: false, isSingleRound: true)
    var greeting = hello
    greeting.takesPatch = false
    let transport = LocalSenderTransport(
      input: toSender, output: toReceiver, unread: [.hello(greeting), .hint(Self.withoutSettings(hint))])
    defer { toSender.finish() }
    _ = try await SyncSession.runSender(source: content, over: transport, options: local, pool: pool)
  }

  /// Requested settings are meant for the client. Deltas within one process would only cost time.
  private static func withoutSettings(_ hint: AdaptationHint) -> AdaptationHint {
    var hint = hint
    hint.settings = []
    return hint
  }

  @Sendable private func sendSignsOfLife() async throws {
    while true {
      try await Task.sleep(for: Self.signOfLife)
      if let hint = state.withLock({ $0.isWorking ? $0.hint : nil }) { try? await remote.send(.hint(hint)) }
    }
  }
}

extension PushPatchReceiver: SyncTransport {
  var link: ConnectionLink? { remote.link }
  var endsByReturning: Bool { remote.endsByReturning }
  var hasLocalChunks: Bool {
    switch state.withLock({ $0.phase }) {
    case .applying, .sealing: true
    case .remote, .answering, .restoring, .decoding: false
    }
  }

  private var hasLocalSender: Bool {
    if case .applying = state.withLock({ $0.phase }) { true } else { false }
  }

  func hasVerifiedPieces(in operations: EncodedOperations) -> Bool {
    // A chunk that the client has sent before its patch may still be queued.
    guard case (.applying(let hashed?), 0) = state.withLock({ ($0.phase, $0.comparedBytes) }) else {
      return false
    }
    return hashed.covers(operations)
  }

  func finish() async throws -> Bool { try await remote.finish() }

  func send(_ message: SyncMessage) async throws {
    switch message {
    case .hello(let hello): return try await remote.send(.hello(answer(with: hello)))
    case .hint(let hint):
      state.withLock { $0.hint = hint }
      if hasLocalSender { await toSender.put(.hint(Self.withoutSettings(hint))) }
    case .ack where hasLocalSender: await toSender.put(message)
    case .sealResult(var result) where hasLocalChunks:
      result.lastSequence = state.withLock { state in
        (state.phase, state.isWorking) = (.remote, false)
        return state.lastSequence
      }
      return try await remote.send(.sealResult(result))
    default: if hasLocalSender { return await toSender.put(message) }
    }
    try await remote.send(message)
  }

  /// Accepts the offer in the session's hello, if it can.
  private func answer(with hello: Hello) -> Hello {
    var hello = hello
    let (content, versions) = state.withLock { ($0.content.take(), exchange(&$0.versions, with: [])) }
    let search = sender.patchOffer.flatMap { VersionSearch(for: $0, among: versions.map(\.root), at: hello) }
    hello.retainsBase = search != nil
    if hello.canTakePatch(from: sender), let base = content as? LayeredSource.Base, let kind = options.kind,
      let root = sender.root, let offer = sender.patchOffer
    {
      (hello.takesPatch, hello.takesHeldPieces) = (true, true)
      if let search {
        state.withLock { $0.phase = .restoring(RetainedBase(search, in: versions, beside: base, kind: kind)) }
      } else {
        let isPartial = !hello.isAtBase(of: offer)
        let decoder = PushPatchDecoder(
          for: offer, base: base, kind: kind, leadingTo: root, isPartial: isPartial, hooks: hooks,
          meter: options.meter)
        state.withLock { $0.phase = isPartial ? .answering(decoder) : .decoding(decoder) }
      }
    } else {
      state.withLock {
        $0.fallback = hello.deadlines == nil && !sender.carriesDeadlines ? .unknownBase : .deadlines
      }
    }
    state.withLock { [hello] in $0.hello = hello }
    return hello
  }

  func receive() async throws -> SyncMessage? {
    while true {
      let message = await withTaskCancellationHandler {
        await toReceiver.take()
      } onCancel: {
        toReceiver.finish()
      }
      try Task.checkCancellation()
      switch message {
      // The session has the client's hello.
      case .hello? where hasLocalChunks: continue
      case .chunk(let chunk)?:
        state.withLock { $0.lastSequence = chunk.sequence }
        if chunk.isLast { try await isHandingOver.waitUnlessCancelled { $0 ? nil : () } }
      case nil: if let failure = state.withLock({ $0.failure }) { throw failure }
      default: break
      }
      return message
    }
  }
}

extension SyncSession {
  /// Receives a push whose hello has been read. If it offers a patch, `patches` learns what becomes of that.
  package static func receivePush(
    _ hello: Hello, into sink: some SyncSink, over transport: some SyncTransport, options: ReceiverOptions,
    pool: ReadPool, patches: PushPatchHooks
  ) async throws {
    if hello.patchOffer != nil, options.tuning.settings.delta != .never {
      try await PushPatchReceiver(from: hello, over: transport, options: options, pool: pool, hooks: patches)
        .run(into: sink)
    } else {
      let isUpdate = Atomic(false)
      var options = options
      options.onOpen = { [onOpen = options.onOpen] content in
        try await onOpen?(content)
        isUpdate.store(content.tree.count > 0, ordering: .relaxed)
      }
      _ = try await runReceiver(
        sink: sink, over: transport, options: options, pool: pool, opening: .hello(hello))
      guard isUpdate.load(ordering: .relaxed), options.kind == .directory || hello.patchOffer != nil,
        options.meter.payloadBytes.value >= Fallback.notableBytes
      else { return }
      patches.compared(hello.patchOffer == nil ? .unknownBase : .off)
    }
  }
}
