import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Keys that are created, refreshed and expire in a simulated group whose clocks disagree.
extension VirtualGroup {
  private static let tokens = ExpiryWorkload.name

  package var expiryCounts: [ExpiryEvent: Int] { expiry?.counts ?? [:] }

  // MARK: Clients

  mutating func createToken() throws {
    guard let number = expiry?.writes.count, expiry?.hasEnded == false else { return }
    simulation.add(.createToken, after: .milliseconds(random.below(400)))
    if random.oneIn(25) { jumpClock() }
    guard let leader = anyLeader() else { return }
    guard leader.replica.store.featureLevel >= .deadlines else {
      return send(.featureLevel(.deadlines), to: leader)
    }
    guard try origin(on: leader) != nil else { return }
    expiry?.writes.append([])
    try writeToken(number, keepsValue: false, on: leader)
  }

  mutating func refreshToken(_ number: Int) throws {
    guard expiry?.hasEnded == false, let leader = anyLeader() else { return }
    try writeToken(number, keepsValue: random.oneIn(2), on: leader)
  }

  private mutating func writeToken(_ number: Int, keepsValue: Bool, on leader: VirtualProcess) throws {
    guard let time = try origin(on: leader) else { return }
    let life = Duration.milliseconds(1 + random.below(1500))
    let write = ExpiryWorkload.Write(deadline: random.oneIn(10) ? nil : time + life)
    let key = ExpiryWorkload.key(number)
    let batch = try ExpiryWorkload.batch(
      key, value: keepsValue ? nil : random.bytes(4), deadline: write.deadline)
    let former = expiry?.writes[number].last?.deadline
    do throws(ReplicaError) {
      try leader.replica.submit(.operations(batch), now: leader.time(at: simulation.now)) {
        [result = write.result, overdue = leader.replica.overdueKeys] answer in
        guard case .success(let applied) = answer else { return }
        let overtook = former != nil && overdue.oldest(in: Self.tokens) == former
        let tookEffect = applied.outcome == .applied(operations: 1, conflicts: [])
        result.withLock { $0 = tookEffect ? .applied(applied.index, overtookExpiry: overtook) : .noEffect }
      }
    } catch { return }
    simulation.schedule(leader)
    expiry?.writes[number].append(write)
    guard random.oneIn(2) else { return }
    // Most refreshes are still in flight at the deadline.
    let margin = Duration.microseconds(random.oneIn(3) ? random.below(400_000) - 200_000 : random.below(1000))
    simulation.add(.refreshToken(number), after: max(.zero, life - margin))
  }

  // MARK: Checks

  /// Checks the newest keys in a member's state.
  mutating func checkTokens(of position: Int) throws {
    guard var workload = expiry.take() else { return }
    defer { expiry = workload }
    guard !workload.hasEnded, let view = try members[position].process?.replica.store.view() else { return }
    for number in workload.writes.indices.suffix(12) { try workload.check(number, in: view, at: trueTime) }
  }

  mutating func countInterruptedExpiry(of position: Int) {
    guard members[position].leads,
      members[position].process?.replica.overdueKeys.oldest(in: Self.tokens) != nil
    else { return }
    expiry?.count(.leaderEnded)
  }

  /// In a healed group without clients, every key is as it should be, and none is a second late.
  mutating func checkSettledTokens(on leader: VirtualProcess) throws {
    guard var workload = expiry else { return }
    let time = trueTime
    defer { expiry = workload }
    let view = try leader.replica.store.view()
    for (number, writes) in workload.writes.enumerated() {
      if let deadline = try workload.check(number, in: view, at: time), time - deadline > .seconds(1) {
        throw Broken("a healed leader keeps token \(number) \(time - deadline) after its deadline")
      }
      for write in writes {
        switch write.result.withLock({ $0 }) {
        case .applied(_, overtookExpiry: true): workload.count(.overtakenExpiry)
        case .noEffect: workload.count(.lateRefresh)
        case .applied, .unknown: break
        }
      }
      guard case .applied? = writes.first?.result.withLock({ $0 }),
        let keyspace = view.keyspace(named: Self.tokens)
      else { continue }
      if try view.get(ExpiryWorkload.key(number), in: keyspace) == nil { workload.count(.expiry) }
    }
  }
}
