import DequeModule
import NIOCore
import StreamDiffWire
import Synchronization

/// Connects the task of a streaming call with the event loop of its connection: messages both ways, how each direction
/// ends, and who waits for what. The task's side suspends; the loop's side never waits.
///
/// Bounded both ways: a received message holds its flow-control credit until the task takes it, and `send` waits while
/// too much is unsent. Every message passes here, so this is no `AsyncCondition`: a task that waits costs no closure.
final class CallPipe: Sendable {
  /// What the task has for the loop. The loop takes all of it with one visit.
  struct Work {
    var messages: [ByteBuffer] = []
    var bytes = 0
    /// Bytes of the messages that the task took, with their prefixes: their credit goes back to the peer.
    var consumedBytes = 0
    /// Bytes that the task wants to reserve for its next message, if it does.
    var requestedBytes = 0
    var initialMetadata: Metadata?
    var ending: Ending?
  }

  /// How the task ends its side, after the messages before it.
  enum Ending {
    case halfClose
    case finish(GRPCStatus, Metadata)
    case cancel
  }

  typealias Received = Result<SplitMessage?, RPCError>

  /// A task that is suspended in `send` or `reserveSpace`.
  private struct Writer {
    let ticket: UInt64
    let isReserving: Bool
    let continuation: CheckedContinuation<Void, Never>
  }

  /// Tasks that go on once the lock is free.
  private struct Released {
    var reader: (continuation: CheckedContinuation<Received, Never>, received: Received)?
    var writers: [Writer] = []

    func resume() {
      if let reader { reader.continuation.resume(returning: reader.received) }
      for writer in writers { writer.continuation.resume() }
    }
  }

  private struct State {
    let sendQueueBytes: Int
    var received = Deque<SplitMessage>()
    var receiveEnd: RPCError??
    var reader: CheckedContinuation<Received, Never>?
    var work = Work()
    var isWakePending = false
    /// Unsent bytes that the loop has taken over, as of its last visit.
    var sessionBytes = 0
    var isSessionFull = false
    /// Whether the queue counts as full until the loop has taken its messages.
    var awaitsLoop = false
    var sendEnd: RPCError?
    /// Whether the server has ended the call with OK.
    var hasSucceeded: Bool = false
    var writers: [Writer] = []
    var lastTicket: UInt64 = 0
    var head = Metadata()
    var trailers = Metadata()

    init(sendQueueBytes: Int) { self.sendQueueBytes = sendQueueBytes }

    var isSendQueueFull: Bool {
      sendEnd == nil && (isSessionFull || awaitsLoop || sessionBytes + work.bytes >= sendQueueBytes)
    }

    /// - Returns: whether the loop must be woken: it is not when a visit is due anyway.
    mutating func requestWake() -> Bool {
      defer { isWakePending = true }
      return !isWakePending
    }

    mutating func takeReceived() -> Received? {
      if let message = received.popFirst() {
        work.consumedBytes += MessagePrefix.size + message.byteCount
        return .success(message)
      }
      guard let end = receiveEnd else { return nil }
      return end.map { .failure($0) } ?? .success(nil)
    }

    /// Ends one direction or both. An end that was there before stands.
    mutating func end(receive: RPCError??, trailers: Metadata = Metadata(), send: RPCError? = nil) {
      if receiveEnd == nil { (receiveEnd, self.trailers) = (receive, trailers) }
      sendEnd = sendEnd ?? send
    }

    mutating func endSending(with ending: Ending) {
      work.ending = ending
      sendEnd = RPCError(.failedPrecondition, "this side of the call has been ended")
    }

    /// Removes the tasks that need not wait any more.
    mutating func release() -> Released {
      var released = Released()
      if let continuation = reader, let received = takeReceived() {
        reader = nil
        released.reader = (continuation, received)
      }
      if writers.isEmpty || isSendQueueFull { return released }
      // A reservation is granted by the loop alone, but nobody waits for one after the end.
      released.writers = writers.filter { !$0.isReserving || sendEnd != nil }
      writers.removeAll { !$0.isReserving || sendEnd != nil }
      return released
    }
  }

  /// See `ServerStream.markResumable`.
  let isResumable = Atomic(false)
  /// See `ServerStream.dropEmptyMessages`.
  let dropsEmptyMessages = Atomic(false)
  /// See `ServerStream.queueOneMessage`.
  let queuesOneMessage = Atomic(false)
  /// See `ClientStream.partialReads`.
  let partialReads: Atomic<UInt64> = Atomic(0)
  /// Whether the task asked for split messages when it last read.
  private let takesSplitMessages = Atomic(false)
  private let state: Mutex<State>
  /// The credit of consumed messages travels with the next visit. No visit is made for less than this while the task
  /// waits, and for less than `busyCreditBytes` while more messages are there.
  private let lazyCreditBytes: Int
  private let busyCreditBytes: Int
  private let wake: @Sendable (CallPipe) -> Void

  /// - Parameter wake: schedules a visit of the loop, which calls `takeWork`.
  init(limits: RPCLimits, wake: @escaping @Sendable (CallPipe) -> Void) {
    state = Mutex(State(sendQueueBytes: limits.sendQueueBytes))
    // All calls together hold back less than what nghttp2 does (half of a window).
    lazyCreditBytes = min(limits.connectionWindow / limits.concurrentCalls, limits.streamWindow / 2) / 4
    busyCreditBytes = max(lazyCreditBytes, min(128 << 10, limits.streamWindow / 8))
    self.wake = wake
  }

  // MARK: The task receives

  /// The next message; `nil` once the peer has ended its side without an error.
  /// - Parameter splitting: whether the loop should split the large messages that arrive from now on.
  func next(splitting: Bool) async throws(RPCError) -> SplitMessage? {
    takesSplitMessages.store(splitting, ordering: .relaxed)
    if let received = takeReceived() { return try received.get() }
    let received = await withTaskCancellationHandler {
      await withCheckedContinuation { continuation in suspendReader(continuation) }
    } onCancel: {
      cancelReader()
    }
    return try received.get()
  }

  private func takeReceived() -> Received? {
    let (received, mustWake): (Received?, Bool) = state.withLock { state in
      guard let received = state.takeReceived() else { return (nil, false) }
      return (received, state.work.consumedBytes >= busyCreditBytes && state.requestWake())
    }
    if mustWake { wake(self) }
    return received
  }

  private func suspendReader(_ continuation: CheckedContinuation<Received, Never>) {
    let (received, mustWake): (Received?, Bool) = state.withLock { state in
      precondition(state.reader == nil, "two tasks read one call")
      if let received = state.takeReceived() { return (received, false) }
      state.reader = continuation
      return (nil, state.work.consumedBytes >= lazyCreditBytes && state.requestWake())
    }
    if let received { continuation.resume(returning: received) }
    if mustWake { wake(self) }
    if Task.isCancelled { cancelReader() }
  }

  private func cancelReader() {
    let reader = state.withLock { state in state.reader.take() }
    reader?.resume(returning: .failure(RPCError(.cancelled, "the task that reads was cancelled")))
  }

  // MARK: The task sends

  /// Queues a message, and waits while too much is unsent.
  /// - Parameter isLast: ends the client's side behind it, in the same visit of the loop, and waits for nothing. Where the message
  ///   fills the peer's window, nghttp2 sends no empty frame behind it: a call whose end came later would stand still.
  func send(_ message: ByteBuffer, isLast: Bool = false) async throws(RPCError) {
    let result: Result<(mustWait: Bool, mustWake: Bool), RPCError> = state.withLock { state in
      if let end = state.sendEnd { return .failure(end) }
      state.work.messages.append(message)
      state.work.bytes += message.readableBytes
      if queuesOneMessage.load(ordering: .relaxed) { state.awaitsLoop = true }
      if isLast { state.endSending(with: .halfClose) }
      return .success((state.isSendQueueFull, state.requestWake()))
    }
    let (mustWait, mustWake) = try result.get()
    if mustWake { wake(self) }
    guard mustWait else { return }
    await suspendWriter { state in state.isSendQueueFull }
    // The message is queued. A cancelled task must not go on to queue more and more.
    let (end, isFull, hasSucceeded) = state.withLock { ($0.sendEnd, $0.isSendQueueFull, $0.hasSucceeded) }
    // The server may have taken this message, and completed the call, before the task has run again.
    if let end, !hasSucceeded { throw end }
    if isFull { try Self.checkCancellation() }
  }

  /// Queues a message if there is room.
  /// - Returns: `false` where `send` would wait or throw.
  func offer(_ message: ByteBuffer) -> Bool {
    let mustWake: Bool? = state.withLock { state in
      guard state.sendEnd == nil, !state.isSendQueueFull else { return nil }
      state.work.messages.append(message)
      state.work.bytes += message.readableBytes
      return state.requestWake()
    }
    guard let mustWake else { return false }
    if mustWake { wake(self) }
    return true
  }

  /// Waits until the loop grants the space for a message of at most `bytes`.
  func reserveSpace(for bytes: Int) async throws(RPCError) {
    await suspendWriter(isReserving: true) { state in
      guard state.sendEnd == nil else { return false }
      precondition(!state.writers.contains(where: \.isReserving), "two tasks reserve space")
      // To the connection, 0 means that nothing is requested. A message can be empty.
      state.work.requestedBytes = max(1, bytes)
      return true
    }
    if let end = ending { throw end }
    try Self.checkCancellation()
  }

  private static func checkCancellation() throws(RPCError) {
    if Task.isCancelled { throw RPCError(.cancelled, "the task that sends was cancelled") }
  }

  /// Suspends the task if `mustWait` says so, until it is released or cancelled.
  private func suspendWriter(isReserving: Bool = false, if mustWait: (inout State) -> Bool) async {
    let ticket = state.withLock { state in
      state.lastTicket += 1
      return state.lastTicket
    }
    await withTaskCancellationHandler {
      await withCheckedContinuation { continuation in
        let (isSuspended, mustWake) = state.withLock { state in
          guard mustWait(&state) else { return (false, false) }
          state.writers.append(Writer(ticket: ticket, isReserving: isReserving, continuation: continuation))
          return (true, isReserving && state.requestWake())
        }
        if !isSuspended { continuation.resume() }
        if mustWake { wake(self) }
        if Task.isCancelled { resumeWriter { $0.ticket == ticket } }
      }
    } onCancel: {
      resumeWriter { $0.ticket == ticket }
    }
  }

  private func resumeWriter(where isWanted: (Writer) -> Bool) {
    let writer = state.withLock { state in
      state.writers.firstIndex(where: isWanted).map { state.writers.remove(at: $0) }
    }
    writer?.continuation.resume()
  }

  /// Does not wake the loop.
  func setInitialMetadata(_ metadata: Metadata) {
    addWork { state in
      state.work.initialMetadata = metadata
      return false
    }
  }

  /// The first ending stands, except that `cancel` overrides all that is not over yet.
  func end(_ ending: Ending) {
    addWork { state in
      if case .cancel = ending {
        guard state.receiveEnd == nil else { return false }
        state.work.ending = ending
      } else {
        guard state.work.ending == nil, state.sendEnd == nil else { return false }
        state.endSending(with: ending)
      }
      return true
    }
  }

  /// Wakes the loop when `change` returns true.
  private func addWork(_ change: (inout sending State) -> Bool) {
    let mustWake = state.withLock { state in change(&state) && state.requestWake() }
    if mustWake { wake(self) }
  }

  /// Why nothing can be sent any more.
  var ending: RPCError? { state.withLock { $0.sendEnd } }

  var head: Metadata { state.withLock { $0.head } }
  var trailers: Metadata { state.withLock { $0.trailers } }

  // MARK: The loop's side

  var splitsMessages: Bool { takesSplitMessages.load(ordering: .relaxed) }

  /// Where there are messages, `sessionQueue` has to be called after them: tasks wait for that.
  func takeWork() -> Work {
    state.withLock { state in
      state.isWakePending = false
      state.sessionBytes += state.work.bytes
      return exchange(&state.work, with: Work())
    }
  }

  /// Reports the session's queue for this stream.
  /// - Parameters:
  ///   - bytes: what it holds now.
  ///   - isFull: it reached its high-water mark, or fell to its low one; `nil` leaves that unchanged.
  func sessionQueue(holds bytes: Int, isFull: Bool? = nil) {
    update { state in
      state.sessionBytes = bytes
      if state.work.messages.isEmpty { state.awaitsLoop = false }
      if let isFull { state.isSessionFull = isFull }
    }
  }

  /// Lets the task make the message that it reserved space for.
  func grantReservation() { resumeWriter(where: \.isReserving) }

  /// Adds messages in their order; the task, if it waits, gets the first.
  func deliver(_ messages: Deque<SplitMessage>) {
    update { state in
      if state.receiveEnd == nil { state.received.append(contentsOf: messages) }
    }
  }

  func receivedHead(_ metadata: Metadata) { state.withLock { $0.head = metadata } }

  /// The peer ended its side; messages before are still there to be taken.
  /// - Parameter failure: how the call ended, if not with OK.
  func endReceiving(failure: RPCError? = nil, trailers: Metadata = Metadata()) {
    update { $0.end(receive: .some(failure), trailers: trailers, send: failure) }
  }

  /// Ends the receiving side alone: received messages are still there to be taken, and the response may go on.
  func stopReceiving(_ error: RPCError) {
    update { $0.end(receive: error) }
  }

  /// Ends the sending side alone: received messages are still there to be taken.
  /// - Parameter failure: `nil` if the server has ended the call with OK.
  func endSending(after failure: RPCError?) {
    update { state in
      state.hasSucceeded = failure == nil
      let end = failure ?? RPCError(.failedPrecondition, "the server has ended the call with OK")
      state.sendEnd = state.sendEnd ?? end
    }
  }

  /// Ends the call at once in both directions; messages that were not taken are dropped.
  /// - Parameter cancel: called before any waiting task goes on.
  func abort(_ error: RPCError, cancel: () -> Void = {}) {
    update(beforeResuming: cancel) { state in
      state.end(receive: error, trailers: error.trailers, send: error)
      state.received.removeAll()
      state.work.messages.removeAll()
    }
  }

  /// Changes the state, and continues the tasks that waited for such a change.
  private func update(beforeResuming prepare: () -> Void = {}, _ change: (inout State) -> Void) {
    let released = state.withLock { state in
      change(&state)
      return state.release()
    }
    prepare()
    released.resume()
  }
}
