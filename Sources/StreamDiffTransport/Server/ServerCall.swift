import Logging
public import NIOCore
import StreamDiffCore
import StreamDiffWire

/// A call of a server connection, from its headers until its stream closes.
final class ServerCall {
  enum Kind {
    case unary(UnaryState)
    case stream(CallPipe, Task<Void, Never>)
  }

  struct UnaryState {
    let body: @Sendable (UnaryCall) -> Void
    /// The response may be large: a limited number of these calls is open at once.
    let isLarge: Bool
    /// The request's message, from when it is complete until the handler has it.
    var request: ByteBuffer?
    var isBegun = false
  }

  let stream: StreamID
  let head: GRPCRequestHead
  var admission: AccessControl.Admission
  let start: NIODeadline
  let deadline: NIODeadline?
  var kind: Kind
  var span: TraceSpan?
  var deframer: MessageDeframer
  var window = ReceiveWindow()
  fileprivate var stallDetector: StallDetector
  /// Complete messages that were received.
  var messages: UInt64 = 0
  /// Bytes of complete messages that wait for the application, with their prefixes.
  var waitingBytes = 0
  /// Bytes of a message that is not complete.
  var partialBytes = 0
  var hasSentHead = false
  var hasSentMessage = false
  /// Whether the call reserves space before it makes a message.
  var reservesSpace = false
  /// The status is decided: nothing that comes later changes it.
  var hasStatus = false
  var hasRemoteEnded = false
  /// Unary: the session has the response, and the stream is open.
  var hasUnsentResponse = false

  init(
    stream: StreamID, head: GRPCRequestHead, admission: AccessControl.Admission, deadline: NIODeadline?,
    kind: Kind, messageBytes: Int,
    now: NIODeadline
  ) {
    self.stream = stream
    self.head = head
    self.admission = admission
    self.deadline = deadline
    self.kind = kind
    start = now
    deframer = MessageDeframer(limit: messageBytes)
    stallDetector = StallDetector(now: now)
  }

  /// Whether the call counts against `RPCLimits.largeUnaryCalls`.
  var isOpenLargeCall: Bool {
    if case .unary(let unary) = kind { unary.isLarge && unary.isBegun } else { false }
  }

  /// Received bytes of the message that the client should be sending now; `nil` when none is due.
  fileprivate var dueMessageBytes: Int? {
    // With messages waiting here, the client may lack our credit for the next one.
    if hasStatus || hasRemoteEnded || waitingBytes > 0 { return nil }
    return messages == 0 || partialBytes > 0 ? partialBytes : nil
  }
}

extension ServerConnection {
  func endIfStalled(_ call: ServerCall, now: NIODeadline) {
    let activity = StallDetector.Activity(
      dueMessageBytes: call.dueMessageBytes, messages: call.messages,
      unsentBytes: session.queuedBytes(on: call.stream), sentBytes: session.sentBytes(on: call.stream))
    var limits = limits
    if call.reservesSpace, shared.load.total.unsent > limits.serverSendBytes / 2 {
      limits.unreadTimeout = min(limits.unreadTimeout, limits.scarceUnreadTimeout)
    }
    if isDraining {
      limits.messageTimeout = min(limits.messageTimeout, limits.drainTimeout)
      limits.unreadTimeout = min(limits.unreadTimeout, limits.drainTimeout)
    }
    switch call.stallDetector.check(activity, limits: limits, now: now) {
    case .active: return
    case .slowMessage where isDraining: end(call, ServerStream.shuttingDown.status)
    case .slowMessage:
      end(call, GRPCStatus(.deadlineExceeded, "a message came too slowly, or not at all"))
    case .unread:
      session.reset(call.stream, .cancel)
    }
    shared.counters.callCut()
    shared.logger.notice(
      "cut a stalled call",
      metadata: [
        "peer": "\(peer)", "path": "\(call.head.path)", "unsent": "\(activity.unsentBytes)",
        "due": "\(activity.dueMessageBytes ?? 0)",
      ])
  }
}

/// Decides when a call's peer has stalled: its message comes too slowly, or it does not read. Pure: time is an argument
/// and never moves back.
public struct StallDetector: Sendable {
  public enum Verdict: Hashable, Sendable {
    case active
    /// A message comes, or fails to come, more slowly than over any link that works.
    case slowMessage
    /// Bytes are queued, and none of them could leave for too long.
    case unread
  }

  /// The state of a call when it is checked.
  public struct Activity: Hashable, Sendable {
    /// Received bytes of the message that is due; `nil` when none is. A message that waits for our credit is not due.
    public var dueMessageBytes: Int?
    /// Complete messages before it.
    public var messages: UInt64
    public var unsentBytes: Int
    public var sentBytes: UInt64

    public init(dueMessageBytes: Int?, messages: UInt64 = 0, unsentBytes: Int = 0, sentBytes: UInt64 = 0) {
      (self.dueMessageBytes, self.messages) = (dueMessageBytes, messages)
      (self.unsentBytes, self.sentBytes) = (unsentBytes, sentBytes)
    }
  }

  private var messageSince: NIODeadline?
  private var messages: UInt64 = 0
  private var unreadSince: NIODeadline?
  private var sentBytes: UInt64 = 0

  /// - Parameter now: when the call was opened; its first message is due from then on.
  public init(now: NIODeadline) { messageSince = now }

  public mutating func check(_ activity: Activity, limits: RPCLimits, now: NIODeadline) -> Verdict {
    if activity.messages != messages || activity.dueMessageBytes == nil { messageSince = nil }
    messages = activity.messages
    if let bytes = activity.dueMessageBytes {
      let since = messageSince ?? now
      messageSince = since
      let earned = TimeAmount.milliseconds(Int64(bytes) * 1000 / Int64(max(limits.messageBytesPerSecond, 1)))
      if now - since >= limits.messageTimeout + earned { return .slowMessage }
    }
    if activity.unsentBytes == 0 || activity.sentBytes != sentBytes { unreadSince = nil }
    sentBytes = activity.sentBytes
    if activity.unsentBytes > 0 {
      let since = unreadSince ?? now
      unreadSince = since
      if now - since >= limits.unreadTimeout { return .unread }
    }
    return .active
  }
}
