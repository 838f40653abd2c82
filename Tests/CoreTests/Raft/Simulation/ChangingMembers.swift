import StreamDiffCore

/// Members that come and go (Ongaro §4), as the service has them do it.
extension SimulatedGroup {
  var changesMembers: Bool { replicas.count > founders.voters.count }

  func position(of id: NodeID) -> Int? { replicas.firstIndex { $0.id == id } }

  private static func member(_ id: NodeID) -> GroupMember {
    GroupMember(
      node: id, directory: DirectoryID(high: 0, low: id.rawValue), address: "host-\(id.rawValue):1",
      newestKind: 0)
  }

  private func list(of voters: [NodeID]) -> GroupMembers {
    GroupMembers(group: GroupID(high: 0, low: 1), members: voters.map(Self.member))
  }

  /// The first entry of each founder's log names them all. One that is alone may have begun without.
  mutating func found() {
    guard founders.voters.count > 1 || happens(2) else { return }
    let group = list(of: founders.voters)
    let entry = LogEntry(index: LogIndex(1), term: Term(1), payload: RaftPayload.encode(group))
    let state = HardState(term: Term(1), vote: .none, commit: LogIndex(1))
    for position in founders.voters.indices {
      replicas[position] = ModelReplica(founders.voters[position], log: ModelLog([entry], hardState: state))
      replicas[position].lists = [(.zero, group)]
    }
  }

  /// The lists that a start finds: the newest that is known to be committed, and those that the log has behind the state.
  /// - Returns: `nil` for a replica that belongs to no group yet.
  func history(of replica: ModelReplica) -> MemberHistory? {
    guard let known = replica.lists.last?.group else {
      return founders.isVoter(replica.id) ? MemberHistory(founders) : nil
    }
    var history = MemberHistory(mistake?.altered(starting: known) ?? known)
    for entry in replica.disk.entries where entry.index > replica.applied {
      guard let list = RaftPayload.members(in: entry.payload) else { continue }
      history.append(RaftPayload.encode(mistake?.altered(starting: list) ?? list), at: entry.index)
    }
    return history
  }

  /// After a crash, a replica may know no newer list than its state has.
  mutating func forgetLists(_ position: Int) {
    let lists = replicas[position].lists
    guard lists.count > 1, happens(2) else { return }
    replicas[position].lists =
      [lists[0]] + lists.dropFirst().filter { $0.entry <= replicas[position].applied }
  }

  /// Whoever leads ends a joint change as soon as it can.
  mutating func takeReady(_ position: Int) -> Ready? {
    if let next = replicas[position].core?.endOfJointChange {
      let time = localTime(position)
      if (try? replicas[position].core?.propose(next, now: time)) != nil {
        promises.count("joint change ended")
      }
    }
    let ready = replicas[position].takeReady()
    if mistake == .keepsCutLists {
      for entry in ready?.entries ?? [] {
        if let group = RaftPayload.members(in: entry.payload) {
          replicas[position].lists.append((entry.index, group))
        }
      }
    }
    return ready
  }

  // MARK: Changes

  /// Sometimes asks a replica for a change, and lets others follow the last one.
  mutating func changeMembers(at position: Int) throws {
    if happens(10) { try proposeChange(at: position) }
    if happens(10) { try admitAndCopy() }
    if happens(50) { try replaceRemoved() }
  }

  /// Asks a new leader for a change: at once, while some do not hear it, or in peace.
  mutating func changeMembersSoon(at position: Int) throws {
    if happens(3) {
      for _ in 0..<4 {
        try run(until: now + .milliseconds(50))
        try proposeChange(at: position)
        try admitAndCopy()
      }
      return try replaceRemoved()
    }
    for other in replicas.indices where happens(3) { cutLink(from: position, to: other) }
    if happens(2) { try run(until: now + .microseconds(Int.random(in: 0...20_000, using: &random))) }
    try proposeChange(at: position)
  }

  /// A leader changes the members and reaches no voter. Another one is elected, changes them too, and reaches some. Then the first one
  /// returns: if each list had a majority of its own, either could lead without what the other one has committed.
  mutating func runWithRivalChanges(until end: Duration) throws {
    while now < end {
      let intensity = faults
      try heal()
      faults = intensity
      for _ in 0..<8 {
        try run(until: now + .milliseconds(100))
        if let leader { try proposeChange(at: leader) }
        try admitAndCopy()
      }
      try replaceRemoved()
      // Half of an even number, and one who comes, are a majority without the other half.
      guard let first = leader, let members = replicas[first].core?.members, members.allVoters.count % 2 == 0
      else { continue }
      for other in replicas.indices where members.isVoter(replicas[other].id) {
        cutLink(from: first, to: other)
      }
      for _ in 0..<10 { try proposeChange(at: first) }
      try run(until: now + .milliseconds(20))
      isolate(first)
      let patience = now + .seconds(3)
      while now < patience, leader == nil || leader == first { try run(until: now + .milliseconds(1)) }
      guard let second = leader, second != first else { continue }
      // Those who have voted miss its first entries, all but one.
      let others = replicas.indices.filter { $0 != first && $0 != second && replicas[$0].core != nil }
      let helper = others.filter { members.isVoter(replicas[$0].id) }.randomElement(using: &random)
      for other in others where other != helper { try crash(other) }
      // Its disk writes the first one.
      try run(until: now + .milliseconds(2))
      for _ in 0..<10 { try proposeChange(at: second, isChecked: false) }
      try run(until: now + .milliseconds(Int.random(in: 5...50, using: &random)))
      // The first one returns to those who have missed that.
      isolate(second)
      let term = replicas[second].log.last.term
      for position in replicas.indices where position != second {
        if replicas[position].core == nil {
          try start(position)
        } else if replicas[position].log.last.term == term {
          try crash(position)
        }
      }
      try run(until: now + .seconds(5))
    }
  }

  /// - Parameter isChecked: whether the leader has to know that the others can go on. Operators may know less than the service.
  private mutating func proposeChange(at position: Int, isChecked: Bool = true) throws {
    guard !isBusy(position), let core = replicas[position].core, core.status.role == .leader else { return }
    let next: GroupMembers
    if let group = core.settledGroup {
      guard let change = anyChange(of: group), let list = try? group.list(after: change) else { return }
      let outlook = GroupOutlook(
        core.members, leader: core.status.id, peers: core.peers, now: localTime(position))
      if isChecked, !happens(4),
        (try? outlook.check(list, since: .zero)) == nil
      {
        return promises.count("change: unsafe")
      }
      next = mistake?.altered(proposing: list) ?? list
    } else {
      next = list(of: [core.status.id])
    }
    let time = localTime(position)
    do throws(MemberRefusal) {
      _ = try replicas[position].core?.propose(next, now: time)
      promises.count(next.isJoint ? "change: joint" : "change")
    } catch {
      return promises.count("change refused")
    }
    try settle(position)
  }

  private mutating func anyChange(of group: GroupMembers) -> MemberChange? {
    func some(_ nodes: [NodeID]) -> [NodeID] {
      Array(nodes.shuffled(using: &random).prefix(Int.random(in: 1...3, using: &random)))
    }
    let spares = replicas.filter { $0.lists.isEmpty && !founders.isVoter($0.id) && group[$0.id] == nil }.map(
      \.id)
    let learners = group.members.filter { !$0.votes }.map(\.node)
    switch Int.random(in: 0..<4, using: &random) {
    case 0: return spares.isEmpty ? nil : .add(some(spares).map(Self.member))
    case 1, 2: return learners.isEmpty ? nil : .promote(some(learners))
    default:
      let chosen = some(group.members.map(\.node))
      return group.version % 4 == 3 ? .demote(chosen) : .remove(chosen)
    }
  }

  /// Replicas that were added start with a committed list that has them, and an empty log. Those that the logs have left behind get the
  /// leader's state.
  mutating func admitAndCopy() throws {
    for position in replicas.indices {
      let replica = replicas[position]
      if history(of: replica) == nil {
        guard let list = promises.groups.filter({ $0[replica.id] != nil }).randomElement(using: &random)
        else { continue }
        replicas[position].lists = [(.zero, list)]
        promises.count("member joined")
        try start(position)
      } else if replica.core?.isLeftBehind(now: localTime(position)) == true, let leader, leader != position {
        try copyState(of: leader, to: position)
      }
    }
  }

  /// Replicas that were removed come back as new ones. They may have run until now, and asked for votes.
  private mutating func replaceRemoved() throws {
    guard let group = promises.groups.last else { return }
    for position in replicas.indices {
      let replica = replicas[position]
      guard history(of: replica) != nil, group[replica.id] == nil else { continue }
      guard founders.isVoter(replica.id) || promises.groups.contains(where: { $0[replica.id] != nil }) else {
        continue
      }
      promises.count("removed member replaced")
      try replace(position, by: ModelReplica(NodeID(replica.id.rawValue + 16)))
    }
  }

  /// The members of a healed group end their last change, and all of them have everything.
  mutating func settleMembers() throws {
    for _ in 0..<30 {
      try admitAndCopy()
      try run(until: now + .milliseconds(200))
    }
    guard let leader, let group = replicas[leader].core?.settledGroup else { return }
    guard !group.isJoint else { throw Violation("a joint change does not end: \(states)") }
    for replica in replicas where group[replica.id] != nil {
      guard replica.applied.rawValue == promises.committed.count,
        replica.lists.last?.group.version == group.version
      else {
        throw Violation("\(replica) does not catch up: \(states)")
      }
    }
  }
}
