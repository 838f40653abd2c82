import DequeModule
import NIOCore
import StreamDiffCore
import StreamDiffWire
import Synchronization

/// The client's end of a connection: calls become requests, responses go to the calls' pipes.
final class ClientConnection: HTTP2Connection {
  private var calls: [StreamID: ClientCall] = [:]
  private var streams: [ObjectIdentifier: StreamID] = [:]
  /// The reason why no call can begin any more.
  private var goingAway: String?
  private var hasReceived = false
  private var onGreeting: (() -> Void)?
  /// Set when the peer does not speak HTTP/2.
  private var refusal: GRPCStatus?
  private var isHandshakeRefused: Bool = false
  private var startedCalls: Int = 0
  /// The value of `startedCalls` when this side last reset a call, until the server has answered a later one.
  private var unconfirmedReset: Int?
  private var onShutDown: [() -> Void] = []
  var onNewAddresses: (@Sendable (String) -> Void)?
  var groupCheck: GroupCheck?
  /// What the server has last said about its group, and why the client refuses that group.
  private var group: (claim: GroupCheck.Claim, objection: GRPCStatus?)?

  init(limits: RPCLimits, queue: EventLoopQueue, bytes: ByteCounters) throws(WireError) {
    try super.init(role: .client, limits: limits, queue: queue, bytes: bytes)
    isEstablished = true
  }

  override var openCalls: Int { calls.count }
  override var expectsHeartbeats: Bool { calls.values.contains(where: \.hasHeartbeats) }

  override func connectionEnded(_ reason: String) {
    goingAway = goingAway ?? reason
    let loss: RPCError = isHandshakeRefused ? .unreachable(reason) : .lost(reason)
    for call in calls.values { end(call, refusal.map { .refused($0) } ?? loss) }
    calls = [:]
    streams = [:]
    // It may hold this connection.
    onNewAddresses = nil
    onGreeting.take()?()
  }

  /// The server has read none of the calls that have begun, so they may be repeated.
  func noteRefusedHandshake() { isHandshakeRefused = true }

  /// Calls `body` when the server's first bytes have arrived or the connection has ended, which it does after `timeout`.
  func whenGreeted(timeout: TimeAmount, _ body: @escaping () -> Void) {
    guard isOpen, !hasReceived else { return body() }
    let timer = queue.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in
      self?.closeNow("the server accepts connections and does not respond")
    }
    onGreeting = {
      timer.cancel()
      body()
    }
  }

  // MARK: Calls

  /// Opens a stream for `pipe`.
  func start(_ pipe: CallPipe, _ head: GRPCRequestHead, _ deadline: NIODeadline?) {
    guard isOpen, goingAway == nil else {
      return pipe.abort(
        refusal.map { .refused($0) } ?? .unreachable(goingAway ?? "the connection is closed"))
    }
    guard calls.count < limits.concurrentCalls else {
      return pipe.abort(RPCError(.resourceExhausted, "\(calls.count) calls are open on this connection"))
    }
    var fields = head.fields
    if let groupCheck { fields.append(groupCheck.request) }
    do throws(WireError) {
      let stream = try session.submitRequest(fields)
      startedCalls += 1
      calls[stream] = ClientCall(
        stream: stream, number: startedCalls, pipe: pipe, deadline: deadline,
        messageBytes: limits.messageBytes)
      streams[ObjectIdentifier(pipe)] = stream
      watchDeadline(deadline)
      scheduleFlush()
    } catch {
      switch error.code {
      case .unavailable: pipe.abort(.unreachable("\(error)"))
      default: pipe.abort(.status(GRPCStatus(error), trailers: Metadata()))
      }
    }
  }

  /// Does what the task of a call wants done.
  func performWork(of pipe: CallPipe) {
    let work = pipe.takeWork()
    guard let stream = streams[ObjectIdentifier(pipe)], let call = calls[stream] else { return }
    if case .cancel = work.ending {
      if !call.hasEnded { reset(call) }
      return end(call, RPCError(.cancelled, "the call was cancelled"))
    }
    if work.consumedBytes > 0 {
      call.deframer.release(messageBytes: work.consumedBytes - MessagePrefix.size)
      returnCredit(call.deframer.takeCredit(), on: stream, &call.window)
    }
    if !call.hasEnded, !call.hasHalfClosed {
      for message in work.messages { session.writeMessage(message, on: stream) }
      if case .halfClose = work.ending {
        session.finish(stream)
        call.hasHalfClosed = true
      }
      if !work.messages.isEmpty {
        let queued = session.queuedBytes(on: stream)
        pipe.sessionQueue(holds: queued, isFull: queued >= limits.sendQueueBytes ? true : nil)
      }
    }
    scheduleFlush()
  }

  override func expireCalls(now: NIODeadline) -> NIODeadline {
    var next = NIODeadline.distantFuture
    for call in calls.values where !call.hasEnded {
      guard let deadline = call.deadline else { continue }
      if deadline > now {
        next = min(next, deadline)
      } else {
        reset(call)
        end(call, RPCError(.deadlineExceeded, "the deadline has passed"))
      }
    }
    return next
  }

  private func reset(_ call: ClientCall) {
    session.reset(call.stream, .cancel)
    unconfirmedReset = startedCalls
  }

  /// Shuts down, and calls `done` when the process may exit. An exit can destroy the last output, so after a reset that may
  /// not have arrived, that is only when the server has closed too.
  func shutDown(then done: @escaping () -> Void) {
    guard channel != nil else { return done() }
    onShutDown.append(done)
    shutDown()
  }

  override func outputClosed() { if unconfirmedReset == nil { closed() } }

  override func closed() { for done in exchange(&onShutDown, with: []) { done() } }

  /// Lets open calls end, then closes.
  func shutDown() {
    guard isOpen else { return }
    goingAway = goingAway ?? "the client has closed the connection"
    session.goAway()
    scheduleFlush()
  }

  // MARK: Responses

  override func receive(_ bytes: ByteBuffer) {
    if !hasReceived, let other = Self.otherProtocol(bytes) {
      let reason = "the server speaks \(other), not HTTP/2 in clear text"
      let remedy =
        other == "TLS"
        ? TLSFiles.remedy
        : "nginx: listen … http2; HAProxy: bind … proto h2"
      refusal = GRPCStatus(.unimplemented, "\(reason) (\(remedy))")
      return closeNow(reason)
    }
    hasReceived = true
    onGreeting.take()?()
    feed(bytes)
  }

  /// - Parameter bytes: the first that a connection received.
  private static func otherProtocol(_ bytes: ByteBuffer) -> String? {
    if bytes.readableBytesView.starts(with: "HTTP/1".utf8) { return "HTTP/1" }
    // An alert record (RFC 8446 §5.1). A frame that begins so would be of 1.4 million bytes.
    return bytes.readableBytesView.starts(with: [0x15, 3]) ? "TLS" : nil
  }

  override func handle(_ event: HTTP2Event) {
    switch event {
    case .headers(let stream, let fields): receiveHead(fields, on: stream)
    case .headersTooLong(let stream, _, let bytes):
      guard let call = calls[stream], !call.hasEnded else { return }
      session.reset(stream, .cancel)
      end(
        call,
        RPCError(.resourceExhausted, "\(bytes) bytes of the response's metadata exceed \(limits.headerBytes)")
      )
    case .data(let stream, let bytes): receive(bytes, on: stream)
    case .trailers(let stream, let fields):
      guard let call = calls[stream] else { return }
      finish(call, GRPCEnd(trailers: fields))
    case .remoteEnded(let stream):
      guard let call = calls[stream] else { return }
      finish(call, GRPCEnd(trailers: []))
    case .writable(let stream):
      calls[stream]?.pipe.sessionQueue(holds: session.queuedBytes(on: stream), isFull: false)
    case .streamClosed(let stream, let code): closed(stream, code)
    case .goAway(_, let code, let debug):
      goingAway = goingAway ?? "the server is going away (\(code)\(debug.isEmpty ? "" : ": \(debug)"))"
    case .failed(let code, let reason): goingAway = goingAway ?? "\(code): \(reason)"
    case .settings, .pingAcknowledged: break
    }
  }

  private func receiveHead(_ fields: [HeaderField], on stream: StreamID) {
    noteGroup(in: fields)
    guard let call = calls[stream], !call.hasEnded else { return }
    let head = GRPCResponseHead(fields)
    if let objection = group?.objection, !Self.isFenceRefusal(head) {
      session.reset(stream, .cancel)
      return end(call, .status(objection, trailers: Metadata()))
    }
    switch head {
    case .head(let metadata):
      call.pipe.receivedHead(metadata)
    case .ended(let end): finish(call, end)
    }
  }

  private func noteGroup(in fields: [HeaderField]) {
    guard groupCheck != nil || onNewAddresses != nil, let claim = GroupCheck.Claim(fields),
      claim != group?.claim
    else { return }
    let objection = groupCheck?.objection(claim)
    let hasNewAddresses = claim.addresses != group?.claim.addresses
    group = (claim, objection)
    if objection == nil, hasNewAddresses, let list = claim.addresses { onNewAddresses?(list) }
  }

  /// Such a refusal says more than the client's objection, such as that the call has not run.
  private static func isFenceRefusal(_ head: GRPCResponseHead) -> Bool {
    guard case .ended(let end) = head else { return false }
    return RPCError(end)?.status.reason == .superseded
  }

  private func receive(_ bytes: ByteBuffer, on stream: StreamID) {
    guard let call = calls[stream], !call.hasEnded else {
      return session.consumed(bytes.readableBytes, on: stream)
    }
    call.deframer.append(bytes)
    defer { if call.deframer.isMidMessage { call.pipe.partialReads.add(1, ordering: .relaxed) } }
    var arrived = Deque<SplitMessage>()
    do throws(WireError) {
      while let message = try call.deframer.next(splitting: call.pipe.splitsMessages) {
        if message.byteCount == 0 { call.hasHeartbeats = true }
        arrived.append(message)
      }
    } catch {
      session.reset(stream, .cancel)
      return end(call, .status(GRPCStatus(error), trailers: RPCError.invalidPrefix))
    }
    if !arrived.isEmpty { call.pipe.deliver(arrived) }
    returnCredit(call.deframer.takeCredit(), on: stream, &call.window)
  }

  /// Ends a call whose response is complete; its messages are still to be taken.
  private func finish(_ call: ClientCall, _ end: GRPCEnd) {
    guard !call.hasEnded else { return }
    call.hasEnded = true
    if let reset = unconfirmedReset, call.number > reset { unconfirmedReset = nil }
    var failure = RPCError(end)
    if failure == nil, call.deframer.isMidMessage {
      failure = RPCError(.internal, "the response ends within a message")
    }
    let trailers = if case .answered(_, let trailers) = end { trailers } else { Metadata() }
    call.pipe.endReceiving(failure: failure, trailers: trailers)
    call.pipe.endSending(after: failure)
    if !call.hasHalfClosed { session.reset(call.stream, .cancel) }
  }

  /// Ends a call at once. Messages that came before its connection or stream was lost are still to be taken.
  private func end(_ call: ClientCall, _ error: RPCError) {
    guard !call.hasEnded else { return }
    call.hasEnded = true
    if case .lost = error { call.pipe.endReceiving(failure: error) } else { call.pipe.abort(error) }
    scheduleFlush()
  }

  private func closed(_ stream: StreamID, _ code: HTTP2ErrorCode) {
    guard let call = calls.removeValue(forKey: stream) else { return }
    streams[ObjectIdentifier(call.pipe)] = nil
    switch GRPCEnd(streamClosed: code) {
    case .unprocessed(let reason): end(call, .unreachable(goingAway ?? reason))
    case let ending: if let failure = RPCError(ending) { end(call, failure) }
    }
  }
}

/// A call of a client connection, from its request until its stream closes.
final class ClientCall {
  let stream: StreamID
  /// Counts the calls of the connection, from 1.
  let number: Int
  let pipe: CallPipe
  let deadline: NIODeadline?
  var deframer: MessageDeframer
  var window = ReceiveWindow()
  var hasHalfClosed = false
  /// Whether the server has sent an empty message.
  var hasHeartbeats: Bool = false
  /// Whether the pipe knows how the call ended. What comes later changes nothing.
  var hasEnded = false

  init(stream: StreamID, number: Int, pipe: CallPipe, deadline: NIODeadline?, messageBytes: Int) {
    self.stream = stream
    self.number = number
    self.pipe = pipe
    self.deadline = deadline
    deframer = MessageDeframer(limit: messageBytes)
  }
}
