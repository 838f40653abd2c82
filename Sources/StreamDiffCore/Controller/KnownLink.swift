/// What an earlier session has found out about the link to a peer. A patch or a delta is too small to measure a link itself.
package struct KnownLink: Hashable, Sendable {
  /// Bytes per second (48 Mbit/s) below which a link is slow, so that fewer bytes are worth more CPU time.
  package static let slowRate: Double = 6e6

  /// Bytes per second that the link carries at least.
  package var rate: Double
  package var roundTrip: Duration

  package init(rate: Double, roundTrip: Duration) { (self.rate, self.roundTrip) = (rate, roundTrip) }

  /// - Returns: `nil` if the sender knows nothing about its link's rate.
  package init?(_ report: AdaptationReport) {
    guard report.linkRate > 0 else { return nil }
    self.init(rate: Double(report.linkRate), roundTrip: report.minRTT)
  }

  package var isSlow: Bool { rate < Self.slowRate }

  /// Whether a link with this round-trip time can be the same one. Peers behind one proxy share its address.
  func matches(roundTrip other: Duration) -> Bool {
    max(roundTrip, other) - min(roundTrip, other) <= roundTrip / 4 + .milliseconds(2)
  }
}
