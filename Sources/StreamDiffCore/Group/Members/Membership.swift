/// Whether a replica is the member that it says it is. Both sides decide it by the same rules: the group that
/// is asked, and the replica that hears of the group.
extension GroupMembers {
  /// - Returns: `true` for a member; `false` for a replica that names this group and is not in the list, which is older than its own.
  /// - Throws: why the replica can never belong to the group with its directory and its flags.
  func recognizes(_ replica: PeerHello) throws(PeerRefusal) -> Bool {
    let (node, directory) = (replica.node.rawValue, replica.directory)
    if let other = replica.group, other.group != group {
      throw PeerRefusal(
        .foreign,
        "member \(node) (directory \(directory)) belongs to group \(other.group), and not to group \(group): "
          + "correct its --peers, or its --data-dir")
    }
    if let member = self[directory] {
      guard member.node != replica.node else { return true }
      throw PeerRefusal(
        .foreign,
        "directory \(directory) is member \(member.node.rawValue) of group \(group), and was started as member "
          + "\(node): start it with --node-id \(member.node.rawValue)")
    }
    if let other = replica.group {
      guard other.version <= version else { return false }
      throw PeerRefusal.removal(of: replica, from: group)
    }
    if let member = self[replica.node] {
      throw PeerRefusal(
        .foreign,
        "member \(node) of group \(group) is directory \(member.directory); this one is new, with the id \(directory), "
          + "and lacks what that one has promised: put the files of \(member.directory) back")
    }
    let nodes = members.map { "\($0.node.rawValue)" }.joined(separator: ", ")
    throw PeerRefusal(
      .foreign,
      "group \(group) consists of members \(nodes), and not of member \(node) (new directory \(directory)): "
        + "--peers forms a group once. To join it, start the server with --join, and add it by `streamdiff member add`"
    )
  }
}

extension PeerRefusal {
  package static func removal(of replica: PeerHello, from group: GroupID) -> PeerRefusal {
    PeerRefusal(
      .removed,
      "member \(replica.node.rawValue) (directory \(replica.directory)) was removed from group \(group): to take it in again, "
        + "start it with an empty directory and --join, and add it")
  }
}
