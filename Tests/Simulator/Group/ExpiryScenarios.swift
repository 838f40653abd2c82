import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// An interruption after which clients must get a chance to refresh their keys.
package enum Outage: CaseIterable, Sendable {
  case powerCutOfAll, pauseOfAll, pauseOfFollowers, partition
}

/// Single faults in a group that is otherwise healthy.
extension VirtualGroup {
  private static let service = Array("service".utf8)

  /// A client refreshes a TTL of 3 s every second, and needs 2 s to find the group again after an outage of 8 s.
  /// - Returns: whether its key has survived.
  package mutating func refreshesThrough(_ outage: Outage) throws -> Bool {
    let first = try startService(ttl: .seconds(3))
    let end = simulation.now + .seconds(8)
    for position in members.indices {
      switch outage {
      case .powerCutOfAll:
        self.end(position, losesPower: true)
        simulation.add(.start(position), after: .seconds(8))
      case .pauseOfAll: members[position].process?.pause(until: end)
      case .pauseOfFollowers: if position != first { members[position].process?.pause(until: end) }
      case .partition: for other in members.indices { network.cut(from: position, to: other) }
      }
    }
    try run(for: .seconds(8)) { _ in false }
    network.join()
    try run(for: .seconds(30)) { $0.servingLeader != nil }
    try run(for: .seconds(2)) { _ in false }
    for _ in 0..<10 {
      try writeService(ttl: .seconds(3), keepsValue: true)
      try run(for: .seconds(1)) { _ in false }
    }
    return hasService
  }

  /// Kills all members 2 s after each election, so that none remembers how long a key has waited.
  /// - Returns: the number of terms until a due key is deleted; `nil` if 30 do not suffice.
  package mutating func termsUntilExpiry() throws -> Int? {
    _ = try startService(ttl: .seconds(1))
    for term in 1...30 {
      for position in members.indices { end(position, losesPower: false) }
      for position in members.indices { try start(position) }
      try run(for: .seconds(30)) { $0.servingLeader != nil }
      try run(for: .seconds(2)) { _ in false }
      if !hasService { return term }
    }
    return nil
  }

  /// Makes the leader's clock jump while a key has an hour to live.
  /// - Returns: whether the key is still there after 20 s, and whether that member still leads.
  package mutating func survivesJump(by jump: Duration, withoutFollower: Bool) throws -> (
    hasKey: Bool, stillLeads: Bool
  ) {
    let first = try startService(ttl: .seconds(3600))
    if withoutFollower {
      end((first + 1) % members.count, losesPower: false)
      try run(for: .seconds(5)) { _ in false }
    }
    setClock(of: first, ahead: jump)
    try run(for: .seconds(20)) { _ in false }
    return (hasService, members[first].leads)
  }

  private var servingLeader: VirtualProcess? { members.compactMap(\.process).first { $0.replica.leads } }

  private var hasService: Bool {
    members.compactMap(\.process).contains {
      if case .found? = try? $0.replica.store.get(Self.service, in: ExpiryWorkload.name, blocking: true) {
        true
      } else {
        false
      }
    }
  }

  /// Stops the random clients, corrects all clocks, and writes the key on a leader that has led for a while.
  /// - Returns: the leader's position.
  private mutating func startService(ttl: Duration) throws -> Int {
    expiry?.hasEnded = true
    stopsClients = true
    for position in members.indices { setClock(of: position, ahead: .zero) }
    try run(for: .seconds(10)) { _ in false }
    guard let leader = servingLeader else { throw Broken("a group without faults has no leader") }
    send(.featureLevel(.deadlines), to: leader)
    try run(for: .milliseconds(200)) { _ in false }
    try writeService(ttl: ttl, keepsValue: false)
    try run(for: .milliseconds(200)) { _ in false }
    guard hasService else { throw Broken("a group without faults takes no deadline") }
    return Int(leader.number & 7)
  }

  private mutating func writeService(ttl: Duration, keepsValue: Bool) throws {
    guard let leader = servingLeader, let deadline = try origin(on: leader).map({ $0 + ttl }) else { return }
    let batch = try ExpiryWorkload.batch(Self.service, value: keepsValue ? nil : [], deadline: deadline)
    send(.operations(batch), to: leader)
  }
}
