/// Decides when a leader hands over because it is degraded, its zone is drained, or it is cut off from a migration's store.
/// Leadership never moves back by itself.
///
/// A drained member hands over whenever it wins an election. A push that saturates the leader's link can move
/// leadership too, and then resumes on the new leader.
package struct LeaderPlacement: Sendable {
  /// The shortest time between two transfers away from degraded leaders, for the whole group.
  private static let cooldown = Duration.seconds(60)
  /// How long a better member must exist. When all links degrade at once, the others' reports arrive within this time.
  private static let confirmation = Duration.seconds(1)
  /// How long another member must have reached a store. When a store returns, the leader's own probe succeeds within this time.
  private static let storeConfirmation = Duration.seconds(4)
  /// A leader that still leads so long after the end of a transfer tries again.
  private static let retryPause = Duration.seconds(2)

  private let node: NodeID
  /// When each member last gave up its leadership because it was degraded.
  private var transfers: [NodeID: Duration] = [:]
  private var betterSince: Duration?
  /// The last transfer that this member started; `end` is `nil` while it runs.
  private var attempt: (term: Term, end: Duration?)?

  package init(of node: NodeID) { self.node = node }

  /// The value for this member's `WeightReport`.
  package func sinceTransfer(now: Duration) -> Duration? { transfers[node].map { now - $0 } }

  package mutating func heard(_ report: WeightReport, from member: NodeID, at time: Duration) {
    if let age = report.sinceTransfer { transfers[member] = time - age }
  }

  package mutating func transferEnded(now: Duration) { attempt?.end = now }

  /// Call it once a period, and `transferEnded` after each transfer that it asks for.
  /// - Parameters:
  ///   - term: the term that this member leads; `nil` if it does not lead.
  ///   - able: the voters that could take over now.
  ///   - stores: what each member, this one included, has lately reported.
  /// - Returns: the member to transfer leadership to.
  package mutating func successor(
    leading term: Term?, able: Set<NodeID>, table: RoutingTable, thresholds: WeightThresholds,
    stores: [NodeID: StoreReach] = [:], now: Duration
  ) -> NodeID? {
    let isRetry = term != nil && attempt?.term == term
    if isRetry, now - (attempt?.end ?? now) < Self.retryPause { return nil }
    let byZone =
      table.namesZones ? table[node].flatMap { Self.best(toReplace: $0, able: able, table, thresholds) } : nil
    guard let term, let own = table[node], let best = byZone ?? bestConnected(able: able, table, stores)
    else {
      betterSince = nil
      return nil
    }
    if !own.isDrained {
      let since = betterSince ?? now
      betterSince = since
      let isCoolingDown = transfers.contains {
        now - $0.value < Self.cooldown && !(isRetry && $0.key == node)
      }
      let confirmation = byZone == nil ? Self.storeConfirmation : Self.confirmation
      guard now - since >= confirmation, !isCoolingDown else { return nil }
      transfers[node] = now
    }
    attempt = (term, nil)
    return best
  }

  /// Drained and degraded members are no candidates, because they would hand leadership on.
  private func bestConnected(able: Set<NodeID>, _ table: RoutingTable, _ stores: [NodeID: StoreReach])
    -> NodeID?
  {
    guard let own = stores[node] else { return nil }
    return table.readers.map(\.node).filter { able.contains($0) && stores[$0]?.improves(on: own) == true }
      .max { stores[$0]?.reached.count ?? 0 < stores[$1]?.reached.count ?? 0 }
  }

  private static func best(
    toReplace own: MemberWeight, able: Set<NodeID>, _ table: RoutingTable, _ thresholds: WeightThresholds
  ) -> NodeID? {
    // Members on both sides of a threshold may differ only by noise.
    func isClearlyBetter(_ other: MemberWeight) -> Bool {
      guard other.value != 0, let here = own.quality, let there = other.quality else { return false }
      return here.latency > thresholds.latency && there.latency < here.latency * 0.75
        || here.loss > thresholds.loss && there.loss < here.loss / 4
    }
    func rank(_ other: MemberWeight) -> (Int, Double) { (other.zone == own.zone ? 0 : 1, other.value ?? 0) }
    guard own.isDrained || table.hasHealthyQuorum else { return nil }
    return table.readers.filter { able.contains($0.node) && (own.isDrained || isClearlyBetter($0.weight)) }
      .max { rank($0.weight) < rank($1.weight) }?.node
  }
}
