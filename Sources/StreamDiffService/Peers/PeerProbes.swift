public import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// What is measured on, and reported over, the control connection to one peer.
struct PeerProbes: Sendable {
  var meter = LinkMeter()
  var report: (content: WeightReport, received: Duration)?
  /// The peer's clock is at least so far ahead of this member's. A delayed report only lowers this bound, so a slow link
  /// never looks like a wrong clock. The peer measures the other direction.
  private(set) var peerAhead = Duration.zero

  mutating func received(_ content: WeightReport, now: Duration) {
    report = (content, now)
    peerAhead = content.clock.map { max(.zero, $0 - .now) } ?? .zero
  }

  /// The link's quality, with the loss of its worse direction.
  var quality: LinkQuality? {
    meter.quality.map { LinkQuality(latency: $0.latency, loss: max($0.loss, report?.content.linkLoss ?? 0)) }
  }
}

extension PeerLink {
  func sendProbe(now: Duration) {
    guard let number = probes.withLock({ $0.meter.probe(now: now) }) else { return }
    queue.add(PeerQueue.Element(message: .probe(number)))
  }

  func send(_ weight: MemberWeight, sinceTransfer: Duration?, stores: StoreReach, backups: [RepositoryBackup])
  {
    let loss = probes.withLock { $0.meter.quality?.loss ?? 0 }
    var report = WeightReport(weight: weight, linkLoss: loss, sinceTransfer: sinceTransfer, stores: stores)
    (report.clock, report.receiverAhead) = (.now, probes.withLock { $0.peerAhead })
    if isMember { report.backups = backups }
    queue.add(PeerQueue.Element(message: .weight(report)))
  }

  func endPeriod(lossThreshold: Double, now: Duration) async {
    let segments = await connection.segments()
    probes.withLock { $0.meter.endPeriod(segments: segments, lossThreshold: lossThreshold, now: now) }
  }
}

extension PeerNetwork {
  var controlLinks: [PeerLink] { state.withLock { $0.links.values.filter { $0.key.lane == .control } } }

  func controlLink(to member: NodeID) -> PeerLink? {
    state.withLock { $0.links[PeerLink.Key(node: member, lane: .control)] }
  }

  public func roundTrip(to member: NodeID) -> Duration {
    controlLink(to: member)?.probes.withLock { $0.quality?.latency } ?? .zero
  }
}
