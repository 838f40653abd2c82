import DequeModule
import Logging
import NIOCore
import StreamDiffWire
import Synchronization

/// The server's end of a connection: requests become calls, calls become responses.
final class ServerConnection: HTTP2Connection {
  let shared: ServerShared
  private(set) var peer = ""
  /// The peer's address without its port.
  private(set) var host = ""
  private(set) var caller: Caller
  /// Whether a server with certificates does not know the caller yet. Nothing can be sent until it does.
  private(set) var isHandshaking: Bool
  private var preface = PrefaceCheck()
  /// Bytes received before the preface is complete.
  private var early = ByteBuffer()
  private let activity: ConnectionActivity
  private var ticket: DrainGroup.Ticket?
  private(set) var isDraining = false
  /// Whether only calls of reserved methods are accepted.
  private(set) var isReserved = false
  /// Whether it was moved to `ControlLane.loop`.
  let isControl: Bool
  private var drainPing: UInt64?

  var calls: [StreamID: ServerCall] = [:]
  /// What this connection holds now, and what it last reported of that to the server.
  var load = ServerLoad.Usage()
  private(set) var reported = ServerLoad.Usage()
  /// Unary calls that are not begun until the client reads, in their order.
  var waiting: Deque<StreamID> = []
  var openLargeCalls = 0
  /// Responses to unary calls that have not left.
  var unsentResponses = 0
  var sendBudget = SendBudget()
  var callTimer = CallTimer()
  /// Streams whose tasks wait until less is unsent.
  var pausedStreams: Set<StreamID> = []
  /// The retry pacer's latest answer for this client, and when to ask it again.
  var pushback: (delay: Duration?, expiry: Duration) = (nil, .zero)

  init(shared: ServerShared, queue: EventLoopQueue, isControl: Bool) throws(WireError) {
    self.shared = shared
    self.isControl = isControl
    isHandshaking = shared.access != nil
    caller = shared.access == nil ? .unrestricted : .unauthenticated
    activity = ConnectionActivity(now: .now())
    try super.init(role: .server, limits: shared.limits, queue: queue, bytes: shared.counters.bytes)
  }

  var bound: NIOLoopBound<ServerConnection> { NIOLoopBound(self, eventLoop: queue.loop) }

  // MARK: The connection opens

  override func opened() {
    peer = channel?.remoteAddress?.hostAndPort ?? "unknown"
    host = channel?.remoteAddress?.ipAddress ?? peer
    ticket = shared.open.enter(peer)
    shared.onConnection(peer, true)
    switch shared.admit(bound, activity) {
    case .admitted: super.opened()
    case .reserved:
      isReserved = true
      super.opened()
    case .draining: refuse(.noError)
    case .full:
      shared.counters.connectionRefused()
      turnAway(lingers: true)
    case .overfull:
      shared.counters.connectionRefused()
      turnAway(lingers: false)
    }
  }

  /// Tells a client that the server is full and has processed none of its calls.
  /// - Parameter lingers: whether the socket stays open until the client has had time to read that.
  private func turnAway(lingers: Bool) {
    let reason = "too many connections: try again later"
    isEstablished = true
    session.goAway(.enhanceYourCalm, reason)
    closeGently(reason)
    if !lingers { closeNow(reason) }
  }

  private func refuse(_ code: HTTP2ErrorCode) {
    shared.counters.connectionRefused()
    isEstablished = true
    session.terminate(code)
    closeGently("refused: \(code)")
  }

  /// Called after the handshake, and again when the caller's rights may have grown.
  func authenticated(_ caller: Caller) {
    self.caller = caller
    isHandshaking = false
  }

  override func receive(_ bytes: ByteBuffer) {
    if isEstablished { return feed(bytes) }
    early.writeImmutableBuffer(bytes)
    switch preface.receive(bytes.readableBytesView) {
    case .needsMore: break
    case .http2:
      isEstablished = true
      feed(exchange(&early, with: ByteBuffer()))
    case .http1:
      shared.counters.connectionRefused()
      closeGently("HTTP/1 request", last: PrefaceCheck.http1Response)
    case .unknown:
      shared.counters.connectionRefused()
      isEstablished = true
      session.terminate(.protocolError)
      closeGently("no HTTP/2 preface")
    }
  }

  // MARK: While it is open

  override var openCalls: Int { calls.count }

  override func handle(_ event: HTTP2Event) {
    switch event {
    case .headers(let stream, let fields): begin(stream, fields)
    case .headersTooLong(let stream, let type, let bytes):
      let reason = "\(bytes) bytes of metadata exceed \(limits.headerBytes)"
      guard let call = calls[stream] else {
        return reject(GRPCRejection(contentType: type, headersTooLong: reason), stream)
      }
      end(call, GRPCStatus(.resourceExhausted, reason))
    case .data(let stream, let bytes): receive(bytes, on: stream)
    case .remoteEnded(let stream): remoteEnded(stream)
    case .trailers, .writable: break  // `outputDrained` resumes writers
    case .streamClosed(let stream, let code): closed(stream, code)
    case .pingAcknowledged(let payload): if payload == drainPing { stopAccepting() }
    case .settings, .goAway: break
    case .failed(let code, let reason):
      shared.logger.debug(
        "HTTP/2 violation", metadata: ["peer": "\(peer)", "code": "\(code)", "reason": "\(reason)"])
    }
  }

  override func outputDrained() -> Bool {
    let hasBegun = beginWaitingCalls()
    if !pausedStreams.isEmpty { resumeWriters() }
    return hasBegun
  }

  override func becameBulk() {
    shared.router.onBulk?(ConnectionLink(queue: queue) { [bound] in bound.value }, peer)
  }

  override func flushed(now: NIODeadline) {
    activity.become(!isEstablished ? .silent : hasCalls ? .busy : .idle, now: now)
    grantRequests()
    load.unsent = heldToSend
    load.calls = calls.count
    reportLoad()
  }

  private func reportLoad() {
    guard load != reported else { return }
    shared.load.report(load, before: reported)
    reported = load
  }

  override func expireCalls(now: NIODeadline) -> NIODeadline {
    var next = NIODeadline.distantFuture
    for call in calls.values {
      endIfStalled(call, now: now)
      next = min(next, now + (isDraining ? limits.drainCheckInterval : limits.stallCheckInterval))
      guard let deadline = call.deadline else { continue }
      if deadline > now {
        next = min(next, deadline)
      } else if call.hasStatus {
        session.reset(call.stream, .cancel)  // the client does not read the response
      } else {
        end(call, GRPCStatus(.deadlineExceeded, "the deadline has passed"))
      }
    }
    return next
  }

  // MARK: The connection ends

  override func closeGently(_ reason: String, last: ByteBuffer? = nil) {
    if isHandshaking { closeNow(reason) } else { super.closeGently(reason, last: last) }
  }

  /// Ends all calls and closes, because the caller is not accepted. UNAVAILABLE makes a client connect again, which
  /// succeeds if it has a new certificate by now.
  func revoke(_ reason: String) {
    guard isOpen else { return }
    caller = .unauthenticated
    if isEstablished { session.goAway(.noError, "authenticate again") }
    for call in calls.values { end(call, GRPCStatus(.unavailable, reason)) }
    closeGently(reason)
  }

  /// Closes an idle connection, because another needs its slot.
  func evict() {
    guard isOpen else { return }
    guard isEstablished else { return turnAway(lingers: false) }
    session.goAway(.noError, "idle, and others wait")
    scheduleFlush()
  }

  /// Tells the client to go elsewhere. Calls that are open run to their end, then the connection closes.
  func drain() {
    guard isOpen, !isDraining else { return }
    isDraining = true
    guard isEstablished else { return closeGently("draining") }
    session.shutdownNotice()
    // When the PING is acknowledged, everything has arrived that the client sent before it read the notice.
    drainPing = ping()
    queue.loop.assumeIsolated().scheduleTask(in: .seconds(1)) { [weak self] in
      self?.stopAccepting()
      self?.cutResumableCalls()
    }
    watchDeadline(.now() + limits.drainCheckInterval)
    scheduleFlush()
  }

  private func stopAccepting() {
    guard isDraining, isOpen else { return }
    session.goAway(.noError, "the server is shutting down")
    flush()
  }

  /// Keeps slow readers of resumable calls from delaying the drain.
  private func cutResumableCalls() {
    let resumable = calls.values.filter { call in
      if case .stream(let pipe, _) = call.kind { pipe.isResumable.load(ordering: .relaxed) } else { false }
    }
    guard isOpen, !resumable.isEmpty else { return }
    guard resumable.count < calls.count else { return closeNow("the server is shutting down") }
    for call in resumable { session.reset(call.stream, .cancel) }
    flush()
  }

  /// Ends every call, because the grace of the drain is over.
  func abort() {
    guard isOpen else { return }
    shared.logger.notice(
      "cut at the end of the drain", metadata: ["peer": "\(peer)", "calls": "\(calls.count)"])
    for call in calls.values {
      shared.logger.notice(
        "cut at the end of the drain", metadata: ["peer": "\(peer)", "path": "\(call.head.path)"])
      end(call, ServerStream.shuttingDown.status)
    }
    if isEstablished { session.goAway(.noError, "the server is shutting down") }
    closeGently("the server is shutting down")
  }

  override func connectionEnded(_ reason: String) {
    shared.logger.debug("connection ended", metadata: ["peer": "\(peer)", "reason": "\(reason)"])
    for call in calls.values { lose(call, reason) }
    calls = [:]
    sendBudget = SendBudget()
    load = ServerLoad.Usage()
    reportLoad()
  }

  override func closed() {
    shared.closed(self)
    shared.onConnection(peer, false)
    if let ticket { shared.open.leave(ticket) }
  }
}

/// Recognizes the protocol of a client by its first bytes, before any of them reach the HTTP/2 session.
///
/// HTTP/2 with prior knowledge begins with `PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n` (RFC 9113 §3.4). An
/// HTTP/1 request begins with a method of capital letters and a space (RFC 9112 §3).
public struct PrefaceCheck: Sendable {
  public enum Verdict: Sendable, Hashable { case needsMore, http2, http1, unknown }

  static let preface = Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8)
  /// More than any registered method has, with its space.
  static let methodBytes = 20

  private var seen: [UInt8] = []

  public init() {}

  /// Once it is not `.needsMore`, the verdict stands.
  public mutating func receive(_ bytes: some Sequence<UInt8>) -> Verdict {
    seen += bytes.prefix(Self.preface.count - seen.count)
    if seen.elementsEqual(Self.preface.prefix(seen.count)) {
      return seen.count == Self.preface.count ? .http2 : .needsMore
    }
    let method = seen.prefix { UInt8(ascii: "A")...UInt8(ascii: "Z") ~= $0 }
    if method.count == seen.count { return seen.count < Self.methodBytes ? .needsMore : .unknown }
    guard method.count >= 3, method.count < Self.methodBytes, seen[method.count] == UInt8(ascii: " ") else {
      return .unknown
    }
    // "PRI " and then something else is a broken HTTP/2 client, not an HTTP/1 one.
    return method.elementsEqual("PRI".utf8) ? .unknown : .http1
  }

  static let http1Response: ByteBuffer = {
    let text = """
      This port speaks gRPC over HTTP/2 without TLS and without an upgrade from HTTP/1.1.
      Use a gRPC client, the streamdiff command, or an HTTP/2 client with prior knowledge \
      (curl --http2-prior-knowledge).

      """
    return ByteBuffer(
      string: """
        HTTP/1.1 400 Bad Request\r
        Content-Type: text/plain; charset=utf-8\r
        Content-Length: \(text.utf8.count)\r
        Connection: close\r
        \r
        \(text)
        """)
  }()
}
