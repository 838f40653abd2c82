/// Decides what `--force-new-group` does, from what the former members have answered.
///
/// It refuses while a majority of voters runs without this member, while another member answers with a newer log, if the
/// group has a successor that the flag does not name, and if the group has removed this member. At another address, the
/// new group fences nobody, so each refusal is only a warning. The same holds for a removed member whose group does not
/// answer, because it may have the last copy of the data. `LostGroup` checks the survivor's state.
package struct ForcePlan: Sendable {
  /// Why the replica must not be forced. Nothing has changed.
  package enum Refusal: Error, Hashable, Sendable, CustomStringConvertible {
    case quorum(GroupID, address: String)
    case superseded(GroupID, by: GroupSuccession.Record)
    case removed(from: GroupID)
    case newerLog(NodeID, address: String)
    /// The successor has removed the forced member, so it will never call that one and be fenced.
    case unfenceable(GroupSuccession.Record)

    package var description: String { "\(fact): \(remedy)" }

    fileprivate var fact: String {
      switch self {
      case .quorum(let group, _): "group \(group) still has a quorum"
      case .superseded(let group, let successor):
        "\(successor.location) has already superseded group \(group)"
      case .removed(let group): "group \(group) has removed this member"
      case .newerLog(let node, let address): "member \(node.rawValue) at \(address) has a newer log"
      case .unfenceable(let successor): "\(successor.location) still runs, and would not be fenced"
      }
    }

    private var remedy: String {
      switch self {
      case .quorum(_, let address):
        "start this member without --force-new-group. To replace the group, stop its members first. For a drill, give "
          + "--advertise another address than \(address)"
      case .superseded(_, let successor):
        "start this member with an empty data directory, and add it to that group. To continue with this member's data "
          + "instead, and fence that group, start it with --force-new-group \(successor.group)"
      case .removed:
        "force one of its present members, or start this one with an empty data directory, and add it again"
      case .newerLog: "force that member instead. To give up the writes that only it has, stop it first"
      case .unfenceable: "stop its members first"
      }
    }
  }

  /// How long the former members have to answer.
  package static let patience: Duration = .seconds(2)

  /// The replica's own group.
  package var former: GroupID { members.group }
  /// The group that the flag names: the replica's own, or the successor whose place it takes.
  package let named: GroupID
  /// Why the new group is separate from the former one, and fences nobody; `nil` for a successor.
  package let separation: String?

  private let directory: DirectoryID
  private let members: GroupMembers
  private let known: GroupSuccession
  private let time: UInt64

  /// - Parameters:
  ///   - members: the committed ones, with the addresses in use.
  ///   - last: the end of the replica's log.
  ///   - saved: what the directory knows.
  ///   - isInPlace: whether the replica starts at the address at which the former members look for it.
  ///   - time: Unix milliseconds.
  /// - Returns: `nil` if `named` is neither the replica's group nor its successor.
  package init?(
    naming named: GroupID, by directory: DirectoryID, in members: GroupMembers, last: EntryID,
    saved: GroupSuccession, answers: [SuccessionAnswer], isInPlace: Bool, time: UInt64
  ) throws(Refusal) {
    let group = members.group
    var known = saved
    known.note(members)
    for answer in answers where known.isRelated(to: answer.succession) {
      known.merge(answer.succession, keeping: group)
    }
    guard let own = known[group] else { return nil }
    let successor = known.successor(of: group)
    let namesRelative = successor != nil && known[named]?.family == own.family
    guard named == group || namesRelative else { return nil }

    let address = members[directory]?.address ?? ""
    let isRemoved = own.hasRemoved(directory.mark, after: members.version)
    let newest = answers.filter { $0.group == group }.max { !$0.last.isAtLeastAsUpToDate(as: $1.last) }
    var refusal: Refusal?
    if isRemoved {
      refusal = .removed(from: group)
    } else if let successor, known.isVoid(own), answers.contains(where: { $0.group == successor.group }) {
      refusal = .unfenceable(successor)
    } else if let successor, successor.group != named, !known.isVoid(own) {
      refusal = .superseded(group, by: successor)
    } else if Self.haveQuorum(answers, without: directory, in: members, newest: own) {
      refusal = .quorum(group, address: address)
    } else if let newest, !last.isAtLeastAsUpToDate(as: newest.last) {
      refusal = .newerLog(newest.node, address: members[newest.node]?.address ?? "an unknown address")
    }

    let serving = successor?.group ?? group
    if !isInPlace {
      separation =
        (refusal.map { "\($0.fact), and " } ?? "") + "this member does not start at its address \(address)"
    } else if isRemoved, !answers.contains(where: { $0.group == serving }) {
      // This may be the last copy of the data.
      separation = refusal?.fact
    } else if let refusal {
      throw refusal
    } else {
      separation = nil
    }
    self.named = named
    self.directory = directory
    self.members = members
    self.known = known
    self.time = time
  }

  /// What the survivor saves.
  /// - Parameters:
  ///   - last: the end of its log in the former group.
  ///   - start: the index after which the new group's log continues.
  package func succession(forming next: GroupMembers, after last: EntryID, start: LogIndex) -> GroupSuccession
  {
    guard separation == nil, let own = known[members.group] else { return GroupSuccession() }
    let highest = known.records.last { $0.family == own.family }?.rank.generation ?? 0
    // Whatever descends from a void group is void. So the new group takes that one's place, where no removal affects it.
    let void = known.ancestry(of: own).last(where: known.isVoid)?.forcing
    let forcing = GroupSuccession.Forcing(
      family: own.family, former: void?.former ?? own.group, survivor: directory.mark,
      version: void == nil ? members.version : .max, generation: highest + 1, time: time,
      last: void?.last ?? last, start: void?.start ?? start)
    let record = GroupSuccession.Record(group: next.group, version: 0, members: [], forcing: forcing)
    var succession = known
    succession.merge(GroupSuccession(records: [record]), keeping: next.group)
    succession.note(next)
    return succession
  }

  /// Counts who runs instead of asking for a leader. The survivor may have been the leader, and a leader outlives its quorum.
  private static func haveQuorum(
    _ answers: [SuccessionAnswer], without directory: DirectoryID, in members: GroupMembers,
    newest: GroupSuccession.Record
  ) -> Bool {
    let serving = answers.filter { $0.group == members.group && !$0.isFenced }
    var running = Set(serving.flatMap { [$0.node] + $0.connected })
    if let own = members[directory] { running.remove(own.node) }
    // The roles in a newer list are unknown.
    if newest.version > members.version, running.count * 2 > newest.members.count { return true }
    return Members(members).outcome { running.contains($0) } == .won
  }
}

extension GroupSuccession {
  /// The id with which `--force-new-group` makes the data of this group the one that serves. A void group takes its own,
  /// because that of its successor may still be in a unit file from the failover.
  package func idToForce(_ group: GroupID) -> GroupID {
    self[group].map(isVoid) == true ? group : successor(of: group)?.group ?? group
  }
}
