extension PeerHello {
  /// Refuses a replica of an unrelated group. This check comes first: node numbers repeat between groups, and a restored backup
  /// shares even its directory id with the original.
  /// - Returns: `nil` if `other` belongs to this replica's group, or may come to.
  public func refusal(ofForeign other: PeerHello) -> PeerRefusal? {
    guard let theirs = other.group else { return nil }
    let sender =
      "member \(other.node.rawValue) (directory \(other.directory)) belongs to group \(theirs.group)"
    if let group {
      guard group.group != theirs.group else { return nil }
      return PeerRefusal(
        .foreign,
        "\(sender), and not to group \(group.group): unless one was forced from the other, correct its --peers, or its --data-dir"
      )
    }
    // A new group may form at an address that an older group still calls. If --peers names the caller instead, this replica is
    // a member that has lost its directory, and `GroupFormation` stops it.
    let isListed = other.peers == peers || peers.contains { $0.address == theirs[other.node]?.address }
    guard !peers.isEmpty, other.callee != .none, theirs[directory] == nil, !isListed else { return nil }
    return PeerRefusal(
      .foreign,
      "\(sender), and another group is forming at the address of its member \(other.callee.rawValue): remove or move that member"
    )
  }
}
