/// What a member or a client knows of the groups that `--force-new-group` has made from one another.
///
/// A group that was never forced and all that descend from it are a *family*. In each family, the group of the highest `Rank`
/// supersedes all others. Groups of different families, such as a restore or a drill, never supersede each other.
///
/// Knowledge only grows, and `merge` gives the same result in any order. So all who have heard the same agree on one group.
///
/// A member saves its knowledge in the file `succession`. The log has none of it, so it needs no feature level.
package struct GroupSuccession: Hashable, Sendable {
  /// Stands for a member's directory. A collision can only make a removed member seem listed.
  package typealias Mark = UInt32

  package struct Member: Hashable, Sendable {
    package let mark: Mark
    /// Empty in what clients know.
    package let address: String
  }

  /// How a group came from another one. It never changes.
  package struct Forcing: Hashable, Sendable {
    /// The family's first group.
    package let family: GroupID
    package let former: GroupID
    package let survivor: Mark
    /// The version of the survivor's member list in `former`; `.max` if an operator has overruled its removal.
    package let version: UInt64
    /// One more than that of any group that the survivor had heard of.
    package let generation: UInt32
    /// The survivor's time of day, in Unix milliseconds. It only orders siblings, so a wrong clock cannot let two groups serve.
    package let time: UInt64
    /// The last entry of `former` that the survivor had.
    package let last: EntryID
    /// The index after which the new group's own entries begin.
    package let start: LogIndex
  }

  package struct Record: Hashable, Sendable {
    package let group: GroupID
    /// The version of `members`, which are the newest committed ones that are known.
    package var version: UInt64
    package var members: [Member]
    /// `nil` for the first group of a family.
    package var forcing: Forcing?

    package var family: GroupID { forcing?.family ?? group }
    package var rank: Rank {
      Rank(generation: forcing?.generation ?? 0, time: forcing?.time ?? 0, group: group)
    }
  }

  /// A group's place in the total order of its family.
  package struct Rank: Hashable, Comparable, Sendable {
    package let generation: UInt32
    let time: UInt64
    let group: GroupID

    package static func < (left: Self, right: Self) -> Bool {
      (left.generation, left.time, left.group.high, left.group.low)
        < (right.generation, right.time, right.group.high, right.group.low)
    }
  }

  /// Beyond so many groups, those of the lowest rank are forgotten.
  package static let capacity: Int = 16

  /// By ascending rank, each group once.
  package private(set) var records: [Record] = []

  package init() {}

  init(records: [Record]) { self.records = records.sorted { $0.rank < $1.rank } }

  package subscript(group: GroupID) -> Record? { records.first { $0.group == group } }

  /// The group that serves in place of `group`; `nil` if that is the newest of its family, or unknown.
  package func successor(of group: GroupID) -> Record? {
    let family = self[group]?.family ?? group
    let newest = records.last { $0.family == family && !isVoid($0) }
    return newest?.group == group ? nil : newest
  }

  /// Whether a group was forced from a member that had been removed, or descends from such a group. It supersedes nobody.
  package func isVoid(_ record: Record) -> Bool {
    ancestry(of: record).contains { descendant in
      guard let forcing = descendant.forcing, let former = self[forcing.former] else { return false }
      return former.hasRemoved(forcing.survivor, after: forcing.version)
    }
  }

  /// A group and its known ancestors, the newest first.
  package func ancestry(of record: Record) -> [Record] {
    var line: [Record] = [record]
    // An ancestor has a lower rank, which also rules out a cycle in what a peer says.
    for earlier in records.reversed() where earlier.rank < record.rank {
      if earlier.group == line.last?.forcing?.former { line.append(earlier) }
    }
    return line
  }

  /// Whether the two know of a common family.
  package func isRelated(to other: GroupSuccession) -> Bool {
    other.records.contains { theirs in
      records.contains { $0.group == theirs.group || $0.family == theirs.family }
    }
  }

  /// - Parameter kept: a group that is not forgotten, whatever its rank.
  package mutating func merge(_ other: GroupSuccession, keeping kept: GroupID) {
    for record in other.records {
      if let index = records.firstIndex(where: { $0.group == record.group }) {
        records[index].merge(record)
      } else {
        records.append(record)
      }
    }
    records.sort { $0.rank < $1.rank }
    while records.count > Self.capacity, let lowest = records.firstIndex(where: { $0.group != kept }) {
      records.remove(at: lowest)
    }
  }

  /// Takes note of a group's committed members, with the addresses in use.
  package mutating func note(_ members: GroupMembers) {
    let listed = members.members.map { Member(mark: $0.directory.mark, address: $0.address) }
    let record = Record(group: members.group, version: members.version, members: listed, forcing: nil)
    merge(GroupSuccession(records: [record]), keeping: members.group)
    // `--readdress` changes addresses before the version.
    guard let index = records.firstIndex(where: { $0.group == members.group }) else { return }
    if records[index].version == members.version { records[index].members = listed }
  }
}

extension GroupSuccession.Record {
  /// Whether the group has removed a member that last saw its list at `version`.
  package func hasRemoved(_ member: GroupSuccession.Mark, after version: UInt64) -> Bool {
    self.version > version && !members.contains { $0.mark == member }
  }

  fileprivate mutating func merge(_ other: Self) {
    forcing = forcing ?? other.forcing
    guard other.version > version || members.isEmpty else { return }
    version = other.version
    // A former member gets the list without addresses, and still needs those that it knows.
    let known = members
    members = other.members.map { member in
      member.address.isEmpty ? known.first { $0.mark == member.mark } ?? member : member
    }
  }
}

extension DirectoryID {
  package var mark: GroupSuccession.Mark { GroupSuccession.Mark(truncatingIfNeeded: low) }
}

/// What a server tells its clients: its group, and what it knows of that group's family.
package struct GroupStanding: Hashable, Sendable {
  /// The name of the metadata, which group.proto specifies.
  package static let field: String = "streamdiff-succession"
  /// The metadata that has `GroupSuccession.sites`, separated by spaces.
  package static let sitesField: String = "streamdiff-sites"
  /// The trailer in which a fenced member gives its successor's `AddressList`.
  package static let successorField: String = "streamdiff-successor"

  package let group: GroupID
  package let succession: GroupSuccession

  package init(group: GroupID, succession: GroupSuccession) {
    self.group = group
    self.succession = succession
  }
}

/// The decisions of a client, which remembers one `GroupSuccession` for all servers that it reaches.
extension GroupSuccession {
  /// Whether a client may use a server.
  package func admits(_ server: GroupStanding) -> Bool {
    var known = self
    known.learn(from: server)
    return known.successor(of: server.group) == nil
  }

  /// Takes what a server has said in a response or a refusal. A group that is known to be superseded is not believed, so
  /// nothing that it does later leads a client back to it.
  package mutating func learn(from server: GroupStanding) {
    guard successor(of: server.group) == nil else { return }
    merge(server.succession, keeping: server.group)
  }
}
