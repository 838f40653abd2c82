import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// The source's side of a mirror. Each round is one sending session from one view.
struct MirrorSource: Sendable {
  /// Changes within this time share a round, and so a commit at the target.
  private static let shortestRound = Duration.milliseconds(20)
  /// An idle mirror still checks the roots and advances its position, so that it stays within the watch history.
  private static let longestPause = Duration.seconds(1)

  let replica: Replica
  let pool: ReadPool
  let start: MirrorMessage.Start
  let stream: MirrorStream
  /// Returns the keyspace with every acknowledged write and an up-to-date tree, or throws why the group lacks that.
  let currentView: @Sendable () async throws -> StateView

  /// Runs rounds until the call fails or is cancelled.
  func run(_ options: SyncOptions) async throws {
    let identity = try await replica.mirrorIdentity(on: pool)
    try await stream.send(.origin(try origin(of: try await currentView(), identity, withPast: true)))
    guard case .progress(let target) = try await stream.next() else { throw MirrorStream.outOfTurn }
    let position = start.compares ? .zero : target.index
    let feed = MirrorFeed()
    let series = SessionSeries(options, requested: start.settings)
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await series.adapt(to: stream.call.link) }
      group.addTask { try await feed.follow(start.keyspace, after: position, on: replica, pool: pool) }
      group.addTask {
        try await sendRounds(
          after: position, feed, series, MirrorIdentity(group: identity.group),
          isAttached: target.attached != nil)
      }
      try await group.next()
    }
  }

  /// - Parameter isAttached: the target has attached before the first round.
  private func sendRounds(
    after position: LogIndex, _ feed: MirrorFeed, _ series: SessionSeries, _ identity: MirrorIdentity,
    isAttached: Bool
  ) async throws {
    // If the watch has to start anew, the first view must not precede that start.
    try await feed.reach(replica.store.appliedIndex)
    var base: StateView?
    var counter = MirrorCounter()
    while true {
      let began = ContinuousClock.now
      let wasPushing = try await isCountingDuringPush()
      let view = try await currentView()
      counter.isDuringPush = try await isCountingDuringPush() || wasPushing
      let round = try await feed.takeRound(after: base?.index ?? position, through: view.index)
      try await send(
        round, from: base, to: view, identity, series.next(), &counter,
        targetGreetsFirst: isAttached || base != nil)
      base = view
      try await series.idle {
        try await Task.sleep(until: began + Self.shortestRound)
        try await feed.waitForWork(after: view.index, until: began + Self.longestPause)
        if showsRunningPushes { try await waitForPush() }
      }
    }
  }

  private var showsRunningPushes: Bool {
    replica.store.keyspace(named: start.keyspace)?.kind == .directory
      && !replica.store.isVersioned(start.keyspace)
  }

  /// Gives a running push time to finish. It deletes last, and only its deletions reveal renames and the bases of deltas.
  private func waitForPush() async throws {
    let end = ContinuousClock.now + Self.longestPause * 3
    while .now < end, try await pool.run({ try replica.writer(of: start.keyspace) }) != nil {
      try await Task.sleep(for: Self.shortestRound)
    }
  }

  private func isCountingDuringPush() async throws -> Bool {
    guard start.counts, showsRunningPushes else { return false }
    return try await pool.run { try replica.writer(of: start.keyspace) } != nil
  }

  /// - Parameter base: the view that the target equals; `nil` in the first round of a call.
  private func send(
    _ round: MirrorBacklog.Round, from base: StateView?, to view: StateView, _ identity: MirrorIdentity,
    _ options: SyncOptions, _ counter: inout MirrorCounter, targetGreetsFirst: Bool
  ) async throws {
    var origin = try origin(of: view, identity, withPast: base == nil)
    var options = options
    options.kind = origin.kind
    options.overwrites = true
    options.deletions = round == .gap && !start.deletesAnyway ? .guarded : .allowed
    // The order that keeps files complete depends on what the target has, which an interrupted round leaves unknown.
    if case .keys(let keys) = round, base != nil || origin.kind == .plain {
      options.knownChanges = try await netEffect(on: keys, from: base, to: view)
    }
    origin.compares = options.knownChanges == nil
    let entries = try ReplicaContent(view, keyspace: start.keyspace)
    var content = MirroredContent(entries)
    if start.counts || options.deletions == .guarded {
      content.countedEntries = try await counter.count(
        entries, changes: options.knownChanges, by: replica.fileCounter, on: pool)
    }
    if start.counts { origin.count = counter.report(content.countedEntries) }
    if options.deletions == .guarded { origin.guardedCount = content.countedEntries }
    try await stream.send(.origin(origin))
    let transport = RoundTransport(stream: stream, origin: origin, settings: start.settings)
    let patches = MirrorPatches(
      keeper: replica.patches, transport: transport, options: options, targetGreetsFirst: targetGreetsFirst)
    guard case .session(let hello) = try await patches.send(from: base, to: entries, pool: pool) else {
      return
    }
    _ = try await SyncSession.runSender(
      source: content, over: transport, options: options, pool: pool, opening: hello)
  }

  private func netEffect(on keys: [[UInt8]], from base: StateView?, to view: StateView) async throws
    -> [PlannedOperation]
  {
    let keyspace = try keyspace(in: view)
    var operations: [PlannedOperation] = []
    for first in stride(from: 0, to: keys.count, by: SyncLimits.recordsPerRead) {
      let page = Array(keys[first...].prefix(SyncLimits.recordsPerRead))
      operations += try await pool.run {
        let ranges: [(lower: [UInt8], upper: [UInt8]?)] = page.map { ($0, $0 + [0]) }
        return PlannedOperation.netEffect(
          on: page, before: try base?.digests(in: keyspace, ranges: ranges),
          after: try view.digests(in: keyspace, ranges: ranges))
      }
    }
    return operations
  }

  private func keyspace(in view: StateView) throws -> KeyspaceRecord {
    guard let record = view.keyspace(named: start.keyspace) else {
      throw GRPCStatus(.notFound, "there is no keyspace \(start.keyspace)")
    }
    return record
  }

  private func origin(of view: StateView, _ identity: MirrorIdentity, withPast: Bool) throws -> MirrorOrigin {
    let keyspace = try keyspace(in: view)
    var origin = MirrorOrigin(identity, keyspaceID: keyspace.id, kind: keyspace.kind, index: view.index)
    origin.upstream = view.controls.mirror(of: keyspace.name).map { [$0.source] + $0.upstream } ?? []
    origin.root = try view.tree(of: keyspace).root
    origin.isVersioned = view.isVersioned(keyspace.name)
    origin.epoch = view.epoch(at: view.index)
    origin.history = MirrorHistory.current(
      view.controls.mirrorHistory(of: keyspace), record: view.controls.mirror(of: keyspace.name))
    if withPast { origin.past = MirrorPast(view.epochs, term: view.term) }
    return origin
  }
}

/// Carries the session of one round, which ends with the target's progress.
private struct RoundTransport: SyncTransport {
  let stream: MirrorStream
  let origin: MirrorOrigin
  /// The client's requests. Those of the target's operator take precedence.
  let settings: [Setting]

  var link: ConnectionLink? { stream.call.link }

  func send(_ message: SyncMessage) async throws { try await stream.send(.sync(message.encode())) }
  func finish() async throws -> Bool { true }

  func receive() async throws -> SyncMessage? {
    switch try await stream.next() {
    case .progress: return nil
    case .start, .origin: throw MirrorStream.outOfTurn
    case .sync(let bytes):
      switch try SyncMessage(arriving: bytes) {
      case .hint(var hint):
        let given = hint.settings.map(\.name)
        hint.settings += settings.filter { !given.contains($0.name) }
        return .hint(hint)
      case .sealResult(let result) where !result.isEqual && !origin.compares:
        // This session has no deletion guard. The client asks for a comparison that has one.
        throw SyncProtocolError(
          .dataLoss, "the target's root differs from the source's at index \(origin.index.rawValue)")
      case let message: return message
      }
    }
  }
}

/// A keyspace that is sent in the order of a push.
private struct MirroredContent: SyncSource {
  private let content: ReplicaContent
  var countedEntries: Int

  init(_ content: ReplicaContent) {
    self.content = content
    countedEntries = content.tree.count
  }

  var index: LogIndex { content.index }
  var tree: MerkleTree { content.tree }
  var pushState: PushState { content.pushState }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try content.readValues(of: keys, visit)
  }

  func sorter(_ options: SyncOptions) -> any OperationSorter {
    options.kind == .directory ? DirectorySorter(content, options) : content.sorter(options)
  }
}
