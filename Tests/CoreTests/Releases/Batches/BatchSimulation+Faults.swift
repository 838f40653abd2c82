import StreamDiffCore

/// A random history of commands and faults.
extension BatchSimulation {
  mutating func runHistory(seconds: Int) throws {
    isRough = true
    for _ in 0..<seconds {
      if now >= noQuorumUntil, chance(group.rollout?.isRunning == true ? 2 : 15) { try command() }
      if chance(5) { fault() }
      try run(for: 1)
    }
    isRough = false
    for index in hosts.indices { hosts[index].isCutOff = false }
    try finish()
    if group.rollout?.phase == .halted { try change { try $0.move(to: nil) } }
    try finish()
    let named = group.named.version
    for host in hosts where host.isUp && host.site.activated != nil {
      try require(!host.machine.isOnTrial || host.running == named, "\(host.name) keeps a dropped candidate")
    }
    guard behaviors[named, default: .works] == .works else { return }
    for host in hosts where host.isUp && host.site.record.rejection?.content.version != named {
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
      .crashes(after: .seconds(25)))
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
    default:
      try release(behavior, policy)
      try require(rollout?.isRunning != true || group.rollout == rollout, "a second release has not waited")
    }
  }

  private mutating func fault() {
    let index = hosts.indices.randomElement(using: &random)!
    switch Int.random(in: 0..<12, using: &random) {
    case 0, 1, 2: elect(after: .seconds(pick(0, 2, 10)))
    case 3: incompleteUntil = now + .seconds(pick(5, 20, 120))
    case 4: addHost()
    case 5: addHost(named: chance(50) ? hosts[index].name : nil)
    case 6: hosts[index].isDead = true
    case 7:
      hosts[index].hasEnded = true
      report(index)
    case 8: hosts[index].isCutOff.toggle()
    default:
      latecomers.insert(index)
      hosts[index].restart(now: now)
    }
  }
}
