import DequeModule
import StreamDiffCore

/// Passes the bytes that a scan has read to a session, so that the session need not read the files again.
///
///     scan ─ reserve ─▶ reads, cuts, hashes ─ put ─▶ next ─▶ session plans ─ hold ─▶ takeValue ─▶ free buffer
///
/// The number of buffers is fixed, so the scan advances only as fast as the session sends. Either side may `close`: the
/// scan then continues alone, and the session reads the remaining pieces from their files.
final class ScanBlocks: Sendable {
  /// The next pieces of one entry.
  struct Part: Sendable {
    let path: [UInt8]
    /// In file order, and adjacent in the block's buffer.
    let pieces: ArraySlice<FileContent.Piece>
    /// Whether the entry has no further pieces.
    let isEnd: Bool
  }

  /// Consecutive entries, or a section of a large file. The pieces fill `buffer` from its start.
  struct Block: Sendable {
    let buffer: PieceBuffer
    let parts: [Part]
    /// Set if the next entry could not be read, so that later blocks would leave a gap.
    var isLast: Bool = false
  }

  /// The place of a planned piece in its block's buffer.
  struct Value: Sendable {
    let digest: Digest
    let range: Range<Int>
  }

  private enum Phase {
    case unused, requested, open, closed
  }

  private struct State {
    var phase: Phase = .unused
    var free: [PieceBuffer] = []
    var allocated: Int = 0
    /// The number of blocks that the scan has begun, and the number that the session has taken.
    var reserved: Int = 0
    var taken: Int = 0
    /// By number. A `nil` block ends the sequence.
    var ready: [Int: Block?] = [:]
    var hasEnded: Bool = false
    /// In the order in which the session reads them.
    var held: Deque<(buffer: PieceBuffer, values: ArraySlice<Value>)> = []
    /// The blocks that the scan is reading, and since when it has had none because it waits for the session.
    var reading: Int = 0
    var idleSince: ContinuousClock.Instant?
    var waited: Duration = .zero

    mutating func endWait() { if let since = idleSince.take() { waited += .now - since } }

    mutating func release(_ buffer: PieceBuffer) { if phase == .open { free.append(buffer) } }

    mutating func close() {
      (phase, free) = (.closed, [])
      endWait()
    }
  }

  private let state: AsyncCondition<State> = AsyncCondition(State())

  /// Ends the scan's waits. Blocks that it has begun still reach the session.
  func close() { state.update { $0.close() } }

  // MARK: The scan's side

  var isRequested: Bool { state.withLock { $0.phase == .requested || $0.phase == .open } }

  /// The time in which the scan has read nothing, because it had to wait for the session.
  var waited: Duration { state.withLock { $0.waited } }

  /// Waits for a session that has made a `request` to ask for its first block.
  /// - Returns: `false` if none does in time. The blocks are then closed.
  func waitForSession() async -> Bool {
    state.withLock { $0.idleSince = .now }
    await withTaskGroup(of: Void.self) { [state] group in
      group.addTask { _ = try? await state.waitUnlessCancelled { $0.phase == .requested ? nil : true } }
      group.addTask { try? await Task.sleep(for: SessionLimits.scanWait) }
      await group.next()
      group.cancelAll()
    }
    return state.update { state in
      if state.phase != .open { state.close() }
      return state.phase == .open
    }
  }

  /// Waits for a buffer. The caller must `put` a block with the returned number.
  /// - Returns: `nil` after `close`.
  func reserve() async throws -> (number: Int, buffer: PieceBuffer)? {
    try await state.waitUnlessCancelled { state -> (number: Int, buffer: PieceBuffer)?? in
      guard state.phase == .open else { return .some(nil) }
      if state.free.isEmpty, state.allocated < SessionLimits.scanBuffers {
        state.free.append(PieceBuffer())
        state.allocated += 1
      }
      guard let buffer: PieceBuffer = state.free.popLast() else { return nil }
      state.reserved += 1
      state.reading += 1
      state.endWait()
      return (state.reserved - 1, buffer)
    }
  }

  /// - Parameter block: `nil` if it could not be read.
  func put(_ block: Block?, number: Int) {
    state.update { state in
      state.reading -= 1
      if state.reading == 0, state.phase == .open { state.idleSince = .now }
      if !state.hasEnded { state.ready[number] = .some(block) }
      if block?.isLast ?? true { state.close() }
    }
  }

  // MARK: The session's side

  /// Makes the scan wait for a session. Call it before the scan reads files, and `close` when the session ends.
  func request() { state.update { if $0.phase == .unused { $0.phase = .requested } } }

  /// Waits for the next block in key order. The caller must `hold` its buffer.
  /// - Returns: `nil` if no more follow.
  func next() async throws -> Block? {
    state.update { if $0.phase == .requested { $0.phase = .open } }
    return try await state.waitUnlessCancelled { state -> Block?? in
      guard !state.hasEnded else { return .some(nil) }
      guard let block: Block? = state.ready.removeValue(forKey: state.taken) else {
        return state.phase != .open && state.taken == state.reserved ? .some(nil) : nil
      }
      state.taken += 1
      if block?.isLast ?? true { (state.hasEnded, state.ready) = (true, [:]) }
      return .some(block)
    }
  }

  /// Keeps a buffer until `takeValue` has returned these values, in this order.
  func hold(_ values: [Value], in buffer: PieceBuffer) {
    state.update { state in
      if values.isEmpty { state.release(buffer) } else { state.held.append((buffer, values[...])) }
    }
  }

  /// Lends the bytes of the next held piece to `body`, if it has this digest.
  /// - Returns: whether it has.
  func takeValue(_ digest: Digest, _ body: (RawSpan) throws -> Void) rethrows -> Bool {
    let next: (buffer: PieceBuffer, range: Range<Int>, isLast: Bool)? = state.withLock { state in
      guard let value: Value = state.held.first?.values.first, value.digest == digest else { return nil }
      state.held[0].values.removeFirst()
      let (buffer, rest): (PieceBuffer, ArraySlice<Value>) = state.held[0]
      if rest.isEmpty { state.held.removeFirst() }
      return (buffer, value.range, rest.isEmpty)
    }
    guard let next else { return false }
    let bytes: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: next.buffer.bytes[next.range])
    try withExtendedLifetime(next.buffer) { try body(bytes.bytes) }
    if next.isLast { state.update { $0.release(next.buffer) } }
    return true
  }
}
