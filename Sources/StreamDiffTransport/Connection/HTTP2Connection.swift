import NIOCore
import StreamDiffCore
import StreamDiffWire
import Synchronization

/// An HTTP/2 connection on its event loop: bytes from the channel go to the session, events of the session to a
/// subclass (server or client), and what that submits leaves in one write for each batch.
///
/// Everything here runs on the channel's loop; other threads reach it through `EventLoopQueue`.
class HTTP2Connection: ChannelInboundHandler {
  typealias InboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  private enum Phase { case open, closing, closed }

  /// How long a peer has to close its side after we have closed ours.
  private static let linger = TimeAmount.seconds(1)
  /// Bytes of one write to the socket.
  private static let outputBytes = 128 << 10

  let session: HTTP2Session
  let limits: RPCLimits
  let queue: EventLoopQueue
  private let bytes: ByteCounters
  private var context: ChannelHandlerContext?
  private var keepalive: KeepaliveTimer
  /// See `ConnectionLink.addQuietCalls`.
  private var quietCalls: Int = 0
  private var floodGuard: FloodGuard
  private var timer: Scheduled<Void>?
  private var timerDue = NIODeadline.distantFuture
  private var headersSince: NIODeadline?
  private var nextCallDeadline = NIODeadline.distantFuture
  private var phase = Phase.open
  private var closeReason: String?
  private var isFlushing = false
  private var isFlushScheduled = false
  private var pings: UInt64 = 0
  private let isServer: Bool
  /// When the first bytes arrived after which nothing has been sent.
  private var unansweredSince: NIODeadline?
  private(set) var roundTrips = RoundTripEstimator()
  /// Payload that has arrived since `measureDistance` last asked for a PING.
  var unmeasuredBytes: Int = 0
  var steering = ConnectionSteering()
  /// The machine that sent the latest rollout report on this connection.
  var machine: (name: String, keyspace: KeyspaceName)?
  /// The caller of `whenDelivered`, and the PING that has followed the last queued byte.
  private var delivery: (done: @Sendable () -> Void, ping: UInt64?)?
  private var hasOpened = false
  /// Within a batch of reads or a timer, which ends with a flush: what is sent now need not schedule one.
  private(set) var isInBatch = false
  /// Nothing is sent before a server knows that the client speaks HTTP/2.
  var isEstablished = false {
    didSet { if isEstablished { keepalive.established() } }
  }

  init(
    role: HTTP2Session.Role, limits: RPCLimits, queue: EventLoopQueue, bytes: ByteCounters
  ) throws(WireError) {
    session = try HTTP2Session(role, settings: limits.settings)
    self.limits = limits
    self.queue = queue
    self.bytes = bytes
    isServer = role == .server
    let now = NIODeadline.now()
    keepalive = KeepaliveTimer(limits: limits, pingsWithoutCalls: role == .server, now: now)
    floodGuard = FloodGuard(limits: limits, now: now)
  }

  // MARK: For subclasses to override

  func handle(_ event: HTTP2Event) {}
  /// Called with received bytes, which the session has not seen.
  func receive(_ bytes: ByteBuffer) { feed(bytes) }
  var openCalls: Int { 0 }
  /// Whether the peer speaks without a PING, so that silence means a failure even while its kernel takes data.
  var expectsHeartbeats: Bool { false }
  /// Ends every call whose deadline has passed.
  /// - Returns: the next deadline.
  func expireCalls(now: NIODeadline) -> NIODeadline { .distantFuture }
  /// Called when the socket has taken output: goes on with what waited for that.
  /// - Returns: whether there may be more to send.
  func outputDrained() -> Bool { false }
  /// Called after each flush.
  func flushed(now: NIODeadline) {}
  /// Called once when the connection is over, and every call with it.
  func connectionEnded(_ reason: String) {}
  /// Called when the socket has taken the last output of a gentle close.
  func outputClosed() {}
  /// Called once, when the connection turns out to send bulk data to another machine.
  func becameBulk() {}

  // MARK: For subclasses to use

  var isOpen: Bool { phase == .open }
  var hasCalls: Bool { openCalls > 0 }
  private var hasCallBesideQuietOnes: Bool { openCalls > max(1, quietCalls) }
  var channel: (any Channel)? { context?.channel }

  /// Sends what was submitted once the present batch of tasks is done.
  func scheduleFlush() {
    guard !isInBatch, !isFlushScheduled else { return }
    isFlushScheduled = true
    queue.scheduleFlush(of: self)
  }

  /// Has `expireCalls` run by then.
  func watchDeadline(_ deadline: NIODeadline?) {
    guard let deadline, deadline < nextCallDeadline else { return }
    nextCallDeadline = deadline
    rearm()
  }

  func changeKeepalive(to limits: RPCLimits) {
    keepalive.limits = limits
    rearm()
  }

  func expectSilence(_ silence: TimeAmount) {
    keepalive.expectedSilence = silence
    rearm()
  }

  func addQuietCalls(_ count: Int) {
    quietCalls += count
    keepalive.hasSeveralCalls = hasCallBesideQuietOnes
    rearm()
  }

  func feed(_ bytes: ByteBuffer) {
    do {
      try session.receive(bytes)
    } catch {
      dispatchEvents()
      closeGently("\(error)")
    }
    if let excess = floodGuard.spend(session.takeFrameCounts(), now: .now()) {
      session.terminate(.enhanceYourCalm)
      _ = session.takeEvents()
      return closeGently(excess)
    }
    dispatchEvents()
  }

  /// Submits a PING. Its acknowledgement comes as an event.
  /// - Returns: the payload that the acknowledgement will carry.
  @discardableResult
  func ping() -> UInt64 {
    pings += 1
    session.ping(pings)
    return pings
  }

  /// Has a PING measure the round trip, unless one has just done so.
  func measureRoundTrip(isUrgent: Bool) {
    roundTrips.request(now: .now(), isUrgent: isUrgent)
    if roundTrips.isDue { scheduleFlush() }
  }

  /// Calls `done` when the peer has read all that is queued now, when the connection ends, or at the next call of this.
  func whenDelivered(_ done: @escaping @Sendable () -> Void) {
    delivery.take()?.done()
    guard isOpen else { return done() }
    delivery = (done, nil)
    scheduleFlush()
  }

  /// Submits the PING before all output that is not on its way into the socket yet.
  private func pingIfDue(_ channel: any Channel) {
    guard roundTrips.isDue, channel.isWritable else { return }
    let buffered = (try? channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
    let unsent = Int(clamping: withSocket { LinkSample(ofSocket: $0)?.bytesNotSent ?? 0 } ?? 0)
    roundTrips.sent(ping(), behind: buffered + unsent, now: .now())
  }

  /// Sends pending output, then closes this side, and the connection once the peer has closed its side or `linger` has
  /// passed. (A socket closed with unread bytes sends a reset, and the peer may lose the last output.)
  func closeGently(_ reason: String, last: ByteBuffer? = nil) {
    guard phase == .open else { return }
    closeReason = closeReason ?? reason
    if last == nil { _ = transmit() }
    guard phase == .open, let context else { return }
    phase = .closing
    connectionEnded(closeReason ?? reason)
    let last = last ?? ByteBuffer()
    bytes.sent.add(UInt64(last.readableBytes), ordering: .relaxed)
    context.writeAndFlush(wrapOutboundOut(last)).assumeIsolated().whenComplete { [weak self] _ in
      self?.context?.close(mode: .output, promise: nil)
      self?.close(in: Self.linger)
      self?.outputClosed()
    }
    close(in: limits.keepaliveTimeout)
  }

  private func close(in delay: TimeAmount) {
    context?.eventLoop.assumeIsolated().scheduleTask(in: delay) { [weak self] in
      self?.context?.close(promise: nil)
    }
  }

  /// Closes at once.
  func closeNow(_ reason: String) {
    guard phase != .closed, let context else { return }
    phase = .closing
    connectionEnded(reason)
    context.close(promise: nil)
  }

  /// Sends everything that may be sent now.
  func flush() {
    isFlushScheduled = false
    guard phase == .open, !isFlushing else { return }
    var failure = transmit()
    while failure == nil, phase == .open, outputDrained() { failure = transmit() }
    if failure == nil, phase == .open, let delivery, delivery.ping == nil, session.retainedBytes == 0 {
      self.delivery = (delivery.done, ping())
      failure = transmit()
    }
    guard phase == .open else { return }
    if let failure {
      closeGently(failure)
    } else if isEstablished, session.isFinished {
      closeGently("the connection was shut down")
    } else {
      updateTimers(now: .now())
    }
  }

  /// - Returns: why the session failed, if it did.
  private func transmit() -> String? {
    guard isEstablished, !isFlushing, let context else { return nil }
    isFlushing = true
    defer { isFlushing = false }
    pingIfDue(context.channel)
    do {
      while context.channel.isWritable, let output = try session.takeOutput(limit: Self.outputBytes) {
        for buffer in output.buffers { context.write(wrapOutboundOut(buffer), promise: nil) }
        bytes.sent.add(UInt64(output.byteCount), ordering: .relaxed)
        unansweredSince = nil
        steer(afterSending: output.byteCount)
        context.flush()
        dispatchEvents()
      }
      dispatchEvents()
      return nil
    } catch {
      return "\(error)"
    }
  }

  private func dispatchEvents() {
    for event in session.takeEvents() {
      if case .pingAcknowledged(let payload) = event, roundTrips.acknowledged(payload, now: .now()) {
        continue
      }
      if case .pingAcknowledged(let payload) = event, payload == delivery?.ping { delivery.take()?.done() }
      if case .data(_, let payload) = event { measureDistance(afterReceiving: payload.readableBytes) }
      handle(event)
    }
  }

  // MARK: Time

  private func updateTimers(now: NIODeadline) {
    keepalive.callsOpen(hasCalls, now: now)
    keepalive.hasSeveralCalls = hasCallBesideQuietOnes
    keepalive.output(unwritten: unwritten, now: now)
    flushed(now: now)
    if !session.isReceivingHeaders {
      headersSince = nil
    } else if headersSince == nil {
      headersSince = now
    }
    rearm()
  }

  /// Bytes that the socket has not taken; 0 while the channel is writable.
  private var unwritten: Int {
    guard let channel = context?.channel, !channel.isWritable else { return 0 }
    return (try? channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 1
  }

  private func rearm() {
    guard phase == .open, let context else { return }
    var due = min(keepalive.due, nextCallDeadline)
    if let headersSince { due = min(due, headersSince + limits.prefaceTimeout) }
    // A timer that fires early finds nothing to do and is set again: cheaper than moving it each time.
    guard due < timerDue else { return }
    timer?.cancel()
    timerDue = due
    timer = context.eventLoop.assumeIsolated().scheduleTask(deadline: due) { [weak self] in self?.tick() }
  }

  private func tick() {
    timerDue = .distantFuture
    guard phase == .open else { return }
    let now = NIODeadline.now()
    isInBatch = true
    if nextCallDeadline <= now { nextCallDeadline = expireCalls(now: now) }
    isInBatch = false
    if let headersSince, now >= headersSince + limits.prefaceTimeout {
      session.terminate(.enhanceYourCalm)
      return closeGently("headers came too slowly")
    }
    keepalive.output(unwritten: unwritten, now: now)
    if keepalive.isAwaitingAnswer { showSocketToKeepalive(now: now) }
    switch keepalive.tick(now: now) {
    case nil: break
    case .ping:
      showSocketToKeepalive(now: now)
      ping()
    case .close(let reason) where reason == .unacknowledged || reason == .blocked:
      return closeNow(reason.rawValue)
    case .close(let reason):
      session.goAway(.noError, reason.rawValue)
      return closeGently(reason.rawValue)
    }
    flush()
  }

  private func showSocketToKeepalive(now: NIODeadline) {
    guard let link = socketSample?.link else { return }
    keepalive.roundTrip = TimeAmount(link.rtt)
    guard !expectsHeartbeats else { return }
    keepalive.socket(acknowledged: link.bytesAcknowledged, hasUnsent: link.bytesNotSent > 0, now: now)
  }

  // MARK: The channel

  func handlerAdded(context: ChannelHandlerContext) {
    self.context = context
    if context.channel.isActive { open() }
  }

  func handlerRemoved(context: ChannelHandlerContext) { ended() }

  func channelActive(context: ChannelHandlerContext) { open() }

  private func open() {
    hasOpened = true
    opened()
  }

  func channelInactive(context: ChannelHandlerContext) { ended() }

  /// Called once, when the channel is connected.
  func opened() {
    limitUnsent()
    flush()
  }

  private func ended() {
    guard phase != .closed else { return }
    let wasOpen = phase == .open
    phase = .closed
    timer?.cancel()
    delivery.take()?.done()
    if wasOpen { connectionEnded(closeReason ?? "the peer closed the connection") }
    if hasOpened { closed() }
    context = nil
  }

  /// Called once when the channel is closed, if `opened` was.
  func closed() {}

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let buffer = unwrapInboundIn(data)
    bytes.received.add(UInt64(buffer.readableBytes), ordering: .relaxed)
    guard phase == .open else { return }
    isInBatch = true
    queue.batch { receive(buffer) }
  }

  func channelReadComplete(context: ChannelHandlerContext) {
    isInBatch = false
    let now = NIODeadline.now()
    keepalive.received(now: now)
    if isServer, isOpen, hasCalls, context.channel.isWritable { confirmProgress(now: now) }
    flush()
  }

  /// Sends a PING once a second while a long request arrives. On a slow link the client's own keepalive PING waits
  /// behind that request, so the client would otherwise take this server for dead.
  private func confirmProgress(now: NIODeadline) {
    let since = unansweredSince ?? now
    unansweredSince = since
    if now - since >= .seconds(1) { ping() }
  }

  func channelWritabilityChanged(context: ChannelHandlerContext) {
    if context.channel.isWritable { flush() }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    closeNow("\(error)")
  }
}

/// Counts the bytes that went through sockets, as the channels read and wrote them.
final class ByteCounters: Sendable {
  let received = Atomic<UInt64>(0)
  let sent = Atomic<UInt64>(0)
}

extension RPCLimits {
  var settings: HTTP2Settings {
    var settings = HTTP2Settings()
    settings.maxConcurrentStreams = concurrentCalls
    settings.streamWindow = max(streamWindow, messageBytes + MessagePrefix.size)
    settings.connectionWindow = max(connectionWindow, settings.streamWindow)
    settings.maxReceivedFrame = frameBytes
    settings.maxSentFrame = frameBytes
    settings.headerListBytes = headerBytes
    settings.sendQueueHighWater = sendQueueBytes
    settings.sendQueueLowWater = sendQueueLowBytes
    return settings
  }
}
