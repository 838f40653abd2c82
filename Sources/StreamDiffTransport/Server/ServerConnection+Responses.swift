import DequeModule
import Logging
import NIOCore
import StreamDiffCore
public import StreamDiffWire
import Synchronization
import Synchronization

/// Responses: messages and statuses that go out, and who may make the next message.
extension ServerConnection {
  private static let plainHead = GRPCResponse.head()
  private static let plainTrailers = GRPCResponse.trailers(.ok, Metadata())

  func respond(_ message: ByteBuffer, _ trailers: Metadata, on stream: StreamID) {
    guard let call = calls[stream], !call.hasStatus else { return }
    let unsent = heldToSend + message.readableBytes
    guard
      !limits.exceedsFairShare(unsent, of: heldByOthers + unsent, limit: limits.serverSendBytes)
    else { return end(call, Self.tooManyUnread) }
    guard submit(addingAddresses(to: Self.plainHead, of: call), on: stream) else { return }
    session.writeMessage(message, on: stream)
    session.finish(
      stream, trailers: trailers.isEmpty ? Self.plainTrailers : GRPCResponse.trailers(.ok, trailers))
    decided(call)
    call.span?.end(.ok)
    call.hasUnsentResponse = true
    unsentResponses += 1
    shared.counters.callEnded(.ok)
    scheduleFlush()
  }

  private static let tooManyUnread = GRPCStatus(
    .resourceExhausted, "too many responses wait to be read: try again later")

  func fail(_ status: GRPCStatus, _ trailers: Metadata, on stream: StreamID) {
    guard let call = calls[stream], !call.hasStatus else { return }
    end(call, status, trailers)
  }

  /// Does what the task of a streaming call wants done.
  public func performWork(of pipe: CallPipe, on stream: StreamID) {
    let work = pipe.takeWork()
    guard let call = calls[stream], !call.hasStatus else { return }
    if work.consumedBytes > 0 { consumed(work.consumedBytes, by: call) }
    if !work.messages.isEmpty || work.initialMetadata != nil {
      guard sendHead(call, work.initialMetadata ?? Metadata()) else { return }
      if !work.messages.isEmpty {
        sendBudget.release(stream)
        call.hasSentMessage = true
      }
      for message in work.messages { session.writeMessage(message, on: stream) }
      let mustPause = mustPause(stream, limits.sendQueueBytes)
      if mustPause { pausedStreams.insert(stream) }
      pipe.sessionQueue(holds: session.queuedBytes(on: stream), isFull: mustPause ? true : nil)
    }
    if work.requestedBytes > 0 {
      call.reservesSpace = true
      sendBudget.request(work.requestedBytes, for: stream, hasSent: call.hasSentMessage)
    }
    if case .finish(let status, let trailers) = work.ending { end(call, status, trailers) }
    scheduleFlush()
  }

  // MARK: Backpressure

  /// A stream without queued messages may always queue one: the client may be reading just that.
  private func mustPause(_ stream: StreamID, _ limit: Int) -> Bool {
    let own = session.queuedBytes(on: stream)
    if own == 0 || own >= limit { return own > 0 }
    if case .stream(let pipe, _) = calls[stream]?.kind, pipe.queuesOneMessage.load(ordering: .relaxed) {
      return true
    }
    return session.queuedBytes >= limits.connectionSendBytes
      || limits.exceedsFairShare(heldToSend, of: heldByOthers + heldToSend, limit: limits.serverSendBytes)
  }

  /// Bytes of messages that have not left, and of those that are being made.
  var heldToSend: Int { session.retainedBytes + sendBudget.reservedBytes }
  private var heldByOthers: Int { max(0, shared.load.total.unsent - reported.unsent) }

  /// Lets tasks make the messages for which there is space now.
  func grantRequests() {
    while let decision = sendBudget.next(held: session.retainedBytes, others: heldByOthers, limits: limits) {
      switch decision {
      case .grant(let stream):
        if case .stream(let pipe, _) = calls[stream]?.kind { pipe.grantReservation() }
      case .refuse(let stream):
        if let call = calls[stream] { end(call, Self.tooManyUnread) }
      }
    }
  }

  func resumeWriters() {
    for stream in pausedStreams where !mustPause(stream, limits.sendQueueLowBytes) {
      pausedStreams.remove(stream)
      guard case .stream(let pipe, _) = calls[stream]?.kind else { continue }
      pipe.sessionQueue(holds: session.queuedBytes(on: stream), isFull: false)
    }
  }

  // MARK: How calls end

  private func sendHead(_ call: ServerCall, _ metadata: Metadata) -> Bool {
    if call.hasSentHead { return true }
    call.hasSentHead = true
    return submit(addingAddresses(to: GRPCResponse.head(metadata), of: call), on: call.stream)
  }

  /// Ends a call with a status: in trailers after what was sent, or alone.
  func end(_ call: ServerCall, _ status: GRPCStatus, _ trailers: Metadata = Metadata()) {
    guard !call.hasStatus else { return }
    var status = status
    if status.code == .ok { guard sendHead(call, Metadata()) else { return } }
    // A denial repeats the keyspace that the caller has asked for, whatever its name is.
    if status.code != .ok, status.code != .permissionDenied {
      status.message = call.admission.caller.rights.concealingDamage(in: status.message)
    }
    let trailers = addingPushback(to: trailers, of: status)
    if call.hasSentHead {
      session.finish(call.stream, trailers: GRPCResponse.trailers(status, trailers))
    } else {
      let head = addingAddresses(to: GRPCResponse.trailersOnly(status, trailers), of: call)
      submit(head, on: call.stream, endStream: true)
    }
    cancel(call, status)
    scheduleFlush()
  }

  /// Asks the client to delay its retry if many others are being turned away too. That applies to UNAVAILABLE, and to a
  /// redirect, whose leader may be down.
  private func addingPushback(to trailers: Metadata, of status: GRPCStatus) -> Metadata {
    let error = RPCError.status(status, trailers: trailers)
    guard status.code == .unavailable || status.code == .failedPrecondition && error.isNotApplied,
      trailers[RPCError.noRetry.name] == nil
    else { return trailers }
    let now = Duration.nanoseconds(NIODeadline.now().uptimeNanoseconds)
    // A client with many concurrent calls counts once in each of its rounds.
    if now >= pushback.expiry {
      pushback = (shared.retryPacer.withLock { $0.delay(now: now) }, now + Failover<Int>.pollInterval / 2)
    }
    guard let delay = pushback.delay else { return trailers }
    return Metadata(fields: trailers.fields + [RPCError.pushbackField(delay)])
  }

  /// Decides the status of a call without sending it: counts it, and ends the task of a streaming call.
  /// - Parameter reason: the error that the task gets, where that is not the status.
  func cancel(_ call: ServerCall, _ status: GRPCStatus, because reason: RPCError? = nil) {
    guard !call.hasStatus else { return }
    decided(call)
    shared.counters.callEnded(status.code)
    call.span?.end(status.code)
    guard case .stream(let pipe, let task) = call.kind else { return }
    if status.code == .ok {
      pipe.abort(RPCError(.cancelled, "the call has ended"))
    } else {
      pipe.abort(reason ?? .status(status, trailers: Metadata())) { task.cancel() }
    }
  }

  /// Ends a call whose client is gone without having cancelled it: it may come back.
  func lose(_ call: ServerCall, _ reason: String) {
    cancel(call, GRPCStatus(.cancelled, reason), because: .lost(reason))
  }

  /// Releases everything that is held for a call whose status is decided.
  private func decided(_ call: ServerCall) {
    call.hasStatus = true
    callTimer.ended(call, in: shared.counters.latencies)
    sendBudget.release(call.stream)
    if call.isOpenLargeCall { openLargeCalls -= 1 }
    hold(call, partial: -call.partialBytes, waiting: -call.waitingBytes)
    call.deframer = MessageDeframer(limit: 0)
  }

  @discardableResult
  func submit(_ fields: [HeaderField], on stream: StreamID, endStream: Bool = false) -> Bool {
    do throws(WireError) {
      try session.submitResponse(fields, on: stream, endStream: endStream)
      return true
    } catch {
      shared.logger.error("a response could not be sent", metadata: ["peer": "\(peer)", "error": "\(error)"])
      session.reset(stream, .internalError)
      return false
    }
  }
}

/// Decides which stream of a connection makes its next long message. What is made on demand (a page of a scan) is made
/// only when there is space to hold it until the client reads it. So streams that nobody reads, however many, hold no
/// more than their connection may.
public struct SendBudget {
  public enum Decision: Hashable {
    case grant(StreamID)
    /// The server has no space for any connection.
    case refuse(StreamID)
  }

  /// Streams in the order of their requests. Those that have sent a message come first: somebody reads them.
  private var continuing: Deque<StreamID> = []
  private var beginning: Deque<StreamID> = []
  private var requests: [StreamID: Int] = [:]
  /// Bytes for messages that were granted and are not made yet.
  private var reservations: [StreamID: Int] = [:]
  public private(set) var reservedBytes = 0

  public init() {}

  /// - Parameter bytes: the longest that the message may become.
  public mutating func request(_ bytes: Int, for stream: StreamID, hasSent: Bool) {
    requests[stream] = bytes
    if hasSent { continuing.append(stream) } else { beginning.append(stream) }
  }

  /// Called when the message is made, and counts by itself, or when the call is over.
  public mutating func release(_ stream: StreamID) {
    requests[stream] = nil
    reservedBytes -= reservations.removeValue(forKey: stream) ?? 0
  }

  /// - Parameters:
  ///   - held: bytes of this connection's messages that have not left.
  ///   - others: bytes that all other connections of the server hold.
  /// - Returns: `nil` when all requests have to wait; something that this connection holds will leave, or be cut as
  ///   unread.
  public mutating func next(held: Int, others: Int, limits: RPCLimits) -> Decision? {
    let held = held + reservedBytes
    let next =
      Self.next(
        in: &continuing, &requests, limit: limits.connectionPageBytes, held: held, others: others, limits)
      ?? Self.next(
        in: &beginning, &requests, limit: limits.connectionFirstPageBytes, held: held, others: others, limits)
    guard let (decision, bytes) = next else { return nil }
    if case .grant(let stream) = decision {
      reservations[stream] = bytes
      reservedBytes += bytes
    }
    return decision
  }

  private static func next(
    in queue: inout Deque<StreamID>, _ requests: inout [StreamID: Int], limit: Int, held: Int, others: Int,
    _ limits: RPCLimits
  ) -> (Decision, bytes: Int)? {
    while let stream = queue.first, requests[stream] == nil { queue.removeFirst() }
    guard let stream = queue.first, let bytes = requests[stream] else { return nil }
    let isServerFull = others + held + bytes > limits.serverSendBytes
    if held > 0 {
      // Beyond half of the server's limit, one message at a time.
      let exceedsFairShare = limits.exceedsFairShare(
        held, of: others + held, limit: limits.serverSendBytes / 2)
      guard held + bytes <= limit, !isServerFull, !exceedsFairShare else { return nil }
    }
    queue.removeFirst()
    requests[stream] = nil
    return (isServerFull ? .refuse(stream) : .grant(stream), bytes)
  }
}
