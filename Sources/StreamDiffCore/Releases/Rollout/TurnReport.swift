/// The part of a machine's report that concerns rollouts in batches. A machine that cannot take turns has none.
///
/// A machine's place in the order is a hash of its name and its token. The highest bit is clear if it was unhealthy or
/// held when the phase began, so those machines go first.
package struct TurnReport: Hashable, Sendable {
  /// How far the machine has come towards the version of a phase. In the order of rollout.proto.
  package enum Standing: String, NumberedCase, Sendable {
    case preparing, ready, switching, baking, done, failed
  }

  /// Set in the place of a healthy machine, so that the others go first.
  private static let healthyBit: UInt64 = 1 << 63
  private static let quickStep: Duration = .milliseconds(250)

  /// Orders the machines. It stays the same within a phase, unless the process restarts.
  package var place: UInt64
  /// The phase that `standing` describes; zero outside a rollout.
  package var phaseStart: LogIndex = .zero
  package var standing: Standing = .preparing
  /// Why the machine has failed.
  package var reason: String = ""
  /// Whether the service is down for another reason than this phase's switch.
  package var isAlreadyDown: Bool = false
  /// Whether the service has started on the phase's version since the phase began.
  package var hasStarted: Bool = false

  package init(place: UInt64) { self.place = place }

  /// - Parameter name: clones have the same one, and so switch together.
  package init(of name: String, isHealthy: Bool) {
    place = SHA256.digest(Array(name.utf8)).shortened & ~Self.healthyBit
    if isHealthy { place |= Self.healthyBit }
  }

  /// How long a machine may keep this change to itself; `nil` if the leader may be waiting for it. A quick step then costs
  /// the group no report of its own.
  package func delay(after sent: TurnReport?) -> Duration? {
    guard let sent, sent.place == place, sent.standing != .failed else { return nil }
    if phaseStart == .zero { return RolloutLimits.repetition }
    if isAlreadyDown, !sent.isAlreadyDown { return nil }
    return [.preparing, .switching].contains(standing) ? Self.quickStep : nil
  }

  /// Where the machine would be if its health changed before it learns of the phase.
  var otherPlace: UInt64 { place ^ Self.healthyBit }
  /// Identifies the machine whatever its health.
  var key: UInt64 { place & ~Self.healthyBit }
}

extension MachineReport {
  /// `nil` outside a rollout in batches.
  package var standing: TurnReport.Standing? { turn?.phaseStart == .zero ? nil : turn?.standing }
}

/// A rollout in batches as a status shows it.
package struct BatchProgress: Hashable, Sendable {
  package let rollout: BatchRollout
  /// Counts the connected machines that know of the present phase.
  package var counts: [TurnReport.Standing: Int] = [:]

  package init(_ rollout: BatchRollout) { self.rollout = rollout }

  package var machines: Int { counts.values.reduce(0, +) }

  /// Such as "batch 2 of 12, baking for 30s"; `nil` unless the rollout is in progress.
  package var activity: String? {
    guard rollout.isInProgress else { return nil }
    let cursor = rollout.cursor
    guard cursor.batch > 0 else { return rollout.isDropped ? "rolling back" : "waiting for the first batch" }
    let batch = "batch \(cursor.batch) of \(cursor.batches)"
    if rollout.isDropped { return "returning, \(batch)" }
    // The machines do not know that the leader bakes a fix.
    let isBaking =
      rollout.bake > .zero && (counts[.baking] != nil || rollout.isFix) && counts[.switching] == nil
    return isBaking ? "\(batch), baking for \(TimeSpan(rollout.bake))" : batch
  }

  /// One line for people. The text is untrusted.
  package var summary: String {
    let progress = activity.map { "\($0); \(counts[.done] ?? 0) of \(machines) done" } ?? ""
    let reason = rollout.haltReason ?? ""
    switch rollout.phase {
    case .advancing: return "rolling out \(rollout.content.name), \(progress)"
    case .rollingBack where rollout.isFix: return "moving to \(rollout.content.name), \(progress)"
    case .rollingBack: return "rolling back to \(rollout.content.name), \(progress)"
    case .returning where rollout.isHalted: return "\(reason); the rollback has halted"
    case .returning: return "\(reason); \(progress)"
    case .dropped: return "\(reason); the channel has not moved"
    case .halted: return "\(reason); the \(rollout.isFix ? "move" : "rollback") has halted"
    }
  }

  mutating func count(_ held: HeldReport) {
    guard let turn = held.report.turn, turn.phaseStart == rollout.phaseStart, held.isLiveFollower else {
      return
    }
    counts[turn.standing, default: 0] += 1
  }
}
