import CLinux
import Glibc
public import NIOCore
public import StreamDiffCore
import StreamDiffWire

/// Gives tasks access to the socket of a connection: what the kernel and PINGs measured, and its congestion control.
public final class ConnectionLink: Sendable {
  private let queue: EventLoopQueue
  /// Called on the loop alone.
  private let connection: @Sendable () -> HTTP2Connection

  init(queue: EventLoopQueue, _ connection: @escaping @Sendable () -> HTTP2Connection) {
    (self.queue, self.connection) = (queue, connection)
  }

  /// See `RPCClient.executor`.
  package var executor: any TaskExecutor { queue }

  public struct Sample: Sendable {
    /// `nil` where the kernel has no figures, or the connection is over.
    public var kernel: LinkSample?
    /// The newest measurement, however old it is.
    public var roundTrip: RoundTripEstimator.Measurement?
    /// What the connection's controller has found since it was last idle.
    package var advice: Set<LinkAdvice> = []
  }

  /// - Parameter measuring: whether a PING may be sent, for a later sample.
  public func sample(measuring: Bool) async -> Sample { await sample(measuring: measuring, isUrgent: false) }

  /// - Parameter isUrgent: whether the PING may follow the last one after `RoundTripEstimator.urgentInterval`.
  package func sample(measuring: Bool, isUrgent: Bool) async -> Sample {
    await onConnection { connection in
      if measuring { connection.measureRoundTrip(isUrgent: isUrgent) }
      return Sample(
        kernel: connection.withSocket { LinkSample(ofSocket: $0) } ?? nil,
        roundTrip: connection.roundTrips.latest, advice: connection.steering.advice)
    }
  }

  /// The kernel's counts of sent and lost segments; `nil` if it has none.
  package func segments() async -> LinkMeter.Segments? {
    await onConnection { connection in
      var info = streamdiff_tcp_info()
      guard connection.withSocket({ streamdiff_tcp_info($0, &info) }) == 0 else { return nil }
      // A retransmission that the peer reports as a duplicate (RFC 2883) was not caused by a loss.
      return LinkMeter.Segments(sent: info.data_segs_out, lost: info.total_retrans &- info.dsack_dups)
    }
  }

  /// Sends no keepalive PING before the peer has been silent for so long; `nil` restores the usual interval.
  package func expectSilence(_ silence: Duration?) {
    queue.post { [connection] in connection().expectSilence(TimeAmount(silence ?? .zero)) }
  }

  /// Counts the watches with an agreed interval. Any other call beside them limits the expected silence.
  /// - Parameter count: 1 when such a watch begins, and -1 when it ends.
  package func addQuietCalls(_ count: Int) {
    queue.post { [connection] in connection().addQuietCalls(count) }
  }

  /// Remembers, for the life of the connection, the name under which its client reports on `keyspace`.
  package func noteMachine(_ name: String, in keyspace: KeyspaceName) {
    queue.post { [connection] in connection().machine = (name, keyspace) }
  }

  /// The name from the latest `noteMachine`; `nil` if that was for another keyspace, which may have other readers.
  package func machine(in keyspace: KeyspaceName) async -> String? {
    await onConnection { $0.machine?.keyspace == keyspace ? $0.machine?.name : nil }
  }

  /// See `HTTP2Connection.whenDelivered`. It calls `done` on the event loop.
  package func whenDelivered(_ done: @escaping @Sendable () -> Void) {
    queue.post { [connection] in connection().whenDelivered(done) }
  }

  /// Bytes of messages that the socket has not taken.
  func unsentBytes() async -> Int { await onConnection { $0.isOpen ? $0.session.retainedBytes : 0 } }

  /// The reason why a congestion control is not in use.
  public enum Refusal: CustomStringConvertible {
    case connectionIsOver
    /// Carries the errno.
    case bySystem(CInt)

    public var description: String {
      switch self {
      case .connectionIsOver: "the connection is over"
      case .bySystem(let code): String(cString: strerror(code))
      }
    }
  }

  /// Has the kernel use `congestion` from now on.
  /// - Returns: why it does not; `nil` when it does.
  public func use(_ congestion: CongestionControl) async -> Refusal? {
    guard let failure = await onConnection({ $0.use(congestion) }) else { return .connectionIsOver }
    return failure == 0 ? nil : .bySystem(failure)
  }

  /// Keeps the connection from choosing its congestion control by itself, until `releaseCongestion`.
  package func holdCongestion() { queue.post { [connection] in connection().steering.congestionHolds += 1 } }

  package func releaseCongestion() {
    queue.post { [connection] in connection().steering.congestionHolds -= 1 }
  }

  /// Makes the connection yield to replication. It calls `pressure` on its event loop while it sends bulk data. Only the
  /// first call has an effect.
  package func yield(to pressure: @escaping @Sendable () -> ReplicationPressure) {
    queue.post { [connection] in connection().steering.pressure = connection().steering.pressure ?? pressure }
  }

  /// Replaces the listener that gets each new advice of the connection, on its event loop.
  package func onAdvice(_ listener: @escaping @Sendable (LinkAdvice) -> Void) {
    queue.post { [connection] in connection().steering.onAdvice = listener }
  }

  private func onConnection<Value: Sendable>(
    _ body: @escaping @Sendable (HTTP2Connection) -> Value
  ) async -> Value {
    await withCheckedContinuation { continuation in
      queue.post { [connection] in continuation.resume(returning: body(connection())) }
    }
  }
}

extension HTTP2Connection {
  /// Runs on the loop. `nil` where the channel is over or has no socket.
  func withSocket<Value>(_ body: (CInt) -> Value) -> Value? {
    guard isOpen, let channel else { return nil }
    return try? channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: CInt.self) { body($0) }
  }

  /// Keeps small what the kernel holds unsent: chunks wait in our queues, where the next can still be chosen.
  func limitUnsent() { _ = withSocket { streamdiff_set_notsent_lowat($0, Self.unsentBytes) } }

  /// One millisecond of a gigabit link.
  private static var unsentBytes: CInt { 128 << 10 }
}

extension LinkSample {
  init?(ofSocket socket: CInt) {
    var info = streamdiff_tcp_info()
    guard streamdiff_tcp_info(socket, &info) == 0 else { return nil }
    self.init(info, ofSocket: socket)
  }

  init(_ info: streamdiff_tcp_info, ofSocket socket: CInt) {
    self.init()
    rtt = .microseconds(Int64(info.rtt))
    rttVariance = .microseconds(Int64(info.rttvar))
    // The kernel's value for "none yet".
    minRTT = info.min_rtt == .max ? .zero : .microseconds(Int64(info.min_rtt))
    bytesSent = info.bytes_sent
    bytesRetransmitted = info.bytes_retrans
    bytesAcknowledged = info.bytes_acked
    deliveryRate = info.delivery_rate
    isAppLimited = info.app_limited_and_fastopen & 1 != 0
    bytesNotSent = UInt64(info.notsent_bytes)
    var name: (Int64, Int64) = (0, 0)
    withUnsafeMutableBytes(of: &name) { bytes in
      guard let start = bytes.baseAddress?.assumingMemoryBound(to: CChar.self) else { return }
      if streamdiff_get_congestion(socket, start) == 0 {
        congestion = CongestionControl(rawValue: String(cString: start)) ?? .other
      }
    }
  }
}

/// Decides when a PING measures the round trip to the peer, and keeps the newest measurement. A PING reaches the peer,
/// while the kernel knows the way to a proxy only. Pure: time is an argument and never moves back.
public struct RoundTripEstimator: Sendable {
  /// The least time between two PINGs. A peer counts frames without a use (`FloodGuard`), and some servers count PINGs
  /// of which there are more than DATA: a sender measures only while chunks go.
  public static let interval = TimeAmount.seconds(1)
  /// The least time between the few PINGs with which a session finds out whether its peer is on this machine.
  package static let urgentInterval = TimeAmount.milliseconds(20)

  public struct Measurement: Hashable, Sendable {
    /// 1, 2, 3 …
    public var number: UInt64
    public var time: Duration
    /// Bytes that were queued before the PING on this side.
    public var queued: Int
  }

  private var outstanding: (payload: UInt64, sent: NIODeadline, queued: Int)?
  private var lastSent: NIODeadline?
  /// Whether a PING should leave as soon as the socket takes something.
  public private(set) var isDue = false
  public private(set) var latest: Measurement?
  /// The least time of all measurements.
  package private(set) var shortest: Duration?

  public init() {}

  /// Requests a measurement. It has no effect while one is under way, or was sent just now.
  public mutating func request(now: NIODeadline, isUrgent: Bool = false) {
    guard outstanding == nil else { return }
    if let lastSent, now < lastSent + (isUrgent ? Self.urgentInterval : Self.interval) { return }
    isDue = true
  }

  /// - Parameter queued: bytes that leave before the PING.
  public mutating func sent(_ payload: UInt64, behind queued: Int, now: NIODeadline) {
    isDue = false
    outstanding = (payload, now, queued)
    lastSent = now
  }

  /// - Returns: whether `payload` is that of the outstanding PING.
  public mutating func acknowledged(_ payload: UInt64, now: NIODeadline) -> Bool {
    guard let outstanding, outstanding.payload == payload else { return false }
    self.outstanding = nil
    latest = Measurement(
      number: (latest?.number ?? 0) + 1, time: .nanoseconds((now - outstanding.sent).nanoseconds),
      queued: outstanding.queued)
    shortest = [shortest, latest?.time].compactMap(\.self).min()
    return true
  }
}
