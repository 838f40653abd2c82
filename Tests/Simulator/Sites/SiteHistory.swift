import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// What happens to a group on two sites. At the end of each history all hosts reach each other, and one group must serve.
package enum SiteHistory: CaseIterable, Sendable {
  case lost, frozen, cutOneWay, twoSurvivors, removedMember, eastAgain, drill, random
  case staleSurvivor, stoppedSuccessor, removedSuccessor, clone

  /// - Throws: `Broken` if a rule does not hold.
  package func run(seed: Seed) throws {
    let sites = try SiteGroup(seed: seed.number)
    try sites.awaitWrites(in: sites.first)
    let expected: GroupID? =
      switch self {
      case .lost: try sites.loseEast()
      case .frozen: try sites.freezeEast()
      case .cutOneWay: try sites.cutOneWay()
      case .twoSurvivors: try sites.forceTwoSurvivors()
      case .removedMember: try sites.forceRemovedMember()
      case .eastAgain: try sites.forceEastAgain()
      case .drill: try sites.drill()
      case .random: try sites.forceAtRandom()
      case .staleSurvivor: try sites.forceStaleSurvivor()
      case .stoppedSuccessor: try sites.stopSuccessor()
      case .removedSuccessor: try sites.removeSuccessor()
      case .clone: try sites.forceClone()
      }
    try sites.settle(expecting: expected)
  }
}

extension SiteGroup {
  fileprivate func loseEast() throws -> GroupID? {
    for host in east + west { stop(host) }
    let survivor = try force(west[0])
    try awaitWrites(in: survivor)
    freshWrites = [:]
    for host in east { try start(host) }
    try run(until: "the east's fence") { east.allSatisfy(\.isFenced) }
    try require(freshWrites[first] == nil, "the east has served before it asked")
    isolate(east)
    for host in east { try start(host) }
    try require(east.allSatisfy(\.isFenced), "a restart has lifted the fence")
    return survivor
  }

  fileprivate func freezeEast() throws -> GroupID? {
    for host in east { freeze(host, for: .seconds(8)) }
    try run(for: .seconds(2))
    let survivor = try force(west[0])
    freshWrites = [:]
    try run(until: "the east's fence") { east.allSatisfy(\.isFenced) }
    try require(freshWrites[first] == nil, "the east has served after its pause, before it asked")
    return survivor
  }

  fileprivate func cutOneWay() throws -> GroupID? {
    cut(from: east, to: west)
    try requireRefusal(toForce: west[0]) { if case .quorum = $0 { true } else { false } }
    cut(from: west, to: east)
    let survivor = try force(west[0])
    try awaitWrites(in: survivor)
    heal()
    cut(from: east, to: west)
    try run(until: "the survivor's alarm") { west[0].fence?.stragglers.count == east.count }
    try run(until: "a client that refuses the east") { rememberedRefusals > 0 }
    heal()
    cut(from: west, to: east)
    // One member that reaches the survivor is enough.
    cut(from: Array(east.dropFirst()), to: west)
    try run(until: "the east's fence") { east.allSatisfy(\.isFenced) }
    return survivor
  }

  fileprivate func forceTwoSurvivors() throws -> GroupID? {
    for host in east + west { stop(host) }
    let one = try force(west[0])
    try requireRefusal(toForce: west[1]) { if case .superseded = $0 { true } else { false } }
    try awaitWrites(in: one)
    isolate([west[1]])
    let other = try force(west[1])
    try run(for: .seconds(2))
    return west[1].skew >= west[0].skew ? other : one
  }

  fileprivate func forceRemovedMember() throws -> GroupID? {
    let removed = west[1]
    stop(removed)
    try remove(removed)
    try run(for: .seconds(1))
    try requireRefusal(toForce: removed) { if case .removed = $0 { true } else { false } }
    isolate([removed])
    let group = try force(removed)
    try run(until: "a leader of the removed member's group") { freshWrites[group] != nil }
    try run(for: .seconds(1))
    try require(acknowledgedKeys(in: group).isEmpty, "a client that knew of the removal has followed")
    return first
  }

  fileprivate func forceEastAgain() throws -> GroupID? {
    isolate(west)
    let mistake = try force(west[0])
    try awaitWrites(in: mistake)
    heal()
    try run(until: "the east's fence") { east.allSatisfy(\.isFenced) }
    let host = east[random.below(east.count)]
    try requireRefusal(toForce: host) { if case .superseded = $0 { true } else { false } }
    return try force(host, naming: mistake)
  }

  /// The copy claims the address of its original, which is down, and is forced while it reaches nobody.
  fileprivate func drill() throws -> GroupID? {
    stop(west[1])
    let host = copy(west[1])
    isolate([host])
    try force(host)
    heal()
    try run(until: "the copy's calls") { host.fence?.stragglers.isEmpty == false }
    return first
  }

  fileprivate func forceStaleSurvivor() throws -> GroupID? {
    stop(west[0])
    try awaitWrites(in: first)
    for host in east { stop(host) }
    try run(for: .seconds(1))
    let newer = ForcePlan.Refusal.newerLog(west[1].entry.node, address: west[1].address)
    try requireRefusal(toForce: west[0], comparesLogs: true) { $0 == newer }
    try start(west[0])
    return try force(west[1], comparesLogs: true)
  }

  /// The clients follow the west, which is stopped before the east hears of it.
  fileprivate func stopSuccessor() throws -> GroupID? {
    isolate(west)
    let mistake = try force(west[0])
    try awaitWrites(in: mistake)
    for host in west { stop(host) }
    heal()
    try run(until: "the east's alarm") { east.contains(where: isRefused) }
    try require(!east.contains(where: \.isFenced), "a client has fenced the east")
    for host in east { stop(host) }
    let logs = try east.map { (host: $0, last: try lastEntry(of: $0)) }
    guard let host = logs.max(by: { ($0.last.term, $0.last.index) < ($1.last.term, $1.last.index) })?.host
    else { throw Broken("the east has no host") }
    var group = try force(host, comparesLogs: true)
    try run(until: "the clients' answer") { isRefused(host) || !acknowledgedKeys(in: group).isEmpty }
    if isRefused(host) {
      // The two forced groups are siblings, which the clocks order. The alarm comes back, and its command then always wins.
      try require(host.skew < west[0].skew, "the clients refuse a later forcing")
      group = try force(host, comparesLogs: true)
    }
    try awaitWrites(in: group)
    try requireWrites(of: first, on: host)
    return group
  }

  /// The east removes the forced member while the two sites are apart.
  fileprivate func removeSuccessor() throws -> GroupID? {
    stop(west[1])
    isolate(west)
    let host = west[0]
    let successor = try force(host)
    try awaitWrites(in: successor)
    try remove(host, in: east)
    heal()
    try run(until: "the west's fence") { host.isFenced }
    try awaitWrites(in: first)
    let printed = host.fence?.succession.idToForce(successor)
    try requireRefusal(toForce: host) { if case .unfenceable = $0 { true } else { false } }
    for host in east { stop(host) }
    let group = try force(host, naming: printed, comparesLogs: true)
    try awaitWrites(in: group)
    try requireWrites(of: successor, on: host)
    return group
  }

  /// A client saves a failover for the sites that the server names, so those of a clone must be others.
  fileprivate func forceClone() throws -> GroupID? {
    let originals = Set(hosts.map { GroupSuccession.site(at: $0.address) })
    stop(west[1])
    let host = clone(west[1])
    try start(west[1])
    let rehearsal = try force(host)
    try run(until: "a leader of the clone") { host.leads }
    let known = host.fence?.succession ?? GroupSuccession()
    try require(known.successor(of: first)?.group == rehearsal, "the clone has not failed over")
    try require(
      known.sites.count == 5 && originals.isDisjoint(with: known.sites), "it names the original's sites")
    try awaitWrites(in: first)
    stop(host)
    for host in east + west { stop(host) }
    let survivor = try force(west[0])
    try require(west[0].fence?.succession.sites == originals.sorted(), "a failover omits a site")
    return survivor
  }

  fileprivate func forceAtRandom() throws -> GroupID? {
    for _ in 0..<12 {
      let host = hosts[random.below(hosts.count)]
      switch random.below(6) {
      case 0: heal()
      case 1: isolate([host])
      case 2: cut(from: hosts, to: [host])
      case 3: try start(host)
      default:
        let named = random.oneIn(2) ? host.fence?.successor?.group : nil
        do { try force(host, naming: named) } catch is ForcePlan.Refusal { try start(host) }
      }
      try run(for: .milliseconds(100 + random.below(1500)))
    }
    return nil
  }

  /// Heals the network, starts all hosts, and checks that one group serves all clients.
  fileprivate func settle(expecting expected: GroupID?) throws {
    heal()
    for host in east + west where host.process == nil { try start(host) }
    let serving = { Set((self.east + self.west).filter { !$0.isFenced }.compactMap(\.fence?.group)) }
    // Every member asks all others again in this time.
    try run(for: .seconds(10))
    guard serving().count == 1, let group = serving().first else { throw Broken("these serve: \(serving())") }
    try require(group == expected ?? group, "the wrong group serves")
    try awaitWrites(in: group)
    try require(!hosts.contains { $0.isFenced && $0.leads }, "a fenced member leads")
    guard let leader = (east + west).first(where: \.leads) else { throw Broken("nobody leads") }
    try requireWrites(of: group, on: leader)
  }

  private func requireWrites(of group: GroupID, on host: Host) throws {
    for key in acknowledgedKeys(in: group) {
      guard case .found? = try host.process?.replica.store.get(key, in: .default) else {
        throw Broken("an acknowledged write is lost")
      }
    }
  }

  /// Waits until all clients use a group, and every running member of it has some of their writes.
  fileprivate func awaitWrites(in group: GroupID) throws {
    let before = acknowledgedKeys(in: group).count
    try run(until: "the clients' writes to group \(group)") {
      acknowledgedKeys(in: group).count > before + 10 && clients.allSatisfy { $0.followed?.group == group }
    }
  }

  private func requireRefusal(
    toForce host: Host, comparesLogs: Bool = false, _ isExpected: (ForcePlan.Refusal) -> Bool
  ) throws {
    do { try force(host, comparesLogs: comparesLogs) } catch let refusal as ForcePlan.Refusal {
      return try require(isExpected(refusal), "another refusal: \(refusal)")
    }
    throw Broken("\(host.address) was forced")
  }

  private func require(_ condition: Bool, _ fault: @autoclosure () -> String) throws {
    guard condition else { throw Broken(fault()) }
  }
}
