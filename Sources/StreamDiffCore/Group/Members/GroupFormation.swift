/// How replicas with new directories become a group. All of `--peers` have to meet and to name the same
/// members; then the one with the lowest number draws the group's id, and the others take its list. One without `--peers` waits
/// until a group has it in its list. With both `--peers` and `--join`, a replica forms the group unless it learns that one exists.
///
/// Each writes the list down, durably, before it says hello with it and before its first vote.
///
/// If all founders have lost their disks, they wait two seconds for a member that was added later, and then form a new,
/// empty group. The data of such a member comes back only if the operator stops the founders, empties their
/// directories, and forces a new group from it.
public struct GroupFormation: Hashable, Sendable {
  public enum Step: Hashable, Sendable {
    /// Others are missing or disagree: `waiting` names them.
    case wait
    /// This replica forms the group: it writes these members down first of all.
    case form(GroupMembers)
    /// The group exists, and this replica belongs to it: it writes these members down.
    case join(GroupMembers)
  }

  /// What this replica says of itself, without a group. `GroupStart` has checked its `peers`.
  public private(set) var own: PeerHello
  /// The last hello of each replica that is connected, by ascending number.
  private var met: [PeerHello] = []
  private var formed: GroupMembers?
  /// Whether an existing group makes this replica wait to be added, instead of stopping it.
  package let waitsIfGroupExists: Bool
  /// This replica's entry in `--peers`, for the commands that `waiting` suggests.
  private let listedAddress: String?
  /// The newest member list heard of that lacks this replica's directory.
  package private(set) var existingGroup: GroupMembers?

  package init(_ own: PeerHello, waitsIfGroupExists: Bool = false) {
    precondition(own.group == nil, "member \(own.node.rawValue) has a group")
    self.own = own
    self.waitsIfGroupExists = waitsIfGroupExists || own.peers.isEmpty
    listedAddress = own.peers.first { $0.node == own.node }?.address
  }

  /// Takes note of a group that exists without this replica. A replica that may wait then stops forming a group: it no longer names
  /// any peers, so that no other replica forms one with it and a leader can add it.
  package mutating func notice(_ group: GroupMembers) {
    guard waitsIfGroupExists, group[own.directory] == nil else { return }
    own.peers = []
    if let known = existingGroup, known.group == group.group, known.version > group.version { return }
    existingGroup = group
  }

  /// - Throws: why this replica can never belong to the sender's group. It should stop.
  public mutating func receive(
    _ hello: PeerHello, using random: inout some RandomNumberGenerator
  ) throws(PeerRefusal) -> Step {
    if let group = hello.group {
      notice(group)
      guard !waitsIfGroupExists || group[own.directory] != nil else { return .wait }
      // Other empty replicas formed this group before they heard of the one that has the data.
      if listedAddress != nil, existingGroup != nil, group.version == 0 { return .wait }
      _ = try group.recognizes(own)
      return .join(group)
    }
    // A volume can also be replaced before the group has formed.
    met.removeAll { $0.node == hello.node && ($0.directory == hello.directory || waitsIfGroupExists) }
    met.append(hello)
    met.sort { ($0.node, $0.process) < ($1.node, $1.process) }
    guard missing.isEmpty, disagreements.isEmpty, own.node == own.peers.first?.node else { return .wait }
    if waitsIfGroupExists, formed?.members != own.peers.map(member) { formed = nil }
    let members = formed ?? GroupMembers(group: GroupID(using: &random), members: own.peers.map(member))
    formed = members
    return .form(members)
  }

  /// Whether this replica waits for a group that takes it in.
  private var joins: Bool { own.peers.isEmpty }

  /// The last connection with a replica has ended: it has to say hello again.
  public mutating func ended(_ peer: PeerHello) { met.removeAll { $0.process == peer.process } }

  private func member(_ peer: PeerAddress) -> GroupMember {
    guard let hello = ([own] + met).first(where: { $0.node == peer.node }) else {
      preconditionFailure("member \(peer.node.rawValue) has not been met")
    }
    let address = hello.address.isEmpty ? peer.address : hello.address
    var member = GroupMember(node: peer.node, directory: hello.directory, address: address)
    member.newestKind = hello.newestKind
    return member
  }

  // MARK: Waiting

  /// Why there is no group yet, for `status` and for the answers to calls.
  public var waiting: String {
    if joins { return waitingToBeAdded }
    var reasons = disagreements
    if !missing.isEmpty {
      reasons.append("waiting for " + missing.map { "member \($0.flag)" }.joined(separator: ", "))
    }
    if reasons.isEmpty, let first = own.peers.first {
      reasons = ["waiting for member \(first.flag) to form it"]
    }
    return "the group has not formed yet: " + reasons.joined(separator: "; ")
  }

  private var waitingToBeAdded: String {
    let node = own.node.rawValue
    guard let group = existingGroup else {
      return
        "member \(node) waits for a group: add it there by `streamdiff member add \(node)=HOST:PORT`, with this "
        + "server's address. To reach that group, add `--server` with the address of a member that serves"
    }
    let address = group[own.node]?.address ?? listedAddress ?? "HOST:PORT"
    let add = "`streamdiff member add \(node)=\(address) --promote`"
    guard let former = group[own.node] else {
      return "member \(node) waits to be added to group \(group.group): run \(add)"
    }
    return
      "member \(node) of group \(group.group) is directory \(former.directory), but this directory is new, so this server "
      + "does not vote: put the files back, or replace the member with `streamdiff member remove \(node)` and \(add). "
      + "Both need a quorum: if most members have lost their files, restart a survivor with --force-new-group"
  }

  private var missing: [PeerAddress] {
    own.peers.filter { peer in peer.node != own.node && !met.contains { $0.node == peer.node } }
  }

  /// What keeps replicas that have met from forming a group. Who is wrong starts again with other flags.
  private var disagreements: [String] {
    var before = [own]
    return met.compactMap { hello in
      defer { before.append(hello) }
      return disagreement(with: hello, after: before)
    }
  }

  private func disagreement(with hello: PeerHello, after others: [PeerHello]) -> String? {
    let node = "member \(hello.node.rawValue)"
    if hello.process == own.process {
      return "an address in --peers leads from \(node) back to itself"
    }
    if let twin = others.first(where: { $0.directory == hello.directory }) {
      return
        "member \(twin.node.rawValue) and \(node) both have directory \(hello.directory), so one is a copy: "
        + "start it with an empty --data-dir"
    }
    if let twin = others.first(where: { $0.node == hello.node }) {
      return "directories \(twin.directory) and \(hello.directory) both say that they are \(node): "
        + "give one another --node-id"
    }
    guard hello.peers != own.peers else { return nil }
    if waitsIfGroupExists, hello.peers.isEmpty {
      return "\(node) waits to be added to an existing group: its status says which"
    }
    func list(_ peers: [PeerAddress]) -> String { peers.map(\.flag).joined(separator: ",") }
    return "\(node) was started with --peers \(list(hello.peers)), and member \(own.node.rawValue) with "
      + "\(list(own.peers)): give all the same"
  }
}
