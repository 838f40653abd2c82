/// Finds out why the connections to the members lose packets. The two causes need opposite remedies.
struct LossMonitor: Sendable {
  enum Cause {
    /// A queue overflows. Fewer bytes in flight end the loss.
    case overflow
    /// The link itself loses packets. More bytes in flight keep it busy during the retransmissions.
    case random
  }

  /// For so long after a queue was seen, it explains retransmissions.
  private static let queueMemory: Duration = .seconds(1)
  private static let overflowMemory: Duration = .seconds(20)
  /// Loss is random if two unexplained losses fall within this time.
  private static let randomMemory: Duration = .seconds(4)

  private var retransmitted: [NodeID: UInt64] = [:]
  private var queuedUntil: Duration = .zero
  private var overflowUntil: Duration = .zero
  private var suspectedUntil: Duration = .zero
  private var randomUntil: Duration = .zero
  /// `nil` without recent loss.
  private(set) var cause: Cause?

  mutating func observe(_ links: [NodeID: LinkSample], now: Duration) {
    if links.values.contains(where: { $0.queueing > $0.minRTT / 4 }) { queuedUntil = now + Self.queueMemory }
    if links.contains(where: { $1.bytesRetransmitted > retransmitted[$0] ?? .max }) {
      if now < queuedUntil {
        overflowUntil = now + Self.overflowMemory
      } else {
        if now < suspectedUntil { randomUntil = now + Self.randomMemory }
        suspectedUntil = now + Self.randomMemory
      }
    }
    retransmitted = links.mapValues(\.bytesRetransmitted)
    cause = now < randomUntil ? .random : now < overflowUntil ? .overflow : nil
  }
}
