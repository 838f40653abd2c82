/// New addresses for the members of a group, which a replica uses in place of the stored ones.
///
/// Addresses are replicated state, so members that have all moved cannot reach a quorum to change them. The override applies
/// until the group has committed the new addresses. It never falls back to a stored address: the directories may be clones,
/// with the original group still running there.
///
/// `--peers` has to list every member, so one that will not come back gets an unused address, and is removed afterwards.
/// A group of one needs only `--advertise`.
///
/// The override lies in the file `addresses`, so it outlasts a restart without `--readdress`. It affects only
/// connections and redirects, and so changes no root. `--readdress` also drops the addresses of the family's other
/// groups, so that a clone does not call them.
public struct AddressOverride: Hashable, Sendable {
  /// The address of a member that the override does not name. Neither members nor clients connect to port 0.
  public static let unknownAddress = "unknown.invalid:0"

  public let group: GroupID
  /// By ascending node, each once.
  public let addresses: [PeerAddress]
  /// The version of a committed member list that has these addresses. That list and later ones are not overridden.
  public var committedVersion: UInt64?

  public init(group: GroupID, addresses: [PeerAddress]) {
    self.group = group
    self.addresses = addresses.sorted { $0.node < $1.node }
  }

  /// The override for a replica that starts with `--readdress`.
  /// - Parameter previous: the directory's last override. Repeating its flags keeps it, so that a flag left in a unit file does
  ///   not undo later membership changes.
  /// - Throws: if the flags contradict each other or leave a member without an address.
  public init(
    node: NodeID, of members: GroupMembers, peers: [PeerAddress], advertised: String?, previous: Self?
  ) throws(GroupStart.Refusal) {
    var addresses = peers
    if let advertised {
      let own = PeerAddress(node: node, address: advertised)
      if let listed = peers.first(where: { $0.node == node }), listed != own {
        throw GroupStart.Refusal(
          code: .peers,
          description:
            "--readdress: --advertise \(advertised) differs from \(listed.flag) in --peers: use one address")
      }
      if !peers.contains(own) { addresses.append(own) }
    }
    self.init(group: members.group, addresses: addresses)
    if let previous, previous.group == group, previous.addresses == self.addresses {
      self = previous
      return
    }
    let missing = members.members.filter { member in !addresses.contains { $0.node == member.node } }
    guard missing.isEmpty || !replaces(members) else {
      let nodes = missing.map { "member \($0.node.rawValue)" }.joined(separator: ", ")
      throw GroupStart.Refusal(
        code: .peers,
        description:
          "--readdress: --peers has no address for \(nodes): list every member, and give an unused "
          + "address to one that will not return")
    }
    _ = try GroupStart.check(addresses, node: node)
  }

  /// Whether a stored list predates the new addresses.
  public func replaces(_ stored: GroupMembers) -> Bool {
    guard stored.group == group else { return false }
    if let committedVersion, stored.version >= committedVersion { return false }
    return addresses.contains { peer in stored[peer.node].map { $0.address != peer.address } ?? false }
  }

  /// The list to use for connections and redirects.
  public func applied(to stored: GroupMembers) -> GroupMembers {
    guard replaces(stored) else { return stored }
    let members = stored.members.map { member in
      var member = member
      member.address = addresses.first { $0.node == member.node }?.address ?? Self.unknownAddress
      return member
    }
    return GroupMembers(group: group, version: stored.version, members: members)
  }

  /// The list that a leader proposes after `stored`; `nil` if none is needed, or a joint change has to end first.
  public func proposal(after stored: GroupMembers) -> GroupMembers? {
    guard replaces(stored), !stored.isJoint else { return nil }
    return GroupMembers(group: group, version: stored.version + 1, members: applied(to: stored).members)
  }
}

/// An override as one line of text. CHECKSUM is the CRC32C, in hexadecimal, of what precedes the last space:
///
///     GROUP pending|VERSION NODE=HOST:PORT… CHECKSUM
extension AddressOverride {
  public func encode() -> [UInt8] {
    let words = ["\(group)", committedVersion.map { "\($0)" } ?? "pending"] + addresses.map(\.flag)
    return words.joined(separator: " ").addingChecksum()
  }

  /// - Returns: `nil` unless the bytes are exactly what `encode` writes.
  public init?(decoding bytes: [UInt8]) {
    let words = String(decoding: bytes, as: UTF8.self).split(separator: " ")
    guard words.count >= 4, let group = GroupID(words[0]) else { return nil }
    var addresses: [PeerAddress] = []
    for word in words.dropFirst(2).dropLast() {
      let parts = word.split(separator: "=", maxSplits: 1).map { String($0) }
      guard parts.count == 2, let node = UInt64(parts[0]), GroupMember.isAddress(parts[1]) else { return nil }
      addresses.append(PeerAddress(node: NodeID(node), address: parts[1]))
    }
    self.init(group: group, addresses: addresses)
    committedVersion = UInt64(words[1])
    guard encode() == bytes else { return nil }
  }
}
