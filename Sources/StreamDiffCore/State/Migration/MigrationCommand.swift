/// A step of a migration, as a log entry.
public struct MigrationCommand: Hashable, Sendable {
  package let keyspace: KeyspaceName
  /// The epoch that the proposer knew. The command has no effect in any other.
  package let epoch: LogIndex
  package let action: MigrationAction
  /// The time of the proposal, for the session that `settle` uses.
  package var time = LogTime.zero

  package init(_ action: MigrationAction, in keyspace: KeyspaceName, epoch: LogIndex) {
    self.keyspace = keyspace
    self.epoch = epoch
    self.action = action
  }

  /// Whether the command needs `FeatureLevel.deadlines`.
  var usesDeadlines: Bool {
    switch action {
    case .start(let record): record.plan.hasOptions
    case .amend: true
    default: batch?.usesDeadlines ?? false
    }
  }

  /// The entries that the command changes.
  package var batch: OperationBatch? {
    switch action {
    case .copy(let operations): OperationBatch(keyspace: keyspace, kind: .plain, operations: operations)
    case .copyDeadlines(let operations):
      OperationBatch(keyspace: keyspace.deadlines, kind: .plain, operations: operations)
    default: nil
    }
  }
}

package enum MigrationAction: Hashable, Sendable {
  case start(MigrationRecord)
  /// Makes the proposer the coordinator.
  case claim
  /// Records the store's identity.
  case identify(String)
  /// Follows a membership change.
  case relocate(MigrationHome)
  case advance(MigrationRecord.Stage)
  /// Applies entries that were read from the owning store.
  case copy(EncodedOperations)
  /// Like `copy`, for keys of which only the deadline has changed. See `Operation(settingDeadline:of:)`.
  case copyDeadlines(EncodedOperations)
  /// Records in the session table what the store did with a forwarded write.
  case settle(SessionID, Ordinal, isConflict: Bool)
  case freeze
  /// Ends a freeze and keeps the owner.
  case thaw(freeze: LogIndex)
  /// Ends a freeze and changes the owner.
  case switchOwner(freeze: LogIndex)
  case skip([[UInt8]])
  /// Adds to the plan's options. No action removes one.
  case amend(excluded: [[UInt8]], movesDeadlines: Bool)
  case suspend(MigrationRecord.Suspension)
  case resume(MigrationHome, acceptsLoss: Bool)
  case finish

  /// Whether the action dismisses the coordinator and ends its freeze.
  var beginsEpoch: Bool {
    switch self {
    case .start, .claim, .skip, .amend, .suspend, .resume, .finish: true
    case .identify, .relocate, .advance, .copy, .copyDeadlines, .settle, .freeze, .thaw, .switchOwner: false
    }
  }
}
