/// A setting of a host that would make a transfer faster. Peers exchange the kind only, so that none can suggest a command.
package enum LinkAdvice: String, Hashable, Sendable, CaseIterable {
  /// Loss slows the sender's congestion control, and its system refuses BBR.
  case bbr
  /// The socket buffers hold less than the link needs.
  case buffers

  /// - Parameters:
  ///   - sender: names the sending host, such as "the server".
  ///   - receiver: names the receiving host.
  package func text(sender: String, receiver: String) -> String {
    switch self {
    case .bbr:
      "packet loss slows the transfer, because \(sender) does not allow BBR congestion control. Run as root on \(sender): "
        + "modprobe tcp_bbr && sysctl -w net.ipv4.tcp_allowed_congestion_control='reno cubic bbr'"
    case .buffers:
      "socket buffers that are too small for this link slow the transfer. Run as root on \(sender): "
        + "sysctl -w net.ipv4.tcp_wmem='4096 16384 67108864', and on \(receiver): "
        + "sysctl -w net.ipv4.tcp_rmem='4096 131072 67108864'"
    }
  }
}

/// Finds `LinkAdvice` in the samples of a sending socket. It judges periods of several seconds, in which TCP has left slow start
/// and the kernel has tuned its buffers.
package struct LinkAdvisor: Sendable {
  private static let shortestPeriod: Duration = .seconds(2)
  private static let periodRoundTrips: Int = 6
  /// On a shorter link, any congestion control recovers quickly and any buffer suffices.
  private static let leastDistance: Duration = .milliseconds(10)
  private static let leastLoss: Double = 0.002
  /// The share of a period for which a buffer must have stopped the sender.
  private static let leastLimitedShare: Double = 0.3
  /// Unacknowledged bytes that a usual buffer can explain. Fewer point to a slow proxy; more show that the buffers are large.
  private static let bufferedBytes: Range<Int> = (512 << 10)..<(16 << 20)

  private struct Period {
    let start: Duration
    let first: SocketSample
    var samples: Int = 0
    var backloggedSamples: Int = 0
    var fullBufferSamples: Int = 0
    var queueing: Duration = .zero
    var mostUnacknowledged: Int = 0
  }

  private var period: Period?
  private var earlierUnacknowledged: Int = 0

  package init() {}

  /// - Returns: the advice of a period that ends with this sample.
  package mutating func update(_ sample: SocketSample, isBBRRefused: Bool, now: Duration) -> Set<LinkAdvice> {
    var present = period ?? Period(start: now, first: sample)
    present.samples += 1
    if sample.link.bytesNotSent > 0 { present.backloggedSamples += 1 }
    if sample.isSendBufferFull { present.fullBufferSamples += 1 }
    present.queueing += sample.link.queueing
    present.mostUnacknowledged = max(
      present.mostUnacknowledged, sample.segmentsUnacknowledged * sample.segmentBytes)
    let distance = sample.link.minRTT
    guard now - present.start >= max(Self.shortestPeriod, distance * Self.periodRoundTrips) else {
      period = present
      return []
    }
    defer {
      period = Period(start: now, first: sample)
      earlierUnacknowledged = present.mostUnacknowledged
    }
    // A link with a queue is full, and no setting makes it faster.
    let isLinkFull = present.queueing / present.samples > distance / 4 + .milliseconds(4)
    guard distance >= Self.leastDistance, !isLinkFull else { return [] }
    var advice: Set<LinkAdvice> = []
    if isBBRRefused, Self.isLimitedByLoss(present, sample.link) { advice.insert(.bbr) }
    if isLimitedByBuffers(present, sample, now: now) { advice.insert(.buffers) }
    return advice
  }

  private static func isLimitedByLoss(_ period: Period, _ link: LinkSample) -> Bool {
    let isBacklogged = period.backloggedSamples * 2 > period.samples
    let isLossRecent = link.bytesRetransmitted > period.first.link.bytesRetransmitted
    return isBacklogged && isLossRecent
      && Double(link.bytesRetransmitted) >= leastLoss * Double(link.bytesSent)
  }

  private func isLimitedByBuffers(_ period: Period, _ sample: SocketSample, now: Duration) -> Bool {
    let limitedShare = (sample.bufferLimited - period.first.bufferLimited) / (now - period.start)
    let isGrowing = period.mostUnacknowledged * 4 > earlierUnacknowledged * 5
    guard !isGrowing, period.mostUnacknowledged < Self.bufferedBytes.upperBound else { return false }
    // No proxy explains a full send buffer, however small it is.
    if Double(period.fullBufferSamples) >= Self.leastLimitedShare * Double(period.samples) { return true }
    return limitedShare >= Self.leastLimitedShare && Self.bufferedBytes.contains(period.mostUnacknowledged)
  }
}
