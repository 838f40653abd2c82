/// One member as its group knows it.
public struct GroupMember: Hashable, Sendable {
  /// Whose majority the member counts in. While voters change, two sets of them have to agree (`Members`).
  public enum Role: UInt8, Hashable, Sendable {
    /// Receives the log and counts in no majority.
    case learner = 0
    case voter = 1
    /// A voter of the set that replaces the present one.
    case nextVoter = 2
    /// A voter of both sets.
    case stayingVoter = 3
  }

  /// The maximum size of an address.
  public static let addressBytes = 255

  public var node: NodeID
  /// The member is this directory: another one with the same number is a stranger.
  public var directory: DirectoryID
  /// Where the others reach it, HOST:PORT.
  public var address: String
  public var role = Role.voter
  /// The newest kind of entry that the member has said it can read (`Command.newestKind`).
  public var newestKind: UInt8

  package init(node: NodeID, directory: DirectoryID, address: String, newestKind: UInt8) {
    (self.node, self.directory, self.address) = (node, directory, address)
    self.newestKind = newestKind
  }

  /// Whether a text can stand for an address in a list of members: printable ASCII without spaces.
  package static func isAddress(_ text: String) -> Bool {
    1...addressBytes ~= text.utf8.count && text.utf8.allSatisfy { 0x21...0x7e ~= $0 }
  }
}

/// A group and its members. The first entry of its log is such a list, and so is each entry that changes them.
public struct GroupMembers: Hashable, Sendable {
  /// The maximum number of members: a few voters, and learners.
  public static let maximumCount = 100

  public var group: GroupID
  /// How often the members have changed since the group was formed. Of two committed lists, the one with more changes is newer.
  public let version: UInt64
  /// By ascending `node`, each once.
  public let members: [GroupMember]

  public init(group: GroupID, version: UInt64 = 0, members: [GroupMember]) {
    (self.group, self.version) = (group, version)
    self.members = members.sorted { $0.node < $1.node }
  }

  /// Where the members are, by ascending number.
  public var addresses: [PeerAddress] { members.map { PeerAddress(node: $0.node, address: $0.address) } }

  public subscript(node: NodeID) -> GroupMember? { members.first { $0.node == node } }
  public subscript(directory: DirectoryID) -> GroupMember? { members.first { $0.directory == directory } }
}

extension Members {
  /// The members as Raft counts them.
  public init(_ group: GroupMembers) {
    func nodes(_ roles: GroupMember.Role...) -> [NodeID] {
      group.members.filter { roles.contains($0.role) }.map(\.node)
    }
    self.init(
      voters: nodes(.voter, .stayingVoter), nextVoters: nodes(.nextVoter, .stayingVoter),
      learners: nodes(.learner))
  }
}

extension GroupMembers {
  package var hasOneMember: Bool { members.count == 1 }
}
