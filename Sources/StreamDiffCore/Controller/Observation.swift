/// What happened in one interval of a sender's session: everything that a decision is made from.
///
/// A session's observations, replayed in order, give the same decisions (`TransferController`).
public struct Observation: Hashable, Sendable {
  /// The interval's end, since the session began. It never moves back.
  public var time = Duration.zero
  /// `nil` where the kernel reports nothing.
  public var link: LinkSample?
  /// Round-trip time of an HTTP/2 PING; `nil` where none came back in this interval.
  public var pingRTT: Duration?
  /// Bytes that this side still had to send before that PING.
  public var pingQueue = 0

  // MARK: The sending task

  /// The encoding that chunks really had in this interval.
  public var encoding = ChunkEncoding.plain
  public var chunks = 0
  /// Bytes of these chunks before encoding.
  public var plainBytes = 0
  /// Bytes of these chunks after encoding.
  public var payloadBytes = 0
  public var encodeTime = Duration.zero
  /// Time blocked by a connection that had no room, or by a limit of the sending rate.
  public var sendWait = Duration.zero
  /// The part of `sendWait` in which the session's rate limit, or the node's, let nothing go.
  public var rateWait = Duration.zero
  /// Time blocked by the receiver's credit or the limit of bytes in flight.
  public var creditWait = Duration.zero
  /// Time without anything to send.
  public var sourceWait = Duration.zero

  /// Whether the session sends a patch, which has no chunks. `chunks` then counts its messages.
  package var isPatch: Bool = false
  /// The frames of a patch that this side has encoded in this interval.
  package var patchFrames: [CodecProbeResult] = []

  // MARK: The receiver

  /// Plain bytes acknowledged in this interval.
  public var acknowledgedBytes = 0
  /// Time from sending a chunk to its acknowledgement: the minimum of those that came in this interval.
  public var acknowledgementDelay: Duration?
  /// Plain bytes unacknowledged at the end.
  public var bytesInFlight = 0

  // MARK: Samples

  /// Results of other levels on recent plain bytes.
  public var probes: [CodecProbeResult] = []

  public init() {}

  /// Time blocked by the receiver: a full connection whose bytes have all arrived waits for nobody else.
  var receiverWait: Duration {
    creditWait + (link?.hasAllArrived == true ? max(.zero, sendWait - rateWait) : .zero)
  }
}

/// One sample of recent plain bytes, encoded at one level. Compare it only with results on the same sample.
public struct CodecProbeResult: Hashable, Sendable {
  public var level: Int32
  public var plainBytes: Int
  public var payloadBytes: Int
  public var time: Duration

  public init(level: Int32, plainBytes: Int, payloadBytes: Int, time: Duration) {
    (self.level, self.plainBytes, self.payloadBytes, self.time) = (level, plainBytes, payloadBytes, time)
  }
}

/// The kernel's view of a connection at one moment: fields of Linux's `tcp_info`. Totals count from the start of the
/// connection.
///
/// `rttVariance` and `isAppLimited` decide nothing. They are in traces, for a person who asks
/// whether the kernel saw the link as `LinkEstimate` does.
public struct LinkSample: Hashable, Sendable {
  /// `tcpi_rtt`, smoothed; zero while unknown.
  public var rtt = Duration.zero
  /// `tcpi_rttvar`; zero while unknown. `LinkEstimate.isQueueing` compares with a share of the minimum round-trip time
  /// plus some milliseconds; variance on a long quiet link would only blur that.
  public var rttVariance = Duration.zero
  /// `tcpi_min_rtt`; zero while unknown. Its window is the machine's `tcp_min_rtt_wlen`, 300 s by default: after a
  /// route gets longer, the old value stays for minutes. `LinkEstimate.minRTT` has a window of 10 s.
  public var minRTT = Duration.zero
  /// `tcpi_bytes_sent`, retransmitted ones included.
  public var bytesSent: UInt64 = 0
  /// `tcpi_bytes_retrans`.
  public var bytesRetransmitted: UInt64 = 0
  /// `tcpi_bytes_acked`.
  public var bytesAcknowledged: UInt64 = 0
  /// `tcpi_delivery_rate`, bytes per second: the kernel's latest measurement, over one round trip and often over a
  /// burst. `LinkEstimate.busyRate` counts `bytesAcknowledged` over several round trips.
  public var deliveryRate: UInt64 = 0
  /// `tcpi_delivery_rate_app_limited`: during that measurement there was less to send than the network would have
  /// taken. Whether there is always something to send follows from `bytesNotSent` and from the time blocked on the
  /// connection.
  public var isAppLimited = false
  /// `tcpi_notsent_bytes`: written to the socket and not yet sent.
  public var bytesNotSent: UInt64 = 0
  /// The connection's congestion control.
  public var congestion = CongestionControl.other

  public init() {}

  /// Whether the peer's kernel has everything that this side has written.
  var hasAllArrived: Bool {
    bytesNotSent == 0 && bytesSent > 0 && bytesSent &- bytesRetransmitted <= bytesAcknowledged
  }
}

/// Congestion controls that are chosen between, by Linux's names.
public enum CongestionControl: String, Hashable, Sendable {
  case bbr
  case cubic
  /// Any other that the system has.
  case other
}
