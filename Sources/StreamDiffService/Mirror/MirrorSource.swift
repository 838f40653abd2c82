import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The source's side of a mirror. Each round is one sending session from one view, and a second one if the target's
/// deadlines still differ.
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
  func run(_ options: SenderOptions) async throws {
    guard start.carriesDeadlines else {
      throw SyncProtocolError(.refused, MirrorMessage.refusal(ofOutdated: "the `mirror` command"))
    }
    let identity = try await replica.mirrorIdentity(on: pool)
    let channel = start.channel.map {
      MirroredChannel(tag: $0, keyspace: start.keyspace, pool: pool, currentView: currentView)
    }
    try await greet(as: identity, channel)
    guard case .progress(let target) = try await stream.next() else { throw MirrorStream.outOfTurn }
    guard let attached = target.attached else {
      throw SyncProtocolError(
        .refused, MirrorMessage.refusal(ofOutdated: "the target"))
    }
    let position = start.compares ? .zero : target.index
    let feed = MirrorFeed()
    let series = SessionSeries(options, requested: start.settings)
    if let channel {
      return try await race(
        { try await series.adapt(to: stream.call.link) },
        { try await channel.watch(on: replica) },
        { try await sendRounds(of: channel, series, MirrorIdentity(group: identity.group), to: target) })
    }
    try await race(
      { try await series.adapt(to: stream.call.link) },
      { try await feed.follow(start.keyspace, after: position, on: replica, pool: pool) },
      { try await feed.followDeadlines(of: start.keyspace, on: replica, pool: pool) },
      {
        try await sendRounds(
          after: position, feed, series, MirrorIdentity(group: identity.group),
          MirrorClock(target: attached.clock), replacesTarget: attached.isUnrelated)
      })
  }

  private func greet(as identity: MirrorIdentity, _ channel: MirroredChannel?) async throws {
    let reading = try await channel?.read(hasExisted: start.resumes)
    let view = if let reading { reading.view } else { try await currentView() }
    var origin = try origin(of: view, identity, withPast: true)
    origin.provenance = reading?.provenance
    try await stream.send(.origin(origin))
  }

  /// Names the channel's version to the target. If the target lacks it, this copies it and then names it again, unless a
  /// rollback has withdrawn it meanwhile.
  private func sendRounds(
    of channel: MirroredChannel, _ series: SessionSeries, _ identity: MirrorIdentity,
    to target: MirrorMessage.Progress
  ) async throws {
    var isGuarded = start.compares || target.index == .zero
    if target.attached?.isUnrelated == true { isGuarded = false }
    var base: StateView?
    var copied: MirroredChannel.Reading?
    while true {
      let began = ContinuousClock.now
      var reading = try await channel.read()
      if let copied, !reading.hasWithdrawn(copied) { reading = copied }
      var origin = try origin(of: reading.view, identity, withPast: base == nil)
      origin.compares = copied.take() != nil
      origin.provenance = reading.provenance
      origin.moveMessage = reading.moves.first?.message ?? ""
      if start.counts { origin.count = try await channel.userEntries(in: reading, by: replica.fileCounter) }
      // A rollback is no accident, and stopping at it would leave the site on the withdrawn version.
      if start.counts, reading.moves.first?.withdraws == true { origin.deletedCount = 0 }
      try await stream.send(.origin(origin))
      guard case .progress(let reply) = try await stream.next() else { throw MirrorStream.outOfTurn }
      if reply.isChannelPending {
        try await channel.unlessWithdrawn(reading) { [base, isGuarded, view = reading.view] in
          // The tree of an older version may take long to build.
          for each in [base, view].compactMap(\.self) { _ = try await channel.content(of: each) }
          var counter = MirrorCounter()
          try await send(
            isGuarded ? .gap : .overflow, from: base, to: view, identity, series, &counter,
            MirrorClock(target: target.attached?.clock))
        }
        copied = reading
      }
      base = reading.view
      isGuarded = false
      guard copied == nil else { continue }
      try await series.idle { [index = reading.view.index] in
        try await Task.sleep(until: began + Self.shortestRound)
        try await channel.waitForMove(after: index, until: began + Self.longestPause)
      }
    }
  }

  /// - Parameter replacesTarget: whether the first round runs without the deletion guard.
  private func sendRounds(
    after position: LogIndex, _ feed: MirrorFeed, _ series: SessionSeries, _ identity: MirrorIdentity,
    _ clock: MirrorClock, replacesTarget: Bool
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
      var round = try await feed.takeRound(after: base?.index ?? position, through: view.index)
      if replacesTarget, base == nil { round = .overflow }
      if view.mayHaveDeadlines(start.keyspace) { feed.beginWatchingDeadlines() }
      try await send(round, from: base, to: view, identity, series, &counter, clock)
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
    _ series: SessionSeries, _ counter: inout MirrorCounter, _ clock: MirrorClock
  ) async throws {
    var origin = try origin(of: view, identity, withPast: base == nil)
    var options = series.next()
    options.kind = origin.kind
    options.carriesDeadlines = true
    if origin.kind == .directory {
      options.topMode = try? await pool.run {
        let version: UInt64? = try view.version(of: start.keyspace)?.number.rawValue
        return try replica.view().topModes(of: start.keyspace).mode(of: version)
      }
    }
    options.overwrites = true
    options.rules.deletions = round == .gap && !start.deletesAnyway ? .guarded : .allowed
    // The order that keeps files complete depends on what the target has, which an interrupted round leaves unknown.
    if case .keys(let keys) = round, base != nil || origin.kind == .plain {
      options.knownChanges = try await netEffect(on: keys, from: base, to: view)
    }
    origin.compares = options.knownChanges == nil
    let entries = try ReplicaContent(view, keyspace: start.keyspace)
    var content = MirroredContent(entries)
    if start.counts || options.rules.deletions == .guarded {
      content.countedEntries = try await counter.count(
        entries, changes: options.knownChanges, by: replica.fileCounter, on: pool)
    }
    if start.counts { origin.count = counter.report(content.countedEntries) }
    if options.rules.deletions == .guarded { origin.guardedCount = content.countedEntries }
    let old = try base.map { try ReplicaContent($0, keyspace: start.keyspace) }
    let changes = old.map { MirrorChanges(from: $0, to: entries, known: options.knownChanges) }
    if start.counts, old?.deadlines != nil {
      origin.deletedCount = try await pool.run { try changes?.deletions(at: clock.now) }
    }
    try await stream.send(.origin(origin))
    let transport = RoundTransport(
      stream: stream, origin: origin, settings: start.settings, meter: options.meter)
    let patches = MirrorPatches(keeper: replica.patches, transport: transport, options: options)
    if case .session(let hello) = try await patches.send(from: base, to: entries, pool: pool) {
      _ = try await SyncSession.runSender(
        source: content, over: transport, options: options, pool: pool, opening: hello)
    }
    guard transport.needsDeadlines else { return }
    try await sendDeadlines(of: entries, changes, in: origin, series.next())
  }

  /// Continues a round whose values have arrived.
  /// - Parameter changes: `nil` in the first round of a call.
  private func sendDeadlines(
    of content: ReplicaContent, _ changes: MirrorChanges?, in origin: MirrorOrigin, _ options: SenderOptions
  ) async throws {
    var options = options
    options.keyspace = start.keyspace.deadlines
    options.kind = .plain
    options.overwrites = true
    options.rules.deletions = .allowed
    options.knownChanges = try await pool.run { try changes?.deadlineOperations() }
    // This session deletes no key, so it needs no guard before it falls back to a comparison.
    var origin = origin
    origin.compares = true
    let transport = RoundTransport(
      stream: stream, origin: origin, settings: start.settings, meter: options.meter)
    let deadlines: any SyncSource = content.deadlines ?? DeadlineTable()
    _ = try await SyncSession.runSender(source: deadlines, over: transport, options: options, pool: pool)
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
      throw GRPCStatus(missing: start.keyspace)
    }
    return record
  }

  private func origin(of view: StateView, _ identity: MirrorIdentity, withPast: Bool) throws -> MirrorOrigin {
    let keyspace = try keyspace(in: view)
    var origin = MirrorOrigin(identity, keyspaceID: keyspace.id, kind: keyspace.kind, index: view.index)
    origin.upstream = view.controls.mirror(of: keyspace.name).map { [$0.source] + $0.upstream } ?? []
    origin.isVersioned = view.isVersioned(keyspace.name)
    origin.epoch = view.epoch(at: view.index)
    origin.history = MirrorHistory.current(
      view.controls.mirrorHistory(of: keyspace), record: view.controls.mirror(of: keyspace.name))
    if withPast {
      origin.past = MirrorPast(view.epochs, term: view.term)
      origin.carriesDeadlines = true
    }
    let version = try view.version(of: keyspace.name)
    origin.versionMessage = version?.note.message ?? ""
    if let channel = start.channel {
      // A version has no deadlines, and its record has the root, so an idle round builds no tree.
      origin.channel = channel
      origin.root = version?.root
      return origin
    }
    origin.root = try view.tree(of: keyspace).root
    origin.deadlines = try ReplicaContent(view, keyspace: keyspace.name).deadlineSummary
    return origin
  }
}

/// Carries one session of a round, which ends with the target's progress.
private final class RoundTransport: SyncTransport {
  let stream: MirrorStream
  let origin: MirrorOrigin
  /// The client's requests. Those of the target's operator take precedence.
  let settings: [Setting]
  private let meter: SyncMeter
  private let isContinued = Atomic(false)
  private let lastReport: Mutex<AdaptationReport?> = Mutex(nil)

  init(stream: MirrorStream, origin: MirrorOrigin, settings: [Setting], meter: SyncMeter) {
    (self.stream, self.origin, self.settings, self.meter) = (stream, origin, settings, meter)
  }

  /// Whether the session has ended with the target's request for the deadlines.
  var needsDeadlines: Bool { isContinued.load(ordering: .relaxed) }
  var link: ConnectionLink? { stream.call.link }

  func send(_ message: SyncMessage) async throws {
    if let report = report(before: message) { try await stream.send(.sync(report.encode())) }
    try await stream.send(.sync(message.encode()))
  }

  /// A client with settings sums up the controller's reports. They can travel only within a session, so they accompany data.
  private func report(before message: SyncMessage) -> SyncMessage? {
    switch message {
    case .chunk, .rootPatch:
      guard !settings.isEmpty, let report = meter.report else { return nil }
      return lastReport.withLock { exchange(&$0, with: report) } == report ? nil : .report(report)
    default: return nil
    }
  }

  func finish() async throws -> Bool { true }

  func receive() async throws -> SyncMessage? {
    switch try await stream.next() {
    case .progress(let progress):
      isContinued.store(progress.needsDeadlines, ordering: .relaxed)
      return nil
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
