import StreamDiffCore
@testable import CoreSupport

/// Maintains the real `StoreProof` as `StoreProver` does. A run whose store has no faults leaves it out.
extension MigrationSimulation {
  struct Prover {
    /// As committed.
    var proof: StoreProof?
    var incarnation: String?
    var rounds: UInt64 = 0
    var isRunning = false
    var hasFailed = false
    /// Callers that share the next round.
    var waiting: [(Bool) -> Void] = []
  }

  /// Commits the epoch's first proof, after which the log refuses those of older epochs.
  func beginProof(by leader: Coordinator, after previous: LogIndex, then: @escaping () -> Void) {
    guard hasStoreFaults else { return then() }
    let controls = group.store.controls
    let proof = StoreProof(continuing: controls.storeProof(of: .default), leader.record, after: previous)
    commit(proof, replacing: controls[StoreProof.key(of: .default)], by: leader) { [self] isCommitted in
      if isCommitted { then() } else { endEpoch(of: leader) }
    }
  }

  /// - Parameter then: gets whether the log has a mark that follows every request which the store answered before the call.
  func prove(by leader: Coordinator, then: @escaping (Bool) -> Void) {
    guard hasStoreFaults else { return then(true) }
    leader.prover.waiting.append(then)
    if !leader.prover.isRunning { runRound(by: leader) }
  }

  private func runRound(by leader: Coordinator) {
    let callers = exchange(&leader.prover.waiting, with: [])
    leader.prover.isRunning = true
    advanceMark(by: leader) { [self] isProved in
      if !isProved { endEpoch(of: leader) }
      for caller in callers { caller(isProved) }
      leader.prover.isRunning = false
      if !leader.prover.waiting.isEmpty { runRound(by: leader) }
    }
  }

  private func advanceMark(by leader: Coordinator, then: @escaping (Bool) -> Void) {
    leader.prover.rounds += 1
    let next = StoreMark(
      token: leader.record.fencingToken(for: leader.writes.epoch), count: leader.prover.rounds)
    later { [self] in
      guard let proof = leader.prover.proof, !leader.prover.hasFailed, !isFenced(leader) else {
        return then(false)
      }
      let held = store.raiseMark(from: proof.mark, to: next)
      after(1) { [self] in
        let seen = StoreObservation(
          marks: omitted == .marks ? [] : [held], isAdvanced: true,
          incarnation: omitted == .incarnations ? "" : store.incarnation,
          servers: omitted == .evictionCounters ? [] : [store.server])
        let verdict = proof.verdict(
          on: seen, since: leader.prover.incarnation, token: next.token, owner: leader.record.owner)
        leader.prover.incarnation = leader.prover.incarnation ?? seen.incarnation
        verdicts.insert(verdict)
        switch verdict {
        case .continuous:
          commit(proof.recording(seen, advancedTo: next), replacing: proof.encode(), by: leader, then: then)
        case .broken where leader.record.owner == .store:
          leader.prover.hasFailed = true
          propose(.suspend(.storeReplaced), by: leader) { _ in then(false) }
        case .broken, .interrupted, .replica, .superseded: then(false)
        }
      }
    }
  }

  private func commit(
    _ proof: StoreProof, replacing expected: [UInt8]?, by leader: Coordinator, then: @escaping (Bool) -> Void
  ) {
    later { [self] in
      let update = ControlUpdate(key: StoreProof.key(of: .default), expected: expected, value: proof.encode())
      if case .refused = group.apply(.control(update)) { return then(false) }
      leader.prover.proof = proof
      then(true)
    }
  }
}
