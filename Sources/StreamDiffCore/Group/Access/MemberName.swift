/// The common name of the certificate in a member's invitation, such as `member-2-5f0c29ab`.
///
/// The random suffix lets a `deny` rule lock out one invitation, and not the later ones for that node.
package struct MemberName: Hashable, Sendable, CustomStringConvertible {
  package let node: NodeID
  private let suffix: UInt32

  package init(node: NodeID, using random: inout some RandomNumberGenerator) {
    self.node = node
    suffix = UInt32.random(in: 0x1000_0000 ... .max, using: &random)
  }

  /// - Returns: `nil` for the name of any other certificate.
  package init?(_ text: String) {
    let parts = text.split(separator: "-")
    guard parts.count == 3, let number = UInt64(parts[1]), number > 0,
      let suffix = UInt32(parts[2], radix: 16)
    else { return nil }
    node = NodeID(number)
    self.suffix = suffix
    guard description == text else { return nil }
  }

  package var description: String { "member-\(node.rawValue)-\(String(suffix, radix: 16))" }

  /// Chooses the node id for an invitation. An address keeps its id, so that a repeated invitation continues the first.
  /// - Parameters:
  ///   - invited: earlier invitations, whose hosts may still join.
  ///   - retired: the ids whose invitations are all revoked, including any new one.
  package static func node(
    at address: String, members: [PeerAddress], invited: [PeerAddress], retired: Set<NodeID> = []
  ) -> NodeID {
    let taken = retired.union(members.map(\.node))
    let pending = invited.filter { !taken.contains($0.node) }
    let known = members + pending
    if let same = known.first(where: { $0.address.lowercased() == address.lowercased() }) { return same.node }
    // Counting up from the highest id avoids those of most removed members.
    let used = Set(known.map(\.node.rawValue))
    var number = used.max() ?? 0
    while number == 0 || used.contains(number) || retired.contains(NodeID(number)) { number &+= 1 }
    return NodeID(number)
  }
}
