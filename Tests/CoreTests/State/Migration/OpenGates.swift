import StreamDiffCore

extension CutoverLimits {
  /// Limits that need no observation time, with 20 ms to freeze and 30 ms to align.
  static var immediate: Self {
    var limits = Self()
    limits.window = .zero
    limits.matches = 0
    limits.freeze = .milliseconds(20)
    limits.align = .milliseconds(30)
    return limits
  }
}

extension CoordinatorState {
  /// Reports the samples that open the gates of the shadow phase.
  mutating func sampleShadow(in phase: MigrationPhase, now: Duration) {
    sawPhase(phase, now: now)
    shadowRead(origin: .zero, destination: .zero, isProbe: true, now: now)
    measured(memory: 0, now: now)
  }

  /// A state whose gates are all open at time zero.
  static func ready(for record: MigrationRecord) -> Self {
    var state = Self(.default, record, now: .zero)
    state.limitsRequested(.immediate)
    state.beganFollowing(now: .zero)
    state.sampleShadow(in: record.phase, now: .zero)
    let round = state.beganRound(now: .zero)
    state.compared(.equal)
    state.endedRound(round, now: .zero)
    return state
  }
}

extension CoordinatorState.Comparison {
  static let equal = Self(groupRoot: SHA256.digest([1]), storeRoot: SHA256.digest([1]))
  static let different = Self(groupRoot: SHA256.digest([1]), storeRoot: SHA256.digest([2]))
}
