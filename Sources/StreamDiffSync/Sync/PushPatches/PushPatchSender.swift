import Dispatch
import StreamDiffCore
import Synchronization

/// Sends the first round of a push as a patch, on one connection. `PushPatchReceiver` is the other side.
///
/// The base equals the receiver's content, so a comparison with it in this process finds what the first round would.
/// That comparison runs the deletion guard and reports the plan. The patch then travels while it is encoded.
final class PushPatchSender: Sendable {
  private struct Progress {
    /// The planned operations on files and keys, if the caller lists what is sent.
    var named: [PlannedOperation] = []
    /// The planned creations minus the planned deletions.
    var growth = 0
    /// New bytes that have not travelled.
    var reusedBytes = 0
  }

  /// Bytes of the patch, and the size of the new values in them.
  private typealias Frame = (bytes: [UInt8], contentBytes: Int)

  /// Frames that are encoded and not yet sent: enough for encoding and sending to overlap.
  private static let waitingFrames = 2
  /// Bytes of a receiver's reason that are shown.
  private static let reasonBytes = 500

  let offer: PatchOffer
  private let base: PushBase
  private let old: any SyncSource
  private let source: any SyncSource
  private let kind: KeyspaceKind
  private let options: SyncOptions
  private let pool: ReadPool
  private let progress = Mutex(Progress())

  /// - Returns: `nil` if the session has no patch to offer.
  init?(source: any SyncSource, options: SyncOptions, pool: ReadPool) {
    guard !options.isCompareOnly, let kind = options.kind, let base = options.base,
      let old = base.content(for: source)
    else { return nil }
    var offer = PatchOffer(base: old.tree.root)
    offer.keepsExtra = options.deletions == .none
    offer.sparesOthers = options.sparesOthers
    offer.overwrites = options.overwrites
    self.offer = offer
    self.base = base
    self.old = old
    self.source = source
    self.kind = kind
    self.options = options
    self.pool = pool
  }

  /// Takes a message of a receiver that has accepted the offer, up to its seal or its refusal.
  func receive(_ message: SyncMessage) {
    switch message {
    case .rootPatch(let reason):
      base.abandon(because: "the server reports: \(printable(Array(reason.prefix(Self.reasonBytes))))")
    case .ack: noteApplied(isSealed: false)
    case .sealResult(let result):
      options.resumeState.sent(result.lastSequence)
      noteApplied(isSealed: true)
    default: break
    }
  }

  private func noteApplied(isSealed: Bool) {
    guard base.noteApplied(isSealed: isSealed) else { return }
    let sent = progress.withLock { exchange(&$0, with: Progress()) }
    options.meter.reusedBytes.add(max(0, sent.reusedBytes))
    options.onSend?(sent.named.filter { $0.change != .delete } + sent.named.filter { $0.change == .delete })
  }

  /// - Parameter isAwaited: false once the receiver has refused the patch.
  /// - Returns: `false` if the patch is incomplete, so that the session has to compare.
  /// - Throws: the refusals that a comparison would throw, and failures of the transport.
  func send(over transport: any SyncTransport, _ adaptation: SenderAdaptation, isAwaited: () -> Bool)
    async throws -> Bool
  {
    do {
      try await plan(against: old)
    } catch {
      switch (error as? SyncLocalError)?.code {
      case .tooManyDeletions?, .inTheWay?: throw error
      default: return try abandon(after: error)
      }
    }
    // The receiver knows no other reason to keep an entry, such as a key outside the prefix of another database.
    let growth = progress.withLock { $0.growth }
    guard offer.keepsExtra || offer.sparesOthers || old.tree.count + growth == source.tree.count else {
      base.abandon(because: "the base has entries that this push leaves alone")
      return false
    }
    let (frames, input) = AsyncStream<Frame>.makeStream()
    let room = DispatchSemaphore(value: 0)
    for _ in 0..<Self.waitingFrames { room.signal() }
    input.onTermination = { _ in room.signal() }
    async let encoding: Void = encode(into: input, room: room)
    defer { input.finish() }
    for await frame in frames {
      progress.withLock { $0.reusedBytes += frame.contentBytes - frame.bytes.count }
      for part in PatchStream.parts(of: frame.bytes) {
        guard isAwaited() else { return false }
        try await adaptation.flow.wait(toSend: part.count + SessionLimits.chunkEnvelope)
        try await transport.send(PatchStream.message(part))
        options.meter.payloadBytes.add(part.count)
        options.meter.plainBytes.add(part.count)
      }
      room.signal()
    }
    do { try await encoding } catch { return try abandon(after: error) }
    try Task.checkCancellation()
    return true
  }

  /// A comparison handles a source that has changed or cannot be read, and does not need the base.
  private func abandon(after error: any Error) throws -> Bool {
    try Task.checkCancellation()
    base.abandon(because: "\(error)")
    return false
  }

  private func plan(against old: some SyncSource) async throws {
    var local = options
    local.session = .random()
    local.isCompareOnly = true
    local.base = nil
    local.meter = SyncMeter()
    local.handshake = Handshake()
    local.onCompare = nil
    local.onSend = nil
    local.trace = nil
    local.refusals = nil
    local.adaptToInProcessTransport()
    local.onPlan = { [self] round, operations in
      options.onPlan?(round, operations)
      let deleted = operations.count { $0.change == .delete }
      let created = operations.count { $0.change != .delete && $0.expectation == .absent }
      progress.withLock { $0.growth += created - deleted }
      guard options.onSend != nil else { return }
      progress.withLock { $0.named += operations.filter { kind == .plain || DirectoryKey.isRecord($0.key) } }
    }
    let receiving = SyncOptions(keyspace: options.keyspace, kind: kind, session: local.session)
    try await InProcessTransport.call { [pool] transport in
      let opening = try await transport.receive()
      _ = try await SyncSession.runReceiver(
        sink: ComparedSink(compared: old), over: transport, options: receiving, pool: pool, opening: opening)
    } _: { transport in
      _ = try await SyncSession.runSender(source: source, over: transport, options: local, pool: pool)
    }
  }

  /// - Parameter room: signalled for each frame that may wait, and when `frames` has ended.
  private func encode(into frames: AsyncStream<Frame>.Continuation, room: DispatchSemaphore) async throws {
    defer { frames.finish() }
    try await pool.run { [self] in
      _ = try RootPatchEncoder(from: old, to: source, kind: kind, allowsDense: true).encode {
        bytes, contentBytes in
        room.wait()
        if case .terminated = frames.yield((bytes, contentBytes)) { throw CancellationError() }
      }
    }
  }
}
