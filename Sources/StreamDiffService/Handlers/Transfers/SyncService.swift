import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.StreamDiff`: the server's end of a session, in either role.
struct SyncService: Sendable {
  static let name = "streamdiff.v1.StreamDiff"

  let replica: Replica
  let pool: ReadPool
  /// For copies between members.
  let background: ReadPool
  let counters: ServiceCounters
  let registry: SyncRegistry
  let tuning: ServerTuning
  let traces: TraceDirectory?
  /// For repairs.
  let governor: SendGovernor
  let clientGovernor: SendGovernor
  let snapshots: SnapshotKeeper
  let reads: ReadGate
  /// The pulls of a fleet all ask about the same root.
  let lastArchiveCheck = AsyncCondition<(root: Digest, isArchive: Bool)?>(nil)
  let runningQuestions: AsyncCondition<Int> = AsyncCondition(0)
  let filteredTrees: FilteredTrees = FilteredTrees()

  var router: RPCRouter { RPCRouter(["/\(Self.name)/Sync": .stream(sync)]) }

  @Sendable private func sync(_ stream: ServerStream) async throws {
    var currentRead: ReadCall?
    do {
      let heartbeat = StreamHeartbeat.begin(on: stream) { registry.waiting }
      defer { heartbeat.cancel() }
      let opening = try await stream.endingWithServer { try await Self.hello(stream) }
      let snapshot = try await snapshots.read(stream.metadata, by: stream.peer, on: replica)
      let read = Self.read(in: opening, stream.metadata)
      currentRead = read
      if let read {
        try await reads.admit(read)
      } else if VersionRead(stream.metadata) != nil {
        throw VersionRead.writeRefusal
      } else if opening.mark == .zero, snapshot == nil {
        // Every healthy member has the state as it was at a mark. All other sessions need the leader.
        try await replica.waitForLeader()
      }
      if opening.awaitsTurn, !opening.baseQuestion.isEmpty {
        return try await answerQuestion(in: opening, on: stream)
      }
      if opening.awaitsTurn { return try await awaitTurn(opening) }
      let meter = SyncMeter()
      follow(meter, of: stream.peer, opening)
      let timeout = IdleTimeout()
      let kind: TransferQueue.Kind =
        read == nil ? .other : LightRead.firstKind(of: opening, on: stream, readsSnapshot: snapshot != nil)
      let ticket = try registry.add(
        kind, peer: stream.peer,
        keyspace: opening.governingKeyspace, isSending: opening.role == .receiver,
        meter: meter,
        timeout: timeout)
      let number = ticket.number
      defer { registry.remove(number) }
      defer { if opening.pullRequest?.firstCopyRoom ?? 0 > 0 { replica.patches.endPull(number) } }
      let queued = try await waitForSlot(ticket, for: opening, on: stream, readsSnapshot: snapshot != nil)
      let light =
        kind.isLight ? LightRead(registry: registry, number: number, hello: opening, call: stream) : nil
      let isNamedPush: Bool = read == nil && opening.role == .sender && opening.writer != stream.peer
      registry.attach(stream.link, writer: isNamedPush ? opening.writer : nil, to: number)
      let totals = opening.role == .receiver ? counters.sent : counters.received
      totals.begin(meter)
      defer { totals.end(meter) }
      let tuning = tuning.begin(number, peer: stream.peer, isSending: opening.role == .receiver)
      defer { self.tuning.end(number) }
      if let session = opening.session, !opening.isCompareOnly { registry.begin(session, number) }
      let transport = transport(for: opening, on: stream, tuning, timeout: timeout)
      defer { if opening.mark == .zero { replica.patches.note(meter.report, of: stream.peer) } }
      let status = GRPCStatus(.deadlineExceeded, "no message for \(SessionLimits.idle)")
      try await withTaskExecutorPreference(opening.mark == .zero ? nil : background) {
        try await timeout.run(limit: SessionLimits.idle, timeout: status, on: stream) {
          if let snapshot {
            return try await snapshot.run(treeOf: opening.governingKeyspace, progress: timeout) { view in
              let rest = try await serve(
                snapshot: view, at: VersionRead(inView: stream.metadata), isFixed: true, opening, transport,
                meter, tuning)
              try await rest?()
            }
          }
          // The leader runs a comparison with an ordinary keyspace as a push that writes nothing.
          let isVersioned = read?.version != nil || replica.store.isVersioned(opening.keyspace)
          if let read, opening.role == .receiver || replica.redirect != nil || isVersioned {
            return try await serve(read, opening, transport, meter, tuning, queued: queued, light: light)
          }
          switch opening.role {
          case .sender:
            try await routePush(opening, transport, meter, tuning) {
              try await receive(opening, transport, meter, tuning)
            }
          case .receiver:
            let rest = try await send(opening, transport, meter, tuning)
            try await rest?()
          }
        }
      }
      // The slot also bounds what pulls leave in the send queues.
      guard opening.role == .receiver else { return }
      try await stream.waitWhileSendSpaceIsScarce()
      registry.listUntilDelivered(number)
    } catch {
      if let currentRead { throw RPCError(mapping: reads.failure(error, of: currentRead)) }
      throw RPCError(mapping: error is StorageError ? replica.noting(error) : error)
    }
  }

  private func follow(_ meter: SyncMeter, of peer: String, _ hello: Hello) {
    let isSending = hello.role == .receiver
    meter.onReport { [advice = tuning.advice, patches = replica.patches] report in
      advice.note(report, peer: peer, isSending: isSending)
      // The patch for a push is encoded before its session has ended.
      if !isSending { patches.note(report, of: peer, pushingTo: hello.keyspace) }
    }
  }

  private func transport(
    for hello: Hello, on stream: ServerStream, _ tuning: SessionTuning, timeout: IdleTimeout
  )
    -> ServerSyncTransport
  {
    var transport = ServerSyncTransport(stream, timeout: timeout)
    guard hello.role == .sender, !hello.isCompareOnly else { return transport }
    transport.knownLink = replica.patches.link(to: stream.peer)
    if hello.patchOffer != nil, !tuning.settings.wantsFewestBytes {
      transport.patchEffort = replica.patches.effort(for: hello.keyspace, pusher: stream.peer)
    }
    return transport
  }

  /// - Returns: `nil` unless the session is a client's pull or comparison.
  private static func read(in hello: Hello, _ metadata: Metadata) -> ReadCall? {
    guard hello.role == .receiver || hello.isCompareOnly, hello.mark == .zero, !hello.awaitsTurn else {
      return nil
    }
    return ReadCall(.pull, of: hello.governingKeyspace, metadata)
  }

  /// Reads the client's hello. One that cannot be read is the mistake of a foreign client, not damage.
  private static func hello(_ stream: ServerStream) async throws -> Hello {
    guard let bytes = try await StreamHeartbeat.next(of: stream) else {
      throw GRPCStatus(.invalidArgument, "a session begins with a hello; the stream ended without one")
    }
    guard case .hello(var hello) = try SyncMessage(decoding: bytes) else {
      throw GRPCStatus(.invalidArgument, "the first message is not a hello")
    }
    try hello.checkKeyspace()
    if hello.writer.isEmpty { hello.writer = stream.peer }
    hello.writer = WriterText.client(claiming: hello.writer, verifiedAs: stream.caller.identity)
    return hello
  }

  /// Runs a push, or a comparison that a client has asked for.
  private func receive(
    _ hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter, _ tuning: SessionTuning
  ) async throws {
    if let content = try await contentWithoutExcluded(hello) {
      let kind = replica.store.keyspace(named: hello.keyspace)?.kind
      return try await compare(hello, content, of: kind, expiringOn: replica, transport, meter, tuning)
    }
    let kind = replica.store.keyspace(named: hello.keyspace)?.kind ?? hello.kind ?? .plain
    var options = ReceiverOptions(keyspace: hello.keyspace, kind: kind, session: hello.session ?? .random())
    (options.meter, options.tuning) = (meter, tuning)
    options.agreeOnDeadlines(with: hello, expiringOn: replica)
    options.spool = replica.patches.spool
    let sink = ReplicaSink(replica: replica, keyspace: hello.keyspace, kind: kind, session: hello.session)
    sink.isAbandoned.set { transport.isCancelled }
    sink.fillBatches(of: &options)
    // By then the session is the keyspace's only writer.
    options.onOpen = { try await checkArchive($0, of: kind, hello, transport) }
    if !hello.isCompareOnly { sink.patches.request(through: tuning) }
    do {
      try await withThrowingTaskGroup(of: Void.self) { [options] group in
        defer { group.cancelAll() }
        if kind == .directory { group.addTask { try await sink.keepWriter(over: transport.link) } }
        try await SyncSession.receivePush(
          hello, into: sink, over: transport, options: options, pool: pool, patches: sink.pushPatches)
      }
    } catch {
      if Self.isOver(error, transport) { await sink.leave() }
      throw error
    }
    await sink.leave()
    // Nothing was pushed: the keyspace is there all the same, and empty.
    if !hello.isCompareOnly, !hello.keyspace.isHidden, hello.root == MerkleTree().root,
      replica.store.keyspace(named: hello.keyspace) == nil
    {
      _ = try await replica.propose(.createKeyspace(hello.keyspace, kind))
    }
    counters.push.add(1)
  }

  /// Whether the client has given up its session. One whose connection broke, or whose bytes were damaged on the way,
  /// comes back and finds its keyspace kept.
  static func isOver(_ error: any Error, _ transport: ServerSyncTransport) -> Bool {
    guard !transport.isLost else { return false }
    return switch GRPCStatus(mapping: error).code {
    case .cancelled, .invalidArgument, .failedPrecondition, .resourceExhausted, .unimplemented: true
    default: false
    }
  }

  /// Time between two checks for another writer, and for all of them: a proxy may end a silent call.
  private static let turnInterval = Duration.milliseconds(50)
  private static let turnPatience = Duration.seconds(1)

  /// Returns as soon as the session may write the keyspace.
  /// - Throws: `SyncProtocolError(.busy)` with the writer's name after `turnPatience`.
  private func awaitTurn(_ hello: Hello) async throws {
    let end = ContinuousClock.now + Self.turnPatience
    while let writer = try await pool.run({ try replica.writer(of: hello.keyspace) }),
      writer.session != hello.session
    {
      guard .now < end else {
        throw SyncProtocolError(StateMachine.Refusal.busy(hello.keyspace, writer: writer.name))
      }
      try await Task.sleep(for: Self.turnInterval)
    }
  }

  /// Sends the patches that a pull's hello has announced. That may take hours, so it holds neither a view nor a tree.
  private typealias PatchDelivery = @Sendable () async throws -> Void

  /// Runs a pull from the current state, or a comparison with it.
  private func serve(
    _ read: ReadCall, _ hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter,
    _ tuning: SessionTuning, queued: QueuedPull?, light: LightRead?
  ) async throws {
    func attempt() async throws -> PatchDelivery? {
      let view = try await reads.refreshedView(for: read)
      if let request = hello.publish, let version = read.version {
        let gate = DamageGate(replica: replica, keyspace: hello.keyspace, pool: pool)
        try await gate.check(version, in: view, for: request)
      }
      return try await serve(
        snapshot: view, at: read.version, hello, transport, meter, tuning, queued: queued, light: light)
    }
    let rest: PatchDelivery?
    if let light { rest = try await light.run(over: transport, attempt) } else { rest = try await attempt() }
    try await rest?()
  }

  /// Runs a pull from a snapshot or an admitted view, or a comparison with it.
  /// - Parameter isFixed: the client has named the view, so its keys do not expire.
  private func serve(
    snapshot view: StateView, at version: VersionRead? = nil, isFixed: Bool = false, _ hello: Hello,
    _ transport: ServerSyncTransport, _ meter: SyncMeter,
    _ tuning: SessionTuning, queued: QueuedPull? = nil, light: LightRead? = nil
  ) async throws -> PatchDelivery? {
    let served = try await ServedView(withTree: view, of: hello.keyspace, at: version, pool: pool)
    let topMode = try await topMode(for: hello, of: served.version, in: view)
    let view = served.view
    if view.mayHaveDeadlines(hello.governingKeyspace) {
      // A snapshot has not loaded their tree yet.
      _ = try await pool.run { try view.deadlinePosition(of: hello.governingKeyspace) }
    }
    var transport = transport
    transport.servedVersion = served.version
    transport.topMode = topMode
    if hello.isPartial { transport.versionRoot = served.root }
    if hello.role == .receiver {
      return try await send(
        hello, transport, meter, tuning, from: view, isCurrent: !isFixed, queued: queued, light: light)
    }
    guard hello.isCompareOnly else { throw SnapshotRead.writeRefusal }
    let content = try ReplicaContent(view, keyspace: hello.keyspace)
    let (kind, expiring) = (content.keyspace?.kind, isFixed ? nil : replica)
    let part: any SyncContent = try await contentWithoutExcluded(hello, of: content) ?? content
    try light?.admitComparison(with: part.tree, over: &transport)
    try await compare(hello, part, of: kind, expiringOn: expiring, transport, meter, tuning)
    return nil
  }

  /// - Returns: `nil` unless an empty receiver pulls a private directory, or one whose mode is unreadable.
  private func topMode(for hello: Hello, of version: UInt64?, in view: StateView) async throws -> TopMode? {
    let isFirstCopy: Bool = hello.role == .receiver && hello.kind == .directory && hello.entries == 0
    guard isFirstCopy, view.keyspace(named: .reserved) != nil else { return nil }
    let mode: TopMode = try await pool.run {
      (try? view.topModes(of: hello.keyspace))?.mode(of: version) ?? .closed
    }
    return mode == .open ? nil : mode
  }

  /// Runs a pull, up to its patches if it has any.
  /// - Parameter snapshot: `nil` for a repair, which reads the stored entries at its mark.
  private func send(
    _ hello: Hello, _ transport: ServerSyncTransport, _ meter: SyncMeter, _ tuning: SessionTuning,
    from snapshot: StateView? = nil, isCurrent: Bool = false, queued: QueuedPull? = nil,
    light: LightRead? = nil
  ) async throws -> PatchDelivery? {
    let view = try snapshot ?? replica.marked(hello.mark).view
    let pool = hello.mark > .zero ? background : pool
    let source =
      snapshot == nil
      ? try ReplicaContent(stored: view, keyspace: hello.keyspace)
      : try ReplicaContent(view, keyspace: hello.keyspace)
    try await checkArchive(source, of: source.keyspace?.kind, hello, transport)
    var options = SenderOptions(keyspace: hello.keyspace, kind: source.keyspace?.kind)
    options.rules = .unguarded  // the client has its own limit
    options.spool = replica.patches.spool
    options.keepsFileOrder = snapshot != nil || replica.store.usesPacks
    options.carriesDeadlines = hello.carriesDeadlines
    (options.meter, options.tuning) = (meter, tuning)
    options.controller.knownLink = replica.patches.link(to: transport.peer)
    options.controller.governor = hello.mark == .zero ? clientGovernor : governor
    options.controller.refusals = self.tuning.refusals
    var transport = transport
    var sent: ReplicaContent = source
    sent.hashesPacked = hello.pullRequest == nil
    sent.needsCompleteSearch = snapshot != nil
    sent.places = replica.store.usesPacks ? FilePlaces() : nil
    let part: any SyncSource = try await contentWithoutExcluded(hello, of: sent) ?? sent
    let patches = try await answerPullRequest(
      in: hello, from: source, part: part, isCurrent: isCurrent, light: light, &transport, &options)
    // Each trace takes a descriptor and a buffer.
    let trace = patches.isEmpty || !registry.isCrowded ? traces?.begin(peer: transport.peer) : nil
    defer { extendLifetime(trace) }
    options.controller.trace = trace?.trace
    if let queued { try await greetAndWait(queued, hello, source, &transport, options) }
    if !patches.isEmpty {
      try await PatchStream.greet(hello, from: part, over: transport, options: options)
      return { [transport, options] in
        defer { extendLifetime(trace) }
        let start = Int(transport.pullResponse?.start?.offset ?? 0)
        try await PatchStream.send(patches, from: start, to: hello, over: transport, options: options) {
          registry.isCrowded
        }
        counters.pull.add(1)
      }
    }
    defer { countFallback(of: hello, transport, meter) }
    _ = try await SyncSession.runSender(
      source: part, over: transport, options: options, pool: pool, opening: .hello(hello))
    counters.pull.add(1)
    return nil
  }
}
