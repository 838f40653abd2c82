/// Decides for `--delta auto` whether the link to a follower is slow enough for patches to save time.
///
/// A push that has arrived as a patch needs no search for a base, so all followers get patches for it. Puts,
/// migrations, reverts and first pushes get none.
struct MemberPatchRule: Sendable {
  /// Bytes per second on the wire (120 Mbit/s) above which compressed entries arrive sooner than a leader can read
  /// their base and encode patches.
  private static let breakEvenRate = 15e6
  /// The kernel's round-trip time from which a link counts as slow until its rate is measured.
  private static let distantRTT = Duration.milliseconds(1)
  /// The same for a round trip through a proxy, which includes scheduling delays at both ends.
  private static let distantProxiedRTT = Duration.milliseconds(10)

  /// What the link's rate last showed. It does not expire, because patches keep a slow link from filling up.
  private var isSlow: Bool?
  private var isDistant = false

  mutating func update(_ observation: Observation, _ link: LinkEstimate) {
    isDistant =
      (observation.link?.minRTT ?? .zero) >= Self.distantRTT
      || !link.isLocal && (link.minRTT ?? .zero) >= Self.distantProxiedRTT
    if link.deliveredRate >= Self.breakEvenRate {
      isSlow = false
    } else if let rate = link.busyRate {
      isSlow = rate < Self.breakEvenRate
    }
  }

  func pays(_ settings: AdaptationSettings) -> Bool {
    switch settings.delta {
    case .never: false
    case .always: true
    case .auto:
      settings.rateMax.map { Double($0.bytesPerSecond) < Self.breakEvenRate } == true || isSlow ?? isDistant
    }
  }
}
