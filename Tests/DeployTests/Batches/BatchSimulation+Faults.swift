import StreamDiffCore
import StreamDiffDeploy

/// A random history of commands and faults.
extension BatchSimulation {
  /// - Parameter inspect: sees the fleet after each second.
  mutating func runHistory(seconds: Int, inspect: (Self) throws -> Void = { _ in }) throws {
    isRough = true
    for _ in 0..<seconds {
      if now >= noQuorumUntil, chance(group.rollout?.isInProgress == true ? 2 : 15) { try command() }
      if chance(6) { try fault() }
      try run(for: 1)
      try inspect(self)
    }
    isRough = false
    environment.schema = 0
    environment.behaviors = behaviors.mapValues { $0 == .migrates ? .works : $0 }
    for index in hosts.indices {
      if hosts[index].isLinkCut || hosts[index].site.record.hold != nil { latecomers.insert(index) }
      hosts[index].repair(now: now)
    }
    try finish()
    if group.rollout?.isHalted == true { try change { try $0.move(to: $0.named.version) } }
    try eventually(within: BatchHost.startTimeout * 2) { try $0.judgeEnd() }
    try change { try $0.move(to: $0.push()) }
    try eventually(within: .seconds(35)) { fleet in
      for host in fleet.hosts where host.isUp {
        let serves = host.running == fleet.group.named.version && host.serviceStart != nil
        try fleet.require(serves, "a fix misses \(host.name)")
      }
    }
  }

  private mutating func eventually(within time: Duration, _ rule: (Self) throws -> Void) throws {
    let end = now + time
    while now < end, (try? rule(self)) == nil { try run(for: 5) }
    try rule(self)
  }

  private func judgeEnd() throws {
    let named = group.named.version
    for (index, host) in hosts.enumerated()
    where host.isUp && host.site.activated != nil && !damaged.contains(index) {
      // The host may not switch back to a withdrawn version that was unhealthy, nor to one that its `--check` refuses.
      let good = host.site.activated?.offer.content.version ?? 0
      if good > named, leftUnhealthy[index] == good, behaviors[named] == .failsCheck {
        let status = currentStatus
        let listed = status.machines.filter { $0.held.report.name == host.name }
        try require(
          listed.contains { status.problem(of: $0) != nil }, "\(host.name) is stuck, and raises no alarm")
        continue
      }
      try require(
        !host.machine.live.isOnTrial || host.running == named, "\(host.name) keeps a dropped candidate")
    }
    guard behaviors[named, default: .works] == .works else { return }
    for host in hosts where host.isUp {
      let rejections = host.site.record.failures.rejections + [host.site.record.rejection].compactMap(\.self)
      guard !rejections.contains(where: { $0.content.version == named }) else { continue }
      try require(
        host.running == named && host.serviceStart != nil,
        "\(host.name) does not serve the channel's v\(named)")
      try require(host.site.activated == host.site.current, "the trial of \(host.name) does not end")
    }
  }

  private mutating func pick<Choice>(_ choices: Choice...) -> Choice {
    choices.randomElement(using: &random)!
  }

  private mutating func command() throws {
    let policy = BatchPolicy(
      size: pick(.machines(1), .machines(1), .machines(2), .percent(40)), bake: .seconds(pick(0, 5, 8)),
      timeout: Self.timeout, maximumFailures: pick(0, 0, 0, 1))
    let behavior: ServiceBehavior = pick(
      .works, .works, .works, .works, .failsCheck, .doesNotStart, .crashes(after: .seconds(5)),
      .crashes(after: .seconds(25)), .neverHealthy, .migrates, .migrates)
    let named = group.named.version
    let rollout = group.rollout
    switch Int.random(in: 0..<14, using: &random) {
    case 0, 1:
      try change { try $0.move(to: nil) }
      try require(rollout == nil || group.named.version == named, "a rollback has left the good version")
      try require(group.rollout?.candidate == nil, "a rollback has kept the candidate")
    case 2, 3, 4: try change { try $0.rollBack(to: nil, policy) }
    case 5, 6, 7:
      let number = try chance(30) ? named : group.push()
      if number != named { behaviors[number] = behavior }
      try change { try $0.move(to: number) }
      try require(group.rollout?.holdsMachines != true, "a rollout has outlived a move")
    case 8:
      if let rollout, rollout.phase == .dropped {
        try change { try $0.release(rollout.content.version, policy) }
      }
    case _ where rollout?.hasHaltedReturn == true:
      let number = try group.push()
      behaviors[number] = behavior
      var fix = policy
      fix.nextChannel = .stable
      try change { try $0.rollBack(to: number, fix) }
    default:
      try release(behavior, policy)
      try require(rollout?.isRunning != true || group.rollout == rollout, "a second release has not waited")
    }
  }

  private mutating func fault() throws {
    let index = hosts.indices.randomElement(using: &random)!
    switch Int.random(in: 0..<20, using: &random) {
    case 0, 1, 2: elect(after: .seconds(pick(0, 2, 10)))
    case 3, 17: incompleteUntil = now + .seconds(pick(5, 20, 120, 120))
    case 4: addHost()
    case 5: addHost(named: chance(50) ? hosts[index].name : nil)
    case 6: hosts[index].isDead = true
    case 7:
      hosts[index].hasEnded = true
      try report(index)
    case 8, 9: hosts[index].service.isSick.toggle()
    case 10, 11: environment.databaseDownUntil = now + .seconds(pick(1, 6, 6, 45))
    case 12:
      latecomers.insert(index)
      hosts[index].isLinkCut.toggle()
    case 13: hosts[index].refusesVersions = chance(50)
    case 14, 15: damageDisk(of: index)
    case 16:
      latecomers.insert(index)
      hosts[index].service.reboot(now: now)
      hosts[index].restart(now: now)
    default:
      latecomers.insert(index)
      hosts[index].restart(now: now)
    }
  }

  private mutating func damageDisk(of index: Int) {
    damaged.insert(index)
    var trees = hosts[index].trees
    switch Int.random(in: 0..<3, using: &random) {
    case 0: trees.isFull.toggle()
    case 1: trees.edit(using: &random)
    default: trees.removeGoodTree(of: hosts[index].site)
    }
    hosts[index].trees = trees
  }
}
