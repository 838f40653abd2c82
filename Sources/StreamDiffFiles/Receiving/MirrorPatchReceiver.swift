package import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// The target's side of one round of a mirror. It offers to take patches, and otherwise runs an ordinary session.
///
/// Patches are decoded into layers over the target's content, and their root is checked before the first write. A sender
/// in this process then takes the source's place, so that the order of writes and the deletion guard stay the same.
package final class MirrorPatchReceiver<Remote: SyncTransport>: Sendable {
  private struct State {
    var base: (any SyncContent)?
    /// What the receiver has sent so far, which a local sender needs too.
    var greeting: [SyncMessage] = []
    var hasSourceHello = false
    var isLocal = false
  }

  private let remote: Remote
  private let options: ReceiverOptions
  private let pool: ReadPool
  private let guardedCount: @Sendable () -> Int?
  private let freeBytes: @Sendable () -> Int
  private let space = Mutex(LayerSpace())
  private let report: @Sendable (_ failure: (any Error)?) -> Void
  private let state = Mutex(State())
  private let decoded = BoundedChannel<(source: MirroredContent<LayeredSource>, greeting: [SyncMessage])>(
    capacity: 1)
  private let toSender = BoundedChannel<SyncMessage>(capacity: SessionLimits.receiverMessages)
  private let toReceiver = BoundedChannel<SyncMessage>(capacity: SessionLimits.receiverMessages)

  /// - Parameters:
  ///   - guardedCount: `MirrorOrigin.guardedCount` of the round; called after the source's hello.
  ///   - freeBytes: the disk space that writes may still take. May block.
  ///   - report: called if the source sends patches, with the reason if they cannot be used.
  package init(
    over remote: Remote, options: ReceiverOptions, pool: ReadPool,
    guardedCount: @escaping @Sendable () -> Int?,
    freeBytes: @escaping @Sendable () -> Int = { .max },
    report: @escaping @Sendable (_ failure: (any Error)?) -> Void
  ) {
    (self.remote, self.options, self.pool) = (remote, options, pool)
    (self.guardedCount, self.freeBytes, self.report) = (guardedCount, freeBytes, report)
  }

  /// Runs the round. Call it once.
  package func run(into sink: some SyncSink) async throws -> SyncReport {
    var options = options
    options.onOpen = { content in self.state.withLock { $0.base = content } }
    options.handshake.completeHello = {
      $0.pullRequest = PullRequest(wantsOutline: false, takesPatches: true, isSingleRound: false)
    }
    return try await withThrowingTaskGroup(of: SyncReport?.self) { group in
      defer {
        group.cancelAll()
        close()
      }
      group.addTask {
        try await self.runLocalSender()
        return nil
      }
      group.addTask { [options] in
        try await SyncSession.runReceiver(sink: sink, over: self, options: options, pool: self.pool)
      }
      while let result = try await group.next() {
        if let result { return result }
      }
      throw CancellationError()
    }
  }

  private func close() {
    decoded.finish()
    toSender.finish()
    toReceiver.finish()
  }

  private func runLocalSender() async throws {
    guard let (source, greeting) = await decoded.take() else { return }
    var settings = AdaptationSettings()
    settings.codec = .none
    var local = SenderOptions(keyspace: options.keyspace, kind: options.kind)
    local.tuning = SessionTuning(settings)
    local.overwrites = true
    local.spool = options.spool
    local.rules.deletions = guardedCount() == nil ? .allowed : .guarded
    let transport = LocalSenderTransport(input: toSender, output: toReceiver, unread: greeting)
    _ = try await SyncSession.runSender(source: source, over: transport, options: local, pool: pool)
  }

  private func reserveSpace(for change: RootPatchChange) throws {
    try space.withLock { try $0.reserve(for: change, freeBytes: freeBytes) }
  }

  /// Reads all announced bytes, also after a failure, so that an ordinary session can follow on the stream.
  private func decode(_ sizes: [UInt64], leadingTo root: Digest) async throws -> Result<
    LayeredSource, any Error
  > {
    guard let base = state.withLock({ $0.base }) as? LayeredSource.Base, let kind = options.kind,
      sizes.count <= PatchStream.maximumPatches, sizes.allSatisfy({ $0 < 1 << 48 })
    else {
      throw SyncProtocolError(.protocolViolation, "the source has announced patches that were not requested")
    }
    let decoder = PatchChainDecoder(
      over: LayeredSource(base), kind: kind, sizes: sizes,
      .init(timeLimit: IdleTimeout.serverSilence / 3, space: options.spool))
    var missing = Int(sizes.reduce(0, +))
    var failure: (any Error)?
    var lastSign = ContinuousClock.now
    while missing > 0 {
      guard let bytes = try await PatchStream.next(from: remote, meter: options.meter) else { break }
      missing -= bytes.count
      guard failure == nil else { continue }
      await withTaskCancellationHandler {
        do { try await pool.run { try decoder.decode(bytes, observe: self.reserveSpace) } } catch {
          failure = error
        }
      } onCancel: {
        decoder.cancel()
      }
      try Task.checkCancellation()
      // The patch may have arrived long ago, and the client and the source take silence for a failure.
      guard .now - lastSign >= PatchStream.signInterval else { continue }
      try await remote.send(.ack(Ack(ordinal: .zero, index: .zero, conflicts: 0)))
      lastSign = .now
    }
    return failure.map { .failure($0) } ?? Result { try decoder.finish(expecting: root) }
  }
}

/// The receiving session's transport: the source's stream, or the local sender once patches have been decoded.
extension MirrorPatchReceiver: SyncTransport {
  package var link: ConnectionLink? { remote.link }
  package var endsByReturning: Bool { true }

  package func finish() async throws -> Bool { false }

  package func send(_ message: SyncMessage) async throws {
    let isLocal = state.withLock { state in
      guard !state.isLocal else { return true }
      if case .hello = message { state.greeting = [message] }
      if case .hint = message { state.greeting = state.greeting.prefix(1) + [message] }
      return false
    }
    if isLocal {
      await toSender.put(message)
      // The client and the source take silence for a failure, so they get the acknowledgements too.
      guard case .ack = message else { return }
    }
    try await remote.send(message)
  }

  package func receive() async throws -> SyncMessage? {
    if state.withLock({ $0.isLocal }) { return await toReceiver.take() }
    let message = try await remote.receive()
    guard case .hello(let hello)? = message, let root = hello.root,
      !state.withLock({ exchange(&$0.hasSourceHello, with: true) }),
      let sizes = hello.pullResponse?.patchSizes, !sizes.isEmpty
    else { return message }
    switch try await decode(sizes, leadingTo: root) {
    case .success(let content):
      report(nil)
      let greeting = state.withLock { state in
        state.isLocal = true
        return state.greeting
      }
      var source = MirroredContent(content)
      (source.index, source.pushState) = (hello.index, hello.pushState)
      source.countedEntries = guardedCount() ?? content.tree.count
      await decoded.put((source, greeting))
    case .failure(let error):
      report(error)
      try await remote.send(.rootPatch([]))
    }
    return try await receive()
  }
}
