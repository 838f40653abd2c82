/// Repeats BBR's startup if random loss has ended it before the link was full.
///
/// BBR doubles its rate until three round trips bring no gain. A few unlucky losses have that effect too. Afterwards it gains
/// only a quarter in eight round trips, so a long link stays partly empty for half a minute. A startup that has really filled the
/// link leaves a trace: a queue, or heavy loss where the link has no room for one.
struct StartupRule: Sendable {
  /// Below this round trip, BBR finds the rate within seconds by itself.
  private static let longLink: Duration = .milliseconds(100)
  /// The link was full if packets queued for this share of its round trip, or if this share of the bytes was lost.
  private static let fullQueue: Double = 0.125
  private static let fullLoss: Double = 0.05
  private static let maximumRestarts: Int = 3

  /// The first sample of the running startup.
  private var start: LinkSample?
  private var hasQueued: Bool = false
  private var restarts: Int = 0

  /// - Returns: whether BBR should start again now.
  mutating func update(_ sample: SocketSample) -> Bool {
    let link = sample.link
    if link.queueing > link.minRTT * Self.fullQueue { hasQueued = true }
    if sample.bbrPhase == .startup, start == nil { start = link }
    guard sample.bbrPhase == .steady, let first = start.take() else { return false }
    let sent = Double(link.bytesSent) - Double(first.bytesSent)
    let lost = Double(link.bytesRetransmitted) - Double(first.bytesRetransmitted)
    let wasFull = hasQueued || lost >= sent * Self.fullLoss
    guard lost > 0, !wasFull, link.minRTT >= Self.longLink, restarts < Self.maximumRestarts else {
      return false
    }
    restarts += 1
    return true
  }
}

/// What the kernel's BBR is doing.
package enum BBRPhase: Sendable {
  case startup
  /// A pause that measures the round trip. An unfinished startup continues after it.
  case probingRoundTrip
  case steady

  /// Takes the gains of `tcp_bbr_info`, in which 256 stands for 1.
  package init(pacingGain: UInt32, windowGain: UInt32) {
    if pacingGain >= 512 {
      self = .startup
    } else if windowGain <= 256 {
      self = .probingRoundTrip
    } else {
      self = .steady
    }
  }
}
