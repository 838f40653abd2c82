import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The target's side of a mirror. Each round is one receiving session, and a second one if deadlines still differ.
/// All sessions of a call share one session record.
///
/// A target only copies its source's deletions, so it shows due keys while it is behind.
final class MirrorTarget: Sendable {
  private struct Round {
    let origin: MirrorOrigin
    let position: MirrorPosition
    var isInHistory = false
    var isCommitted = false
    /// If either side has deadlines, the position waits until their roots are known to be equal.
    var defersPosition = false
    /// Whether the session on `NAME@deadlines` has begun.
    var isOnDeadlines = false
    var seals = 0
    var changedFiles = 0
    /// The source's latest hello.
    var source: Hello?

    var sourcePushState: PushState { source?.pushState ?? .unknown }
  }

  private let attachment: MirrorAttachment
  private let stream: MirrorStream
  private let sink: ReplicaSink
  private let deadlineSink: ReplicaSink
  /// The keyspace's deadlines when its content was last read.
  private let deadlines = Mutex<DeadlineSummary?>(nil)
  /// `nil` unless the target is versioned.
  private let publisher: MirrorPublisher?
  private let lastOrdinal = Mutex(Ordinal.zero)
  /// `nil` between rounds.
  private let round = Mutex<Round?>(nil)

  init(_ attachment: MirrorAttachment, stream: MirrorStream) {
    self.attachment = attachment
    self.stream = stream
    sink = ReplicaSink(
      replica: attachment.host.replica, keyspace: attachment.keyspace, kind: attachment.kind,
      session: attachment.session)
    deadlineSink = ReplicaSink(
      replica: attachment.host.replica, keyspace: attachment.keyspace.deadlines, kind: .plain,
      session: attachment.session)
    publisher =
      attachment.report.isVersioned
      ? MirrorPublisher(attachment, sink: sink, caller: stream.call.caller.identity) : nil
  }

  /// Receives rounds until the call fails or is cancelled.
  func run(_ options: ReceiverOptions, pool: ReadPool) async throws {
    var options = options
    options.kind = attachment.kind
    options.carriesDeadlines = true
    options.marksDueKeys = true
    sink.patches.request(through: options.tuning)
    options.spool = attachment.host.replica.patches.spool
    // The session ends with this call, so its draft has no writer. A cancelled task could not propose that.
    defer { if publisher?.hasDraft == true { Task { [sink] in await sink.leave() } } }
    do {
      while true {
        if let channel = attachment.channel {
          try await stream.send(.progress(try await receiveRound(of: channel, options, pool: pool)))
        } else {
          try await stream.send(.progress(try await receiveRound(options, pool: pool)))
        }
      }
    } catch let error as SyncProtocolError where error.code == .busy {
      // The session was revoked, and the record tells why.
      _ = try attachment.record()
      throw error
    } catch let failure as VersionFailure {
      _ = try attachment.record()
      throw SyncProtocolError(failure.refusal)
    }
  }

  /// Copies versions until the source names one that the target retains, and moves the channel there.
  private func receiveRound(of channel: VersionTag, _ options: ReceiverOptions, pool: ReadPool) async throws
    -> MirrorMessage.Progress
  {
    guard let publisher else { preconditionFailure("the mirror of channel \(channel) is not atomic") }
    var progress = MirrorMessage.Progress(index: .zero)
    while true {
      guard case .origin(let origin) = try await stream.next() else { throw MirrorStream.outOfTurn }
      let position = MirrorPosition(index: origin.index, time: UnixTime.milliseconds)
      try await attachment.accept(origin)
      if let (version, hasMoved) = try await publisher.move(channel, to: origin, at: position) {
        progress.index = position.index
        progress.content = version.position
        progress.version = version.number.rawValue
        progress.hasMovedChannel = hasMoved
        if attachment.kind == .directory { progress.files = await files(withRoot: version.root, on: pool) }
        return progress
      }
      var pending = MirrorMessage.Progress(index: try attachment.record().position.index)
      pending.isChannelPending = true
      try await stream.send(.progress(pending))
      progress = try await receiveRound(options, pool: pool)
      pending.index = progress.index
      try await stream.send(.progress(pending))
    }
  }

  private func receiveRound(_ options: ReceiverOptions, pool: ReadPool) async throws -> MirrorMessage.Progress
  {
    let reused = options.meter.reusedBytes.value
    let receiver = MirrorPatchReceiver(
      over: self, options: options, pool: pool,
      guardedCount: { self.round.withLock { $0?.origin.guardedCount } },
      freeBytes: { self.attachment.host.replica.patches.freeBytes },
      report: { self.attachment.host.replica.patches.received(failure: $0) })
    let report = try await receiver.run(into: self)
    defer { round.withLock { $0 = nil } }
    guard let round = round.withLock({ $0 }) else { throw MirrorStream.outOfTurn }
    let content = report.outcome.position.content
    var progress = MirrorMessage.Progress(index: round.position.index)
    progress.changed = report.operations
    progress.deadlines = round.origin.deadlines?.count ?? 0
    if let publisher {
      // The draft stays open, and a later round completes it.
      if round.sourcePushState.isUnfinished { return .init(index: try attachment.record().position.index) }
      try await publisher.beginUnlessPublished()
      try await addRoundToHistory()
      progress.version = try await publisher.publish(content, of: round.origin, at: round.position).rawValue
    } else {
      if deadlines.withLock({ $0 }) != round.origin.deadlines {
        progress.changed += try await receiveDeadlines(for: round, options, pool: pool)
      }
      try await addRoundToHistory()
      try await sink.marker.complete(as: round.sourcePushState, fence: attachment.fence)
      if !round.isCommitted { try await attachment.commit(round.position, fence: attachment.fence) }
    }
    progress.content = content
    if attachment.kind == .directory {
      if let source = round.source { await attachment.host.replica.settleTopMode(for: source, on: pool) }
      progress.files = await files(withRoot: content.root, on: pool)
      progress.changedFiles = round.changedFiles
    }
    progress.bytesReused = options.meter.reusedBytes.value - reused
    return progress
  }

  /// Continues a round whose values are equal to the source's.
  /// - Returns: the number of deadlines that have changed.
  private func receiveDeadlines(for current: Round, _ options: ReceiverOptions, pool: ReadPool) async throws
    -> Int
  {
    var request = MirrorMessage.Progress(index: try attachment.record().position.index)
    request.needsDeadlines = true
    try await stream.send(.progress(request))
    round.withLock { round in
      round?.isOnDeadlines = true
      round?.seals = 0
    }
    deadlineSink.beginMirrorRound(to: current.position, fence: attachment.fence)
    var options = options
    options.keyspace = attachment.keyspace.deadlines
    let report = try await SyncSession.runReceiver(sink: self, over: self, options: options, pool: pool)
    guard
      report.outcome.position.content.root == current.origin.deadlines?.root ?? KeyspacePosition.empty.root
    else {
      throw SyncProtocolError(.dataLoss, "the target's deadlines differ from the source's")
    }
    return report.operations
  }

  private var isOnDeadlines: Bool { round.withLock { $0?.isOnDeadlines == true } }

  private func files(withRoot root: Digest, on pool: ReadPool) async -> Int? {
    let counter = attachment.host.replica.fileCounter
    if let known = counter[root] { return known }
    guard let view = try? await attachment.host.replica.refreshedView(of: attachment.keyspace) else {
      return nil
    }
    return await counter.files(
      in: attachment.keyspace, withRoot: root, of: view, on: pool, until: .now + FileCounter.timeLimit)
  }

  private func addRoundToHistory() async throws {
    guard let current = round.withLock({ $0 }), !current.isInHistory else { return }
    try await attachment.willReceive(current.origin)
    round.withLock { $0?.isInHistory = true }
  }
}

extension MirrorTarget: SyncTransport {
  var link: ConnectionLink? { stream.call.link }
  var endsByReturning: Bool { true }

  func send(_ message: SyncMessage) async throws { try await stream.send(.sync(message.encode())) }
  func finish() async throws -> Bool { false }

  func receive() async throws -> SyncMessage? {
    if round.withLock({ $0 == nil }) {
      guard case .origin(let origin) = try await stream.next() else { throw MirrorStream.outOfTurn }
      let position = MirrorPosition(index: origin.index, time: UnixTime.milliseconds)
      try await attachment.accept(origin)
      let hasDeadlines = origin.deadlines != nil || deadlines.withLock { $0 != nil }
      round.withLock { $0 = Round(origin: origin, position: position, defersPosition: hasDeadlines) }
      if publisher == nil { sink.beginMirrorRound(to: position, fence: attachment.fence) }
    }
    guard case .sync(let bytes) = try await stream.next() else { throw MirrorStream.outOfTurn }
    let message = try SyncMessage(arriving: bytes)
    if case .hello(var hello) = message {
      // The mirror may give the keyspace another name.
      hello.keyspace = attachment.keyspace
      round.withLock { [hello] in $0?.source = hello }
      await attachment.host.replica.narrowTopMode(for: hello, on: attachment.host.pool)
    }
    return message
  }
}

extension MirrorTarget: SyncSink {
  func content() async throws -> any SyncContent {
    if let publisher { return try await publisher.content() }
    if isOnDeadlines { return try await deadlineSink.content() }
    let content = try await sink.content()
    deadlines.withLock { $0 = content.deadlineSummary }
    return content
  }

  func open(for sender: Hello?) async throws -> SinkOpening {
    SinkOpening(content: try await content(), lastOrdinal: lastOrdinal.withLock { $0 })
  }

  func apply(_ run: OperationRun, done: @escaping ReplicaSink.Done) async throws {
    try await publisher?.begin()
    try await addRoundToHistory()
    lastOrdinal.withLock { $0 = run.lastOrdinal }
    var run = run
    // The sink stores the position with the run that ends a patch.
    if round.withLock({ $0?.defersPosition == true }) { run.endsPatch = false }
    round.withLock { $0?.isCommitted = run.endsPatch }
    if attachment.kind == .directory {
      let files = run.operations.count { DirectoryKey.isFileRecord(Array(run.operations.bytes[$0.key])) }
      round.withLock { $0?.changedFiles += files }
    }
    if let publisher {
      try await publisher.apply(run, done: done)
    } else {
      try await (isOnDeadlines ? deadlineSink : sink).apply(run, done: done)
    }
  }

  /// Needs no log entry: all runs are applied by now, and nobody else writes the keyspace.
  func seal() async throws -> any SyncContent {
    let content = try await content()
    _ = try attachment.record()
    let hasFailed = round.withLock { round in
      round?.seals += 1
      return round?.seals == SyncLimits.rounds && round?.source?.root != content.tree.root
    }
    if hasFailed {
      throw SyncProtocolError(.dataLoss, "the roots still differ after \(SyncLimits.rounds) comparisons")
    }
    return content
  }
}
