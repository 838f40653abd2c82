public import NIOCore
import StreamDiffCore

/// The bounds of a server or a client, each with its unit and reason.
public struct RPCLimits: Sendable {
  // MARK: What a peer may open

  /// Bytes of one received message; a longer one ends its call with RESOURCE_EXHAUSTED.
  public var messageBytes = Limits.messageBytes
  /// Bytes of one call's headers, as HTTP/2 counts them (32 more for each field).
  public var headerBytes = 16 << 10
  /// Calls open at once on a connection: what a peer may start here, what a client starts by itself.
  public var concurrentCalls = 1000
  /// Calls open at once on a server, at 2 KiB each. Beyond, RESOURCE_EXHAUSTED ends those of connections that
  /// have more than their share (this divided by `connections`).
  public var serverCalls = 32 << 10
  /// Connections open at once on a server. For one more the oldest that has not sent its preface is closed, else the
  /// one that has had no call for the longest, `idleGrace` at least; else the new one is refused for now.
  public var connections = 1024
  /// Connections beyond these for callers of reserved methods (`RPCRouter.reserve`). A replica makes two to each other one, and
  /// those that they replace may still be open.
  public var reservedConnections = 32
  /// Refused connections that stay open until the reason is read; beyond, they close right after sending it.
  public var lingeringConnections = 256
  /// Accepted sockets in any state. At this number, new connections wait in the kernel's backlog.
  package var sockets = Int.max

  // MARK: What is held of what it sends

  /// Received bytes of one stream that the application has not taken: one message of full size, and what a session's
  /// credit lets its sender have in flight.
  public var streamWindow = 4 << 20
  /// Received bytes of all streams of a connection that the application has not taken: four streams at full speed.
  public var connectionWindow = 16 << 20
  /// The size up to which a stream's window grows on a long, fast link. The connection's grows by as much.
  package var largestStreamWindow: Int = 32 << 20
  package var windowBudget: WindowBudget = .process
  /// Bytes received on one connection and not taken, beyond the windows: incomplete messages give their credit back, or
  /// none of many would ever complete. The call that exceeds this ends with RESOURCE_EXHAUSTED.
  public var heldBytes = 64 << 20
  /// Bytes received on all connections of a server and not taken; the call that exceeds this ends as for `serverCalls`.
  public var serverHeldBytes = 256 << 20
  /// The largest frame a peer may send: large ones save a third of the CPU in bulk transfers.
  public var frameBytes = 256 << 10

  // MARK: What it does not read

  /// Unsent bytes of a stream, on the way to the loop and there, from which `send` waits…
  public var sendQueueBytes = 512 << 10
  /// …until the loop has so few: a task on another thread is then woken once for several chunks, and the loop
  /// has some left until they come.
  public var sendQueueLowBytes: Int { sendQueueBytes / 4 }
  /// Unsent bytes of a connection from which streams with some wait, and unary calls are not begun.
  public var connectionSendBytes = 1 << 20
  /// Unsent bytes of a connection up to which a scan makes its first page. A page that is being made counts as the
  /// longest there is…
  public var connectionFirstPageBytes = 4 << 20
  /// …and up to which a scan that was read so far makes its next: others that stalled must not keep it waiting.
  public var connectionPageBytes = 16 << 20
  /// Open `largeUnary` calls of a connection: each may have a response of 1 MiB.
  public var largeUnaryCalls = 32
  /// Unsent bytes over all connections of a server; beyond, those with more than their share wait, and
  /// their large unary calls end with RESOURCE_EXHAUSTED. From half of it on, each connection has one page of its scans
  /// at a time, and beyond all of it none begins.
  public var serverSendBytes = 256 << 20

  // MARK: How long it may take

  /// Until the HTTP/2 preface has arrived, and until a header section has: both are one packet.
  public var prefaceTimeout = TimeAmount.seconds(10)
  /// For a call's first message and each that has begun, beside what `messageBytesPerSecond` gives it: a
  /// client that has opened a call knows what it wants.
  public var messageTimeout = TimeAmount.seconds(30)
  /// The slowest rate at which a message may come.
  public var messageBytesPerSecond = 4 << 10
  /// Without a sent byte for so long, a response counts as unread: its call is reset.
  public var unreadTimeout = TimeAmount.seconds(60)
  /// `unreadTimeout` for a scan, while more than half of `serverSendBytes` is held: others wait for the space.
  public var scarceUnreadTimeout = TimeAmount.seconds(10)
  /// `messageTimeout` and `unreadTimeout` while the server drains: a client that does nothing must not delay it.
  public var drainTimeout = TimeAmount.seconds(5)
  /// How often open calls are checked for these times: a fraction of them.
  public var stallCheckInterval = TimeAmount.seconds(5)
  /// How often open calls are checked while the server drains.
  public var drainCheckInterval = TimeAmount.seconds(1)
  /// Without a byte taken by the socket for so long, while some wait, a connection is closed: the peer never reads.
  public var blockedTimeout = TimeAmount.minutes(5)
  /// Without any call for so long, a connection is closed.
  public var idleTimeout = TimeAmount.minutes(30)
  /// Without any call for so long, a connection may be closed for a new one.
  public var idleGrace = TimeAmount.seconds(10)
  /// Without a received byte for so long, a PING is sent.
  public var keepaliveInterval = TimeAmount.seconds(30)
  /// Without a received byte after the PING for so long, the peer counts as gone.
  public var keepaliveTimeout = TimeAmount.seconds(20)

  // MARK: How many frames without a use it may send (`FrameCounts`; GOAWAY with ENHANCE_YOUR_CALM ends it)

  /// Resets at once: 1 500 quick cancels are honest…
  public var resetBurst = 10_000
  /// …and so are this many in each second; more is the rapid-reset attack.
  public var resetsPerSecond = 1_000
  /// Frames that carry nothing, at once…
  public var idleFrameBurst = 20_000
  /// …and in each second, beside four for each DATA frame that we sent.
  public var idleFramesPerSecond = 2_000

  public init() {}

  /// Whether a connection has to hold less: all of them together are over `limit`, and this one has more than an equal
  /// share. (So nobody who holds little pays for those who hold much.)
  func exceedsFairShare(_ own: Int, of total: Int, limit: Int) -> Bool {
    total > limit && own > limit / connections
  }
}
