/// A present member of a group, and the key with which it serves.
///
/// A stored setup may lack the records of its members' keys, so the list of tokens adds the certificates that the
/// members present. A member that does not answer is assumed to use any key of its node.
package struct KeyHolder: Hashable, Sendable {
  package let node: NodeID
  /// The name in its certificate; `nil` if it does not answer.
  package let key: String?

  package init(node: NodeID, key: String?) {
    self.node = node
    self.key = key
  }

  /// Whether a revocation could lock this member out. One that does not answer may use any key that was issued for it.
  package func needs(_ name: TokenName) -> Bool {
    guard let key else { return name.node == node }
    guard name.isPattern else { return key == name.description }
    return name.node == node || key.hasPrefix(name.description.dropLast())
  }
}

extension TokenName {
  /// The names that cover every key of a member, whether it has a record or not.
  /// - Parameter known: the keys that have a record or are in use.
  /// - Returns: nothing unless the label has the form `member-N`.
  package static func keys(labelled label: String, known: [TokenName]) -> [TokenName] {
    guard let invitations = TokenName(key: label + "-*") else { return [] }
    let candidates = Set(known + [TokenName(key: "node")!])
    let others = candidates.filter { $0.node == invitations.node && !$0.description.hasPrefix(label) }
    return [invitations] + others.sorted { $0.description < $1.description }
  }
}
