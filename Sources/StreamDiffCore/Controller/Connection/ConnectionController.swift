/// Steers a connection that sends bulk data, whatever its calls are. It chooses the congestion control, keeps the connection's
/// queue in the network short, and finds the settings of the two hosts that hold it back.
///
/// After a sharp rise in the round-trip time, TCP can take about 10 s to fill the link again. BBR slows down more than
/// cubic meanwhile.
package struct ConnectionController: Sendable {
  package struct Decision: Hashable, Sendable {
    /// The congestion control to change to; `nil` for no change.
    package var congestion: CongestionControl?
    /// The most bytes per second that the kernel may send; `nil` for no limit.
    package var pacingRate: Double?
    package var advice: Set<LinkAdvice>
    /// Whether BBR should forget its estimate of the link, and repeat its startup.
    package var restartsBBR: Bool = false
  }

  /// Time between two samples.
  package static let interval: Duration = .milliseconds(50)
  /// Bytes after which a connection is sampled until it is idle.
  package static let bulkBytes: Int = 32 << 10
  /// How often a connection asks for BBR again, so that it speeds up when an administrator has followed the advice.
  private static let retryInterval: Duration = .seconds(5)

  private let settings = AdaptationSettings()
  private var link: LinkEstimate
  private var congestion: CongestionRule
  private var queue = QueueLimit()
  private var shortQueue = QueueLimit.besideReplication
  private var competition = CompetitionRule()
  private var startup = StartupRule()
  private var advisor = LinkAdvisor()
  private var nextRetry: Duration = .zero

  package init() {
    link = LinkEstimate(window: settings.window)
    congestion = CongestionRule(settings)
  }

  /// - Parameter isBBRRefused: whether the system has refused BBR for this connection.
  package mutating func receive(
    _ sample: SocketSample, isBBRRefused: Bool, pressure: ReplicationPressure = .low, now: Duration
  ) -> Decision {
    var observation = Observation()
    observation.time = now
    observation.link = sample.link
    link.receive(observation, window: settings.window)
    queue.update(sample, now: now)
    shortQueue.yields = pressure == .transferring
    shortQueue.update(sample, isEnforced: pressure != .low, now: now)
    let forLink = isBBRRefused && now < nextRetry ? nil : congestion.update(link, now: now)
    if forLink != nil { nextRetry = now + Self.retryInterval }
    return Decision(
      congestion: competition.update(sample, isCompeting: queue.isCompeting && !shortQueue.yields, now: now)
        ?? forLink,
      pacingRate: [queue.pacingRate, shortQueue.pacingRate].compactMap(\.self).min(),
      advice: advisor.update(sample, isBBRRefused: isBBRRefused, now: now),
      restartsBBR: startup.update(sample))
  }
}

/// The fields of Linux's `tcp_info` that a `ConnectionController` needs beside those of `LinkSample`.
package struct SocketSample: Hashable, Sendable {
  package var link = LinkSample()
  /// `tcpi_snd_mss`.
  package var segmentBytes: Int = 1448
  /// Segments that are in the network. Those that are lost, or have arrived behind a gap, do not count.
  package var segmentsInFlight: Int = 0
  /// `tcpi_unacked`: segments that the buffers of both ends must hold.
  package var segmentsUnacknowledged: Int = 0
  /// `tcpi_delivered`. It wraps around, and includes segments behind a gap.
  package var segmentsDelivered: UInt32 = 0
  /// The sum of `tcpi_sndbuf_limited` and `tcpi_rwnd_limited`.
  package var bufferLimited: Duration = .zero
  /// Whether the socket refuses bytes that the connection has ready.
  package var isBlocked: Bool = false
  /// `nil` with another congestion control.
  package var bbrPhase: BBRPhase?

  package init() {}

  package var isIdle: Bool { segmentsUnacknowledged == 0 && link.bytesNotSent == 0 }

  /// Whether unacknowledged bytes fill the send buffer. `tcpi_sndbuf_limited` can stay at zero all the same.
  var isSendBufferFull: Bool { isBlocked && link.bytesNotSent == 0 }

  /// Whether the other end of the socket is on this machine, or as near.
  package var isLocal: Bool { link.minRTT > .zero && link.minRTT <= .microseconds(100) }
}

extension LinkSample {
  /// The kernel's minimum has a window of minutes, so a standing queue does not pass for distance.
  var queueing: Duration { minRTT > .zero ? max(.zero, rtt - minRTT) : .zero }
}
