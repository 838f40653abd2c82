import Logging
import StreamDiffCore
import StreamDiffStores

/// A cutover runs on the copier's task, so no copied batch is in flight when the owner changes.
extension MigrationCopier {
  private struct Abort: Error, CustomStringConvertible {
    let description: String
    init(_ reason: String) { description = reason }
  }

  /// Tries once to change the owner, if the gates are still open with everything up to a barrier copied.
  func changeOwner(to side: MigrationSide) async throws {
    do {
      try await prepareStore(within: .seconds(1))
      try await synchronize(toBarrier: true)
      let record = try link.check()
      guard record.owner != side else { return }
      if let gate = progress.status(of: record).gates.first(where: { !$0.isOpen }) {
        throw Abort("the gate \(gate.name) closed: \(gate.value)")
      }
      try await task(side == record.plan.origin ? .rollback : .cutover) { try await cutOver(to: side) }
    } catch {
      progress.state.withLock { $0.status.lastAbort = "\(error)" }
      keyspace.log(.warning, "the switch to the \(side) was aborted: \(error)")
      guard error is Abort else { throw error }
    }
  }

  private func cutOver(to side: MigrationSide) async throws {
    let limits = progress.state.withLock { $0.limits }
    let knownWrites = directWrites
    let start = ContinuousClock.now
    let freeze = try await link.commit(.freeze)
    var timing = MigrationStatus.Timing()
    do {
      timing.freeze = try await step("freeze", from: start, limit: limits.freeze, freeze) {
        guard await link.drain() else { throw Abort("the outcome of a forwarded write is unknown") }
      }
      timing.align = try await step("align", from: start + timing.freeze, limit: limits.align, freeze) {
        try await synchronize(toBarrier: true)
        try await prepareStore(within: limits.align)
      }
      let isEqual = progress.state.withLock {
        $0.status.groupRoot == $0.status.storeRoot && $0.unsupportedKeys == 0 && !$0.needsVerification
      }
      guard isEqual else { throw Abort("the roots differ") }
      guard side == .store || directWrites == knownWrites else {
        throw Abort("a client wrote directly to the store")
      }
      try link.check()
      do { try await link.commit(.switchOwner(freeze: freeze)) } catch is MigrationSuperseded {
        throw Abort("the freeze ended before the switch")
      }
    } catch {
      await link.thaw(freeze)
      throw error
    }
    timing.switch = start.duration(to: .now) - timing.freeze - timing.align
    progress.state.withLock { state in
      state.status.lastCutover = timing
      state.status.lastAbort = nil
      state.shadow = nil
    }
    keyspace.log(
      timing.switch > CutoverLimits.switchTime ? .warning : .notice,
      "the \(side) owns the data; writes waited \(CutoverEvidence.text(timing.pause)), of which the switch took "
        + CutoverEvidence.text(timing.switch))
  }

  /// Runs a step under a watchdog, which lets writes go on at the deadline even if the step hangs.
  /// - Returns: how long it took.
  private func step(
    _ name: String, from start: ContinuousClock.Instant, limit: Duration, _ freeze: LogIndex,
    _ body: () async throws -> Void
  ) async throws -> Duration {
    let watchdog = Task { [link] in
      try await Task.sleep(until: start + limit)
      await link.thaw(freeze)
    }
    defer { watchdog.cancel() }
    try await body()
    let time = start.duration(to: .now)
    guard time < limit else {
      throw Abort(
        "\(name) took \(CutoverEvidence.text(time)), and --\(name) allows \(CutoverEvidence.text(limit))")
    }
    return time
  }

  private func prepareStore(within timeout: Duration) async throws {
    do { try await link.store.prepareSwitch(within: timeout) } catch let error as StoreError
      where error.code == .unavailable
    {
      throw Abort(error.detail)
    }
  }
}

extension StoreLink {
  /// If the entry cannot be committed, the claim of the next epoch ends the freeze.
  fileprivate func thaw(_ freeze: LogIndex) async {
    do { try await commit(.thaw(freeze: freeze)) } catch {
      if !(error is MigrationSuperseded) { end(because: error) }
    }
  }
}
