import Dispatch
package import StreamDiffCore
import Synchronization

/// The draft into which a server decodes a patch. Readers do not see it.
package protocol PatchDraft: Sendable {
  /// Returns when there is room for more.
  func add(_ operations: EncodedOperations) async throws
  /// The draft's content, once all operations so far are applied.
  func content() async throws -> LayeredSource.Base
}

/// Decodes a whole patch of a directory into a draft, while the patch arrives.
///
/// New pieces go to the draft at once, where no record lists them yet. Everything else waits in a layer until the patch's
/// checksum holds. Records then precede deletions, so a file has all its pieces wherever the writing breaks off.
///
/// A few bytes of a patch can stand for gigabytes, so the decoder blocks while the draft has no room. It has its own thread
/// for that.
final class DraftPatchWriter: Sendable {
  /// The draft has failed, which is no fault of the patch. A comparison would fail too.
  struct DraftFailure: Error {
    let cause: any Error
  }

  /// A patch whose result the draft holds.
  struct Outcome: Sendable {
    let header: RootPatchHeader
    let sample: ChangeSample
  }

  private struct State {
    var decoder: RootPatchDecoder
    var waiting: ChangeLayerWriter
    var batch: DraftBatch
    var sample: ChangeSample = ChangeSample()
  }

  private let base: LayeredSource.Base
  private let target: Digest
  private let draft: any PatchDraft
  private let meter: SyncMeter
  private let limit: WorkLimit
  private let queue: DispatchQueue = DispatchQueue(label: "sd-decoder")
  private let state: Mutex<State>
  private let hasWritten: Atomic<Bool> = Atomic(false)

  /// - Parameter options: `isPartial` and `admit` do not apply.
  init(
    over base: LayeredSource.Base, leadingTo target: Digest, into draft: any PatchDraft, meter: SyncMeter,
    _ options: PatchChainDecoder.Options
  ) {
    (self.base, self.target, self.draft, self.meter) = (base, target, draft, meter)
    let limit = WorkLimit(options.timeLimit)
    self.limit = limit
    let decoder = options.makeDecoder(over: base, at: base.tree.root, kind: .directory, putBytes: 0, limit)
    let waiting = ChangeLayerWriter(over: ChangeLayer(), in: options.space, putBytes: base.tree.bytes / 32)
    state = Mutex(State(decoder: decoder, waiting: waiting, batch: DraftBatch(copyingFrom: base)))
  }

  /// Takes the next bytes of the patch.
  /// - Parameter observe: sees each change.
  /// - Returns: `nil` until the patch is complete, and the draft has its root.
  /// - Throws: `DraftFailure`. After any other error, call `undo`.
  func decode(_ part: [UInt8], observe: @escaping @Sendable (RootPatchChange) -> Void) async throws
    -> Outcome?
  {
    let outcome = try await run { [self] state in try decode(part, &state, observe) }
    guard let outcome else { return nil }
    let found = try await content().tree.position
    guard found == outcome.header.to else {
      throw RootPatchError("it leads to root \(found.root) with \(found.entries) entries, unlike its header")
    }
    return outcome
  }

  /// Makes the draft equal to the base again, which the sender of a comparison assumes.
  func undo() async throws {
    guard hasWritten.load(ordering: .relaxed) else { return }
    let written = try await content()
    try await run { [self] _ in
      var batch = DraftBatch(copyingFrom: base)
      let (before, now) = (RootPatchContent(base: base) {}, RootPatchContent(base: written) {})
      try before.forEachDifference(from: now, in: base.tree.ranges(differingFrom: written.tree)) {
        key, _, record in
        if let record { try batch.put(record, copying: key, .any, send) } else { try batch.delete(key, send) }
      }
      try batch.flush(send)
    }
    guard try await content().tree.root == base.tree.root else {
      throw SyncProtocolError(.dataLoss, "the draft still has a part of a refused patch")
    }
  }

  private func content() async throws -> LayeredSource.Base {
    do { return try await draft.content() } catch { throw DraftFailure(cause: error) }
  }

  private func run<Value: Sendable>(_ body: @escaping @Sendable (inout State) throws -> Value) async throws
    -> Value
  {
    try await withTaskCancellationHandler {
      try await withCheckedThrowingContinuation { continuation in
        queue.async { [self] in continuation.resume(with: Result { try state.withLock { try body(&$0) } }) }
      }
    } onCancel: {
      limit.cancel()
    }
  }

  // MARK: On the decoder's thread

  private func decode(_ part: [UInt8], _ state: inout State, _ observe: (RootPatchChange) -> Void) throws
    -> Outcome?
  {
    limit.resume()
    defer { limit.pause() }
    var decoder = exchange(&state.decoder, with: RootPatchDecoder(base: base, root: nil, kind: .directory))
    try decoder.decode(part) { change in
      limit.advance(by: change.key.count + (change.put?.record.valueBytes ?? 0))
      observe(change)
      try take(change, &state)
    }
    if let root = decoder.header?.to.root, root != target {
      throw RootPatchError("it leads to root \(root) instead of \(target)")
    }
    guard decoder.isComplete else {
      state.decoder = decoder
      return nil
    }
    let header = try decoder.finish()
    let layer = try state.waiting.finish()
    try layer.forEachChange { change in
      guard let record = change.record, let value = try layer.value(of: change) else { return }
      try state.batch.put(record.key, value, .any, isHashed: false, send)
    }
    try layer.forEachChange { if $0.put == nil { try state.batch.delete($0.key, send) } }
    try state.batch.flush(send)
    return Outcome(header: header, sample: state.sample)
  }

  private func take(_ change: RootPatchChange, _ state: inout State) throws {
    guard let (record, value) = change.put else {
      if ContentID(key: change.key) != nil {
        let old = DigestRecord(key: change.key, digest: .withheld, valueBytes: change.deletedBytes)
        state.sample.add(from: old, to: nil, in: .directory)
      }
      return try state.waiting.delete(change.key)
    }
    state.sample.add(from: nil, to: record, in: .directory)
    switch value {
    case .copy(let source): try state.batch.put(record, copying: source, .absent, send)
    case .bytes(let bytes) where change.isHashedPiece:
      try state.batch.put(change.key, bytes, .absent, isHashed: true, send)
    case .bytes(let bytes): try state.waiting.put(record, value: bytes)
    }
  }

  /// Blocks until the draft has room again.
  private func send(_ operations: EncodedOperations) throws {
    try limit.checkCancellation()
    limit.pause()
    defer { limit.resume() }
    hasWritten.store(true, ordering: .relaxed)
    let failure = Mutex<(any Error)?>(nil)
    let done = DispatchSemaphore(value: 0)
    Task { [draft] in
      do { try await draft.add(operations) } catch { failure.withLock { $0 = error } }
      done.signal()
    }
    done.wait()
    if let cause = failure.withLock({ $0 }) { throw DraftFailure(cause: cause) }
    meter.operations.add(operations.count)
    meter.appliedOperations.add(operations.count)
    meter.plainBytes.add(operations.bytes.count)
  }
}
