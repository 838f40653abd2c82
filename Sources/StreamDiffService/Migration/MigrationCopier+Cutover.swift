import Logging
import StreamDiffCore
import StreamDiffStores

/// Performs the steps of a `Cutover`. It runs on the copier's task, so no copied batch is in flight when the owner
/// changes.
extension MigrationCopier {
  /// Tries once to change the owner, if the gates are still open with everything up to a barrier copied.
  func changeOwner(to side: MigrationSide) async throws {
    do {
      try await checkStore(within: .seconds(1))
      try await synchronize(toBarrier: true)
      let record = try link.check()
      guard record.owner != side else { return }
      let cutover = try Cutover(record, progress.current, pushes: progress.pushes, now: now)
      try await task(side == record.plan.origin ? .rollback : .cutover) {
        let timing = try await drive(cutover)
        progress.report { $0.switched(in: timing) }
        keyspace.log(
          timing.switch > CutoverLimits.switchTime ? .warning : .notice,
          "the \(side) owns the data; writes waited \(CutoverEvidence.text(timing.pause)), of which the switch took "
            + CutoverEvidence.text(timing.switch))
      }
    } catch {
      progress.report { $0.aborted(because: "\(error)") }
      keyspace.log(.warning, "the switch to the \(side) was aborted: \(error)")
      guard error is Cutover.Abort else { throw error }
    }
  }

  /// - Throws: the error of the first step that failed, or else the cutover's reason to abort.
  private func drive(_ initial: Cutover) async throws -> MigrationStatus.Timing {
    var cutover = initial
    var failure: (any Error)?
    while true {
      if case .end(let result) = cutover.step {
        if let failure { throw failure }
        return try result.get()
      }
      let watchdog = cutover.watchdog.map { arm($0) }
      defer { watchdog?.cancel() }
      let event: Cutover.Event
      do { event = try await perform(cutover.step) } catch {
        failure = failure ?? error
        event = .failed("\(error)")
      }
      cutover.receive(event, progress.current, now: now)
    }
  }

  private func perform(_ step: Cutover.Step) async throws -> Cutover.Event {
    switch step {
    case .commit(let action): return try await link.commitCutover(action)
    case .drain: return .drained(isSettled: await link.drain())
    case .align: try await synchronize(toBarrier: true)
    case .checkStore(let timeout):
      try await checkStore(within: timeout)
      try link.check()
    case .end: break
    }
    return .completed
  }

  private func arm(_ watchdog: Cutover.Watchdog) -> Task<Void, any Error> {
    let deadline = ContinuousClock.now + (watchdog.deadline - now)
    return Task { [link] in
      try await Task.sleep(until: deadline)
      _ = try await link.commitCutover(watchdog.action)
    }
  }

  private func checkStore(within timeout: Duration) async throws {
    do {
      try await link.prover.prove()
      try await link.store.prepareSwitch(within: timeout)
    } catch let error as StoreError where error.code == .unavailable {
      throw Cutover.Abort(error.detail)
    }
    if link.prover.mayEvict, try link.check().owner == .group {
      throw Cutover.Abort("\(link.store.address) evicts keys: set its maxmemory-policy to noeviction")
    }
  }
}

extension StoreLink {
  /// A thaw that cannot be committed ends the epoch, so that the claim of the next one ends the freeze.
  fileprivate func commitCutover(_ action: MigrationAction) async throws -> Cutover.Event {
    do {
      return .committed(at: try await commit(action))
    } catch is MigrationSuperseded {
      return .refused
    } catch {
      if case .thaw = action { end(because: error) }
      throw error
    }
  }
}
