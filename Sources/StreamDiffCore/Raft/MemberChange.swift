/// What an operator asks of a group's members.
///
/// A list of members takes effect as soon as it is in the log (Ongaro §4.1), and a change of several voters passes
/// through joint consensus (§4.3). The leader first checks that a majority of the new list is undamaged and reachable.
public enum MemberChange: Hashable, Sendable {
  /// They receive the log, and count in no majority. A member that has moved gets its new address.
  case add([GroupMember])
  /// Learners become voters.
  case promote([NodeID])
  /// Voters become learners. Each list demotes only the first that still votes, because a joint list cannot express it.
  case demote([NodeID])
  case remove([NodeID])
}

/// Why members do not change.
public struct MemberRefusal: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Hashable, Sendable {
    /// The change makes no sense for these members.
    case invalid
    /// It may be possible later.
    case unavailable
    /// The group could not commit anything afterwards.
    case unsafe
  }

  public let code: Code
  public let description: String

  public init(_ code: Code, _ description: String) { (self.code, self.description) = (code, description) }
}

extension GroupMember {
  /// Whether the member has a vote now, or gets one when the present change ends.
  public var votes: Bool { role != .learner }
}

// One voter may come or go at once, since any two majorities still meet (Ongaro §4.1). More need both sets to agree meanwhile
// (joint consensus, §4.3).

extension GroupMembers {
  /// - Returns: the next list; `nil` if the members are as the change asks.
  public func list(after change: MemberChange) throws(MemberRefusal) -> GroupMembers? {
    guard !isJoint else { throw MemberRefusal(.unavailable, "the members are being changed: try again") }
    switch change {
    case .add(let new): return try list(with: new)
    case .promote(let nodes):
      let new = try find(nodes).filter { !$0.votes }.map(\.node)
      return new.isEmpty
        ? nil
        : next { member in
          if new.contains(member.node) { return new.count == 1 ? .voter : .nextVoter }
          return new.count == 1 || !member.votes ? member.role : .stayingVoter
        }
    case .demote(let nodes):
      guard let first = try find(nodes).first(where: \.votes) else { return nil }
      guard members.contains(where: { $0.votes && !nodes.contains($0.node) }) else {
        throw MemberRefusal(.unsafe, "nobody would be left who votes")
      }
      return next { $0.node == first.node ? .learner : $0.role }
    case .remove(let nodes):
      let old = members.filter { nodes.contains($0.node) }
      guard !old.isEmpty else { return nil }
      guard members.contains(where: { $0.votes && !nodes.contains($0.node) }) else {
        throw MemberRefusal(.invalid, "nobody would be left who votes")
      }
      let voters = old.count(where: \.votes)
      return next { member in
        guard nodes.contains(member.node) else {
          return voters > 1 && member.votes ? .stayingVoter : member.role
        }
        return voters > 1 && member.votes ? .voter : nil
      }
    }
  }

  /// Whether two sets of voters have to agree.
  public var isJoint: Bool { members.contains { $0.role == .nextVoter || $0.role == .stayingVoter } }

  /// The list when the change under way has ended; the list itself if there is none.
  public var settled: GroupMembers {
    guard isJoint else { return self }
    return next { member in
      switch member.role {
      case .learner: .learner
      case .voter: nil
      case .nextVoter, .stayingVoter: .voter
      }
    }
  }

  /// - Parameter role: of each member in the next list; `nil`: it is removed.
  private func next(_ role: (GroupMember) -> GroupMember.Role?) -> GroupMembers {
    GroupMembers(
      group: group, version: version + 1,
      members: members.compactMap { member in
        role(member).map { role in
          var member = member
          member.role = role
          return member
        }
      })
  }

  private func find(_ nodes: [NodeID]) throws(MemberRefusal) -> [GroupMember] {
    var found: [GroupMember] = []
    for node in nodes {
      guard let member = self[node] else {
        throw MemberRefusal(.invalid, "this group has no member \(node.rawValue)")
      }
      found.append(member)
    }
    return found
  }

  private func list(with new: [GroupMember]) throws(MemberRefusal) -> GroupMembers? {
    var all = members
    for var member in new {
      if let position = all.firstIndex(where: { $0.directory == member.directory && $0.node == member.node })
      {
        // It has moved, if anything.
        all[position].address = member.address
        continue
      }
      let node = "member \(member.node.rawValue)"
      if let known = all.first(where: { $0.node == member.node }) {
        throw MemberRefusal(
          .invalid,
          "\(node) is directory \(known.directory) at \(known.address): remove it first, or choose another number"
        )
      }
      if let known = all.first(where: { $0.directory == member.directory || $0.address == member.address }) {
        throw MemberRefusal(
          .invalid,
          "\(member.address) (directory \(member.directory)) is member \(known.node.rawValue) already"
        )
      }
      member.role = .learner
      all.append(member)
    }
    guard all.count <= Self.maximumCount else {
      throw MemberRefusal(.invalid, "a group has at most \(Self.maximumCount) members")
    }
    return all == members ? nil : GroupMembers(group: group, version: version + 1, members: all)
  }
}
