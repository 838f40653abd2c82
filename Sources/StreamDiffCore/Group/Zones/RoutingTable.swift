/// The weights of a group's members, and the choice of a member for reads.
package struct RoutingTable: Sendable {
  package struct Entry: Sendable {
    package var node: NodeID
    package var votes: Bool
    package var weight: MemberWeight

    package init(node: NodeID, votes: Bool, weight: MemberWeight) {
      self.node = node
      self.votes = votes
      self.weight = weight
    }
  }

  package var entries: [Entry]

  package init(_ entries: [Entry]) { self.entries = entries }

  package subscript(node: NodeID) -> MemberWeight? { entries.first { $0.node == node }?.weight }

  package var namesZones: Bool { entries.contains { $0.weight.zone != nil } }

  var hasHealthyQuorum: Bool {
    2 * entries.count { $0.votes && $0.weight.value != 0 } > entries.count(where: \.votes)
  }

  /// The members that should serve reads. Without a healthy quorum every read crosses a slow link, so none is skipped for that.
  package var readers: [Entry] {
    let skipsDegraded = hasHealthyQuorum
    return entries.filter { entry in
      !entry.weight.isDrained && !entry.weight.isUnreachable && !(skipsDegraded && entry.weight.value == 0)
    }
  }

  /// Draws a reader in proportion to its weight: from the client's zone if that has one, otherwise from `listed`.
  /// - Parameter current: the member in use. It is kept while it is a candidate.
  /// - Returns: `nil` if there is no candidate.
  package func reader(
    in zone: ZoneName?, orAmong listed: Set<NodeID>, keeping current: NodeID?,
    using random: inout some RandomNumberGenerator
  ) -> NodeID? {
    let near = readers.filter { zone != nil && $0.weight.zone == zone }
    let candidates = near.isEmpty ? readers.filter { listed.contains($0.node) } : near
    if candidates.contains(where: { $0.node == current }) { return current }
    let shares = candidates.map { max(0.1, $0.weight.value ?? 1) }
    var point = Double.random(in: 0..<1, using: &random) * shares.reduce(0, +)
    for (candidate, share) in zip(candidates, shares) {
      point -= share
      if point < 0 { return candidate.node }
    }
    return candidates.last?.node
  }

  /// - Throws: an error that lists the zones, if no member is in this one.
  package func checkExistence(of zone: ZoneName) throws(MemberRefusal) {
    let zones = Set(entries.compactMap(\.weight.zone))
    guard zones.contains(zone) else {
      let names = zones.sorted().map(\.description).joined(separator: ", ")
      let remedy = zones.isEmpty ? "start the members with --zone" : "the zones are \(names)"
      throw MemberRefusal(.invalid, "no member is known to be in zone \(zone): \(remedy)")
    }
  }

  /// - Throws: why the zone cannot be drained.
  package func checkDrain(of zone: ZoneName) throws(MemberRefusal) {
    try checkExistence(of: zone)
    let rest = entries.filter { $0.votes && $0.weight.zone != zone && !$0.weight.isDrained }
    guard rest.contains(where: { !$0.weight.isUnreachable }) else {
      throw MemberRefusal(
        .unsafe,
        "no reachable voter would be left to lead outside zone \(zone): undrain another zone, or start a voter"
      )
    }
  }
}
