/// A member's zone, and how well the member reaches a quorum.
public struct MemberWeight: Hashable, Sendable {
  public var zone: ZoneName?
  /// 0 for a degraded or unreachable member, otherwise 0.1 to 1. `nil` before the first measurement.
  public var value: Double?
  /// `nil` if it is unknown, or if the member reaches no quorum.
  public var quality: LinkQuality?
  public var isDrained = false

  public init(zone: ZoneName? = nil, value: Double? = nil, quality: LinkQuality? = nil) {
    self.zone = zone
    self.value = value
    self.quality = quality
  }

  package var isUnreachable: Bool { value == 0 && quality == nil }
}

/// What a member tells each peer once a period.
public struct WeightReport: Hashable, Sendable {
  package var weight: MemberWeight
  /// The loss from the sender to the receiver, which only the sender's kernel sees.
  package var linkLoss: Double
  /// Time since the sender gave up its leadership because it was degraded; `nil` if it has not.
  package var sinceTransfer: Duration?
  package var stores: StoreReach
  /// The sender's `RepositoryLedger`.
  package var backups: [RepositoryBackup] = []
  /// The sender's time of day.
  package var clock: KeyDeadline?
  /// The receiver's clock is at least so far ahead of the sender's.
  package var receiverAhead = Duration.zero

  package init(
    weight: MemberWeight, linkLoss: Double, sinceTransfer: Duration?, stores: StoreReach = StoreReach()
  ) {
    self.stores = stores
    self.weight = weight
    self.linkLoss = linkLoss
    self.sinceTransfer = sinceTransfer
  }
}

/// The limits above which a member is degraded.
package struct WeightThresholds: Hashable, Sendable {
  package var latency = Duration.milliseconds(150)
  package var loss = 0.02

  package init() {}

  package func isExceeded(by link: LinkQuality) -> Bool { link.latency > latency || link.loss > loss }
}

/// Derives a member's own weight from its links.
///
/// Both ends of a bad link measure the same. Judging a member by its best quorum tells them apart: a member in a healthy zone
/// can do without that link, and one in the degraded zone cannot.
///
/// A healthy member's weight is max(0.1, 1 − latency / 1 s). Weights describe the network between members, and not the
/// path from a client. Links to other zones therefore never degrade a zone that holds a quorum. Loss beyond a TCP proxy
/// shows only as latency.
package struct WeightEstimator: Sendable {
  /// A degraded member keeps weight 0 until it has been healthy for so long.
  private static let recovery = Duration.seconds(5)

  private var lastDegraded: Duration?

  package init() {}

  /// - Parameter links: the measured links to the members that are connected.
  package mutating func weight(
    of node: NodeID, among members: Members, links: [NodeID: LinkQuality], thresholds: WeightThresholds,
    now: Duration
  ) -> MemberWeight {
    func rank(_ link: LinkQuality) -> (Int, Duration) {
      (thresholds.isExceeded(by: link) ? 1 : 0, link.latency)
    }
    var remaining = links.filter { members.isVoter($0.key) }.sorted { rank($0.value) < rank($1.value) }[...]
    var quorum: Set = [node]
    var quality = LinkQuality(latency: .zero, loss: 0)
    while !members.isMajority({ quorum.contains($0) }) {
      guard let next = remaining.popFirst() else { return MemberWeight(value: 0) }
      quorum.insert(next.key)
      quality.latency = max(quality.latency, next.value.latency)
      quality.loss = max(quality.loss, next.value.loss)
    }
    if thresholds.isExceeded(by: quality) { lastDegraded = now }
    let isDegraded = lastDegraded.map { now - $0 < Self.recovery } ?? false
    return MemberWeight(value: isDegraded ? 0 : max(0.1, 1 - quality.latency.seconds), quality: quality)
  }
}
