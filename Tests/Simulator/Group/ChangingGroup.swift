import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Members that come and go, by the calls that the service makes.
extension VirtualGroup {
  /// Whether the newest list has this member, with its directory.
  func isListed(_ position: Int) -> Bool { group[members[position].directory] != nil }

  /// Whether somebody wanted to take in the directory before: nobody adds it again, since some members may still know that it was
  /// removed.
  private func wasListed(_ position: Int) -> Bool {
    lists.contains { $0[members[position].directory] != nil }
  }

  private func entry(of position: Int) -> GroupMember {
    let member = members[position]
    return GroupMember(node: member.id, directory: member.directory, address: "node-\(member.id.rawValue):1")
  }

  // MARK: Changes

  /// An operator asks a leader for other members.
  mutating func changeMembers() {
    guard !isHealed else { return }
    simulation.add(.change, after: .milliseconds(random.below(3000)))
    if random.oneIn(4) { replaceRemoved() }
    let leaders = members.compactMap(\.process).filter { $0.replica.groupTime(at: .zero) != nil }
    guard !leaders.isEmpty else { return }
    let process = leaders[random.below(leaders.count)]
    let (status, now) = (process.replica.status, process.time(at: simulation.now))
    guard let present = status.members, let change = anyChange(of: present, status.peers),
      let next = try? present.list(after: change)
    else { return }
    let end = next.settled
    guard (try? status.outlook(now: now).check(end, since: now - .milliseconds(300))) != nil else { return }
    lists += next.isJoint ? [next, end] : [next]
    guard (try? process.replica.submit(.members(next), now: now, completion: { _ in })) != nil else { return }
    simulation.schedule(process)
    if next.isJoint { count(.jointChange) }
    if end[status.raft.id] == nil { count(.removalOfLeader) }
  }

  private mutating func anyChange(of group: GroupMembers, _ peers: [PeerStatus]) -> MemberChange? {
    func some(_ positions: [Int]) -> [Int] {
      var (left, chosen) = (positions, [Int]())
      for _ in 0..<min(1 + random.below(3), positions.count) {
        chosen.append(left.remove(at: random.below(left.count)))
      }
      return chosen
    }
    switch random.below(4) {
    case 0:
      let new = members.indices.filter {
        members[$0].standing == .waiting && !wasListed($0) && group[members[$0].id] == nil
      }
      return new.isEmpty ? nil : .add(some(new).map(entry))
    case 1, 2:
      // Who votes has to have what the others have.
      let whole = members.indices.filter { position in
        group[members[position].id]?.votes == false
          && peers.contains {
            $0.id == members[position].id && !$0.needsCopy && $0.lastContact != nil && $0.match > .zero
          }
      }
      return whole.isEmpty ? nil : .promote(some(whole).map { members[$0].id })
    default:
      return .remove(some(group.members.map { Int($0.node.rawValue) - 1 }).map { members[$0].id })
    }
  }

  /// A replica connects with the members of the list that is committed now.
  mutating func followMembers(_ position: Int) {
    guard let list = members[position].links?.takeGroup() else { return }
    members[position].peers?.follow(list)
    if list.version > group.version { group = list }
  }

  // MARK: Coming and going

  /// Replicas that wait hear from a member that the group has taken them in.
  mutating func admitMembers() throws {
    for position in members.indices where members[position].standing == .waiting {
      let (disk, id) = (members[position].disk, members[position].directory)
      let lists = reachable(from: position).compactMap { members[$0].process?.replica.status.members }
      guard let list = lists.first(where: { $0[id] != nil }) else { continue }
      do throws(StorageError) {
        try DataDirectory(Self.directory, fileSystem: disk).join(list, disk)
      } catch {
        // Its disk is full, or has died: it tries again.
        guard disk.isDead || !disk.failed.isEmpty || error.code == .noSpace else {
          throw Broken("replica \(position + 1) cannot join: \(error)")
        }
        disk.kill()
        disk.heal()
        continue
      }
      members[position].standing = .member
      count(.newMember)
      try start(position)
    }
  }

  /// A member of the group has told this replica that it was removed.
  mutating func leave(_ position: Int) {
    end(position, losesPower: false)
    members[position].standing = .removed
    count(.removedMember)
  }

  /// Replicas that were removed come back with empty directories and their old numbers, whether or not they have heard of it.
  private mutating func replaceRemoved() {
    for position in members.indices
    where !isListed(position) && (members[position].standing != .waiting || wasListed(position)) {
      end(position, losesPower: true)
      let disk = VirtualDisk(seed: random.next())
      members[position] = VirtualMember(
        id: members[position].id, directory: DirectoryID(using: &random), disk: disk)
      members[position].firstProcess = nextProcess
      behindLog.remove(members[position].id)
      try? prepare(position)
    }
  }

  /// An empty directory waits until the group takes it in.
  mutating func prepare(_ position: Int) throws {
    let (disk, id) = (members[position].disk, members[position].directory)
    disk.watchLog()
    _ = try DataDirectory(Self.directory, fileSystem: disk).id(disk) { id }
    disk.run(on: members[position].clock)
    members[position].standing = .waiting
  }
}
