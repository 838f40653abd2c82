import StreamDiffCore
import Testing

@Suite("Raft, crashes that are noticed at once")
struct CrashSimulationTests {
  /// Runs `body` on settled groups whose election timeout is five seconds.
  private func check(replicas: Int, _ body: (inout SimulatedGroup, _ leader: Int) throws -> Void) {
    for seed in RaftSimulationTests.seeds.prefix(200) {
      do {
        var group = try SimulatedGroup(
          replicas: replicas, timers: RaftTimers(election: .seconds(5)), seed: seed)
        try body(&group, group.awaitLeader(within: .seconds(40)))
      } catch {
        Issue.record("\(error); replay: STREAMDIFF_SEED=\(seed) tools/test CrashSimulationTests")
        return
      }
    }
  }

  @Test("a killed leader has a successor soon, whichever logs are longest", arguments: [3, 5])
  func kills(replicas: Int) {
    check(replicas: replicas) { group, first in
      var leader = first
      for _ in 0..<10 {
        for other in 0..<replicas where group.happens(2) { group.cutLink(from: leader, to: other) }
        try group.write(at: leader)
        try group.kill(leader)
        leader = try group.awaitLeader(within: .milliseconds(replicas == 3 ? 200 : 500))
        try group.heal()
        try group.run(until: group.now + .seconds(6))
      }
    }
  }

  @Test(
    "members that notice a crash together take turns, so the first wins the next term", arguments: [3, 5])
  func turns(replicas: Int) {
    check(replicas: replicas) { group, old in
      let term = group.replicas[old].core?.status.term
      try group.kill(old, spread: 0)
      try group.run(until: group.now + .milliseconds(7))
      let candidates = group.replicas.indices.filter { group.replicas[$0].core?.status.role == .candidate }
      let new = try group.awaitLeader(within: .milliseconds(40))
      guard candidates == [new], group.replicas[new].core?.status.term == term?.next else {
        throw Violation("replicas \(candidates) stood for election at once: \(group.states)")
      }
    }
  }

  @Test("an election and its first entry go on as soon as a missing connection is back")
  func lateConnections() {
    check(replicas: 3) { group, old in
      func reconnect() throws {
        try group.run(until: group.now + .milliseconds(550))
        try group.heal()
        try group.crash(old)
        for member in 0..<3 where member != old { group.report(.restored, of: 3 - old - member, to: member) }
      }
      group.isolate((old + 1) % 3)
      try group.kill(old, spread: 0)
      try reconnect()
      let leader = try group.awaitLeader(within: .milliseconds(60))
      group.isolate(leader)
      let entry = try group.write(at: leader)
      try reconnect()
      try group.run(until: group.now + .milliseconds(40))
      guard group.replicas[leader].applied == entry?.index else {
        throw Violation("the entry waits: \(group.states)")
      }
    }
  }

  @Test("slow disks do not make the turns interrupt each other for long", arguments: [50, 400])
  func slowDisks(milliseconds: Int) {
    check(replicas: 3) { group, leader in
      group.faults.slowSync = 1
      group.faults.slowness = .milliseconds(milliseconds)
      try group.kill(leader)
      _ = try group.awaitLeader(within: .milliseconds(milliseconds * 10))
    }
  }

  @Test("a leader that a quorum hears survives resets and false refusals", arguments: [3, 5])
  func falseAlarms(replicas: Int) {
    check(replicas: replicas) { group, leader in
      let term = group.replicas[leader].core?.status.term
      for _ in 0..<20 {
        let followers = (0..<replicas).filter { $0 != leader }.shuffled(using: &group.random)
        for follower in followers.prefix(replicas / 2) {
          if group.happens(4) { try group.kill(follower) } else { group.reject(follower, at: leader) }
        }
        group.resetConnections(of: leader)
        try group.run(until: group.now + .milliseconds(Int.random(in: 1...2000, using: &group.random)))
        try group.heal()
        try group.run(until: group.now + .milliseconds(150))
        guard group.replicas.allSatisfy({ $0.core?.status.term == term }), group.leader == leader else {
          throw Violation("a leader that a quorum hears was deposed: \(group.states)")
        }
      }
    }
  }
}

extension SimulatedGroup {
  /// Returns the next leader, once the others have heard it.
  fileprivate mutating func awaitLeader(within limit: Duration) throws -> Int {
    let end = now + limit
    while now < end {
      try run(until: now + .milliseconds(5))
      guard let leader else { continue }
      try run(until: now + .milliseconds(50))
      return leader
    }
    throw Violation("no leader within \(limit): \(states)")
  }
}
