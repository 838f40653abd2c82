/// One attempt to change a migration's owner, in either direction. OtherCopies.md has the rules.
///
/// The driver performs `step` under `watchdog`, passes what happened to `receive`, and repeats until the step is `end`.
/// It copies nothing else meanwhile. Every path from a committed freeze leads through `switchOwner` or `thaw`.
///
/// Any condition on the store belongs in the check before the switch, because that follows the last read and write
/// while writes are still frozen. `--freeze` and `--align` together stay below the time after which a client repeats a
/// write. A slow switch cannot be aborted, since it may already be committed.
package struct Cutover: Sendable {
  /// Why an attempt ended without a switch.
  package struct Abort: Error, Hashable, CustomStringConvertible {
    package let description: String
    package init(_ reason: String) { description = reason }
  }

  package enum Step: Hashable, Sendable {
    /// Commit the entry, and report `committed` or `refused`.
    case commit(MigrationAction)
    /// Wait until no forwarded write is in flight, and report `drained`.
    case drain
    /// Run a round of the copier up to a barrier, and report `completed`.
    case align
    /// Ask the store whether the owner may change, and report `completed`. This follows the last read and the last
    /// write of the store, so what the store confirms here covers all the data that was compared.
    case checkStore(within: Duration)
    case end(Result<MigrationStatus.Timing, Abort>)
  }

  package enum Event: Sendable {
    case committed(at: LogIndex)
    /// The log did not allow the entry.
    case refused
    /// - Parameter isSettled: whether the outcome of every forwarded write is known.
    case drained(isSettled: Bool)
    case completed
    /// The step failed, or its outcome is unknown.
    case failed(String)
  }

  /// An entry to commit if the step still runs at the deadline, so that writes go on even if the step hangs.
  package struct Watchdog: Hashable, Sendable {
    package let deadline: Duration
    package let action: MigrationAction
  }

  private enum Phase {
    case freezing
    case draining(freeze: LogIndex)
    case aligning(freeze: LogIndex)
    case checkingStore(freeze: LogIndex)
    case switching(freeze: LogIndex)
    case thawing(freeze: LogIndex, Abort)
    case ended(Result<MigrationStatus.Timing, Abort>)
  }

  private let newOwner: MigrationSide
  private let limits: CutoverLimits
  private let knownDirectWrites: Int
  private let start: Duration
  private var timing = MigrationStatus.Timing()
  private var phase = Phase.freezing

  /// - Parameters:
  ///   - state: as of a round that has just read up to a barrier.
  ///   - pushes: the number of running pushes to the keyspace.
  /// - Throws: if a gate is closed.
  package init(_ record: MigrationRecord, _ state: CoordinatorState, pushes: Int, now: Duration) throws(Abort)
  {
    if let gate = state.status(of: record, pushes: pushes, now: now).gates.first(where: { !$0.isOpen }) {
      throw Abort("the gate \(gate.name) closed: \(gate.value)")
    }
    newOwner = record.owner.other
    limits = state.limits
    knownDirectWrites = state.directWrites
    start = now
  }

  package var step: Step {
    switch phase {
    case .freezing: .commit(.freeze)
    case .draining: .drain
    case .aligning: .align
    case .checkingStore: .checkStore(within: limits.align)
    case .switching(let freeze): .commit(.switchOwner(freeze: freeze))
    case .thawing(let freeze, _): .commit(.thaw(freeze: freeze))
    case .ended(let result): .end(result)
    }
  }

  /// `nil` for the steps that wait for the log, which a thaw could not overtake.
  package var watchdog: Watchdog? {
    switch phase {
    case .draining(let freeze): Watchdog(deadline: start + limits.freeze, action: .thaw(freeze: freeze))
    case .aligning(let freeze), .checkingStore(let freeze):
      Watchdog(deadline: start + timing.freeze + limits.align, action: .thaw(freeze: freeze))
    case .freezing, .switching, .thawing, .ended: nil
    }
  }

  /// - Parameter state: as of the end of the step.
  package mutating func receive(_ event: Event, _ state: CoordinatorState, now: Duration) {
    switch (phase, event) {
    case (.freezing, .committed(let index)):
      phase = .draining(freeze: index)
    case (.freezing, .refused):
      phase = .ended(.failure(Abort("the migration changed before the freeze")))
    // If the freeze was committed nevertheless, the claim of the next epoch ends it.
    case (.freezing, .failed(let reason)):
      phase = .ended(.failure(Abort(reason)))
    case (.draining(let freeze), .drained(let isSettled)):
      timing.freeze = now - start
      let doubt = isSettled ? nil : "the outcome of a forwarded write is unknown"
      let overrun = Self.overrun("freeze", timing.freeze, limit: limits.freeze)
      proceed(to: .aligning(freeze: freeze), unless: doubt ?? overrun, freeze)
    case (.aligning(let freeze), .completed):
      proceed(to: .checkingStore(freeze: freeze), unless: alignOverrun(now: now), freeze)
    case (.checkingStore(let freeze), .completed):
      timing.align = now - start - timing.freeze
      proceed(to: .switching(freeze: freeze), unless: alignOverrun(now: now) ?? obstacle(in: state), freeze)
    case (.switching, .committed):
      timing.switch = now - start - timing.freeze - timing.align
      phase = .ended(.success(timing))
    case (.switching(let freeze), .refused):
      phase = .thawing(freeze: freeze, Abort("the freeze ended before the switch"))
    case (.draining(let freeze), .failed(let reason)), (.aligning(let freeze), .failed(let reason)),
      (.checkingStore(let freeze), .failed(let reason)), (.switching(let freeze), .failed(let reason)):
      phase = .thawing(freeze: freeze, Abort(reason))
    // After a refusal the freeze is over. After a failure the driver ends its epoch, and the next claim ends the freeze.
    case (.thawing(_, let abort), _):
      phase = .ended(.failure(abort))
    default:
      preconditionFailure("\(event) does not answer the cutover's step \(step)")
    }
  }

  private mutating func proceed(to next: Phase, unless obstacle: String?, _ freeze: LogIndex) {
    phase = obstacle.map { .thawing(freeze: freeze, Abort($0)) } ?? next
  }

  private func obstacle(in state: CoordinatorState) -> String? {
    guard state.areSidesEqual else { return "the roots differ" }
    let isQuiet = state.directWrites == knownDirectWrites
    return isQuiet || newOwner == .store ? nil : "a client wrote directly to the store"
  }

  private func alignOverrun(now: Duration) -> String? {
    Self.overrun("align", now - start - timing.freeze, limit: limits.align)
  }

  private static func overrun(_ name: String, _ time: Duration, limit: Duration) -> String? {
    guard time >= limit else { return nil }
    return "\(name) took \(CutoverEvidence.text(time)), and --\(name) allows \(CutoverEvidence.text(limit))"
  }
}

extension MigrationRecord {
  /// Why `finish` must stop after its claim; `nil` if it may go on. The claim ends any cutover, but one may have
  /// switched just before it.
  /// - Parameter checked: the record on which `finish` based its checks.
  package func obstacleToFinish(checked: MigrationRecord) -> String? {
    guard owner != checked.owner else { return nil }
    return "a cutover changed the owner meanwhile: check `migrate status`, then finish again"
  }
}
