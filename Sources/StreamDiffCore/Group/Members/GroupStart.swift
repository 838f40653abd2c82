/// What a replica does when it starts: its directory decides, and the flags count as far as they agree with
/// it.
///
/// A member without a setup should keep `--peers` or `--join` in its unit, even after the group has formed. If its
/// disk is not mounted, it would otherwise run as a new single server until another member connects.
public enum GroupStart: Hashable, Sendable {
  /// A group of one, which needs nobody.
  case alone(NodeID)
  /// A new directory that meets the others of `--peers` to form a group (`GroupFormation`).
  case form(NodeID)
  /// A new directory that waits until a group takes it in.
  case join(NodeID)
  /// A member goes on. `--peers` is only where it looks first.
  case member(NodeID, of: GroupMembers)

  /// Flags that contradict each other or the directory. Nothing was changed.
  public struct Refusal: Error, Hashable, Sendable, CustomStringConvertible {
    public enum Code: Hashable, Sendable {
      /// `--peers` is wrong in itself, or does not name this replica.
      case peers
      /// The directory belongs to a replica with another number.
      case nodeID
      /// The directory has always been a group of one.
      case alone
      /// The group's list does not have the directory: it was removed, or files of two directories are mixed.
      case mixed
    }

    public var code: Code
    public var description: String
  }

  /// The replica's number. A group of one need not be given any.
  public var node: NodeID {
    switch self {
    case .alone(let node), .form(let node), .join(let node), .member(let node, of: _): node
    }
  }

  /// - Parameters:
  ///   - node: `--node-id`, if it was given.
  ///   - peers: what `--peers` names; empty without it.
  ///   - joins: whether `--join` was given.
  ///   - isNew: whether the directory's log is empty.
  ///   - members: the directory's group; `nil` in a new one, and in a group of one.
  public init(
    node: NodeID?, peers: [PeerAddress], joins: Bool = false, directory: DirectoryID, isNew: Bool,
    members: GroupMembers?
  ) throws(Refusal) {
    if let members {
      guard let member = members[directory] else {
        throw Refusal(
          code: .mixed,
          description:
            "directory \(directory) is no member of group \(members.group) any more, which its log names: start with "
            + "an empty directory and --join to take it in again. If it was never removed, its files come from two directories: "
            + "put back those that belong together")
      }
      guard node == nil || node == member.node else {
        throw Refusal(
          code: .nodeID,
          description: "directory \(directory) is member \(member.node.rawValue) of group \(members.group): "
            + "start it with --node-id \(member.node.rawValue)")
      }
      self = .member(member.node, of: members)
      return
    }
    if joins {
      guard let node else {
        throw Refusal(
          code: .peers, description: "--join needs --node-id, a number that the group does not have yet")
      }
      guard isNew else {
        throw Refusal(
          code: .alone,
          description:
            "directory \(directory) has always been a group of one, and cannot join another: start it without "
            + (peers.isEmpty ? "--join" : "--peers and --join") + ", or with an empty directory")
      }
      guard peers.contains(where: { $0.node == node }) else {
        try Self.checkEntries(of: peers)
        self = .join(node)
        return
      }
      guard peers.count > 1 else {
        throw Refusal(
          code: .peers,
          description:
            "--peers names only this server, so with --join it has no other member to ask whether the group exists: "
            + "list all founding members, or leave out one of the two options")
      }
      self = .form(try Self.check(peers, node: node))
      return
    }
    let others = peers.filter { $0.node != node ?? NodeID(1) }
    if !isNew, !others.isEmpty {
      throw Refusal(
        code: .alone,
        description:
          "directory \(directory) has always been a group of one, and the others of --peers would hold "
          + "nothing of it: start it without --peers, start the others with empty directories and --join, "
          + "then run `streamdiff member add`"
      )
    }
    guard peers.count > 1 || !others.isEmpty else {
      self = .alone(node ?? NodeID(1))
      return
    }
    self = .form(try Self.check(peers, node: node))
  }

  /// - Returns: the replica's own number.
  static func check(_ peers: [PeerAddress], node: NodeID?) throws(Refusal) -> NodeID {
    func refuse(_ text: String) -> Refusal { Refusal(code: .peers, description: text) }
    guard let node else { throw refuse("--peers needs --node-id, to tell which of them is this server") }
    try checkEntries(of: peers)
    guard peers.contains(where: { $0.node == node }) else {
      throw refuse(
        "--peers does not name this server, member \(node.rawValue): give all members the same list")
    }
    return node
  }

  private static func checkEntries(of peers: [PeerAddress]) throws(Refusal) {
    func refuse(_ text: String) -> Refusal { Refusal(code: .peers, description: text) }
    guard peers.count <= GroupMembers.maximumCount else {
      throw refuse("--peers names \(peers.count) members; the limit is \(GroupMembers.maximumCount)")
    }
    for (index, peer) in peers.enumerated() {
      guard peer.node > .none else { throw refuse("--peers names \(peer.flag): numbers begin at 1") }
      guard GroupMember.isAddress(peer.address) else {
        throw refuse("--peers gives member \(peer.node.rawValue) no valid address HOST:PORT")
      }
      for earlier in peers[..<index] {
        guard earlier.node != peer.node else {
          throw refuse(
            "--peers names member \(peer.node.rawValue) twice: \(earlier.address) and \(peer.address)")
        }
        guard earlier.address != peer.address else {
          throw refuse(
            "--peers gives \(peer.address) to members \(earlier.node.rawValue) and \(peer.node.rawValue)")
        }
      }
    }
  }
}
