import StreamDiffCore
import StreamDiffReplica

/// The time of day in a simulated group. One member's clock may be wrong by any amount, and jumps.
extension VirtualGroup {
  /// The time on a correct clock.
  var trueTime: KeyDeadline { ExpiryWorkload.epoch + simulation.now }

  /// What a member's process thinks of its clock now.
  func clockVerdict(of process: VirtualProcess) -> ClockVerdict? {
    process.clock.restart(at: simulation.now)
    return process.replica.clocks.read(now: process.time(at: simulation.now))?.verdict
  }

  /// The time from which a leader counts a TTL; `nil` if it refuses the write.
  mutating func origin(on leader: VirtualProcess) throws -> KeyDeadline? {
    guard let verdict = clockVerdict(of: leader) else { return nil }
    if verdict.standing == .disputed { expiry?.count(.disputedClock) }
    guard let origin = verdict.origin else {
      if case .outvoted = verdict.standing { expiry?.count(.outvotedLeader) }
      return nil
    }
    guard trueTime - origin <= ExpiryWorkload.clockBound else {
      throw Broken("a leader sets a deadline that is \(trueTime - origin) early")
    }
    return origin
  }

  mutating func jumpClock() {
    guard let position = expiry?.faulty else { return }
    setClock(of: position, ahead: ExpiryWorkload.wrongSkew(using: &random))
    if members[position].leads { expiry?.count(.clockJump) }
  }

  mutating func setClock(of position: Int, ahead skew: Duration) {
    expiry?.skews[position].withLock { $0 = skew }
  }

  /// Members tell each other their clocks twice a second. The reports are lost and late as messages are.
  mutating func reportClocks() {
    simulation.add(.clockReports, after: .milliseconds(500))
    for (sender, member) in members.enumerated() {
      guard let process = member.process, process.pauseEnd(after: simulation.now) == nil,
        let skew = expiry?.skews[sender].withLock({ $0 })
      else { continue }
      for receiver in members.indices
      where receiver != sender && !network.isCut(from: sender, to: receiver) && !happens(network.loss) {
        let delay = Duration.microseconds(50 + random.below(happens(network.delay) ? 1_000_000 : 1000))
        simulation.add(.clock(trueTime + skew, from: sender, to: receiver), after: delay)
      }
    }
  }

  mutating func arrive(_ time: KeyDeadline, _ from: Int, _ to: Int) {
    guard let receiver = members[to].process else { return }
    if let end = receiver.pauseEnd(after: simulation.now) {
      return simulation.add(.clock(time, from: from, to: to), after: end - simulation.now)
    }
    receiver.replica.clocks.heard(time, from: members[from].id, now: receiver.time(at: simulation.now))
  }
}
