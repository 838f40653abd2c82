/// Decides for `--delta auto` whether the link is slow enough for signatures to save time.
struct DeltaRule: Sendable {
  /// Bytes per second on the wire above which sending a value is faster than hashing both of its versions.
  private static let breakEvenRate = 80e6
  /// The kernel's round-trip time from which a link counts as slow until its rate is measured.
  private static let distantRTT = Duration.microseconds(500)
  /// The same for a round trip through a proxy, which includes scheduling delays at both ends.
  private static let distantProxiedRTT = Duration.milliseconds(10)

  /// The rate when the link was last full. It does not expire, because deltas often keep a slow link from filling up.
  private var measuredRate: Double?
  private var isDistant = false

  mutating func update(_ observation: Observation, _ link: LinkEstimate) {
    isDistant =
      (observation.link?.minRTT ?? .zero) >= Self.distantRTT
      || (link.minRTT ?? .zero) >= Self.distantProxiedRTT
    if let rate = link.busyRate {
      measuredRate = rate
    } else if link.deliveredRate > Self.breakEvenRate {
      measuredRate = link.deliveredRate
    }
  }

  func effort(_ settings: AdaptationSettings) -> DeltaEffort {
    switch settings.delta {
    case .never: return .off
    case .always: return .full
    case .auto:
      let isCapped = settings.rateMax.map { Double($0.bytesPerSecond) < Self.breakEvenRate } ?? false
      let isSlow = measuredRate.map { $0 < Self.breakEvenRate } ?? isDistant
      return isCapped || isSlow ? .whileMatching : .renames
    }
  }
}

/// How much work a sender spends on reusing the receiver's content.
package enum DeltaEffort: Comparable, Sendable {
  case off
  /// Copies whole pieces from the receiver's other paths, which needs no signatures.
  case renames
  /// Also requests signatures, as long as they find matches.
  case whileMatching
  /// Requests signatures for every changed value.
  case full
}
