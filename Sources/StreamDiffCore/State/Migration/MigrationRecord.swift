/// How far a migration has come.
public enum MigrationPhase: String, Sendable {
  /// The first full copy is running.
  case copy
  /// Changes are copied while the store is read a second time.
  case tail
  /// Changes are copied and reads are compared.
  case shadow
  /// Writes wait while the owner changes.
  case cutover
  /// The destination owns the data, and changes flow back to the origin.
  case switched
  /// Nothing is copied until an operator decides.
  case suspended
  case finished
}

/// The replicated state of one migration, and its transitions. OtherCopies.md has the rules.
///
/// The phase `copy` reads all keys, `tail` reads the store a second time, and `shadow` repeats reads on both sides.
/// These advance by themselves. A key that becomes skipped after it was copied keeps its stale copy, because that may
/// be the only one. `MigrationSimulation` checks the rules for epochs, freezes and forwarded writes, but only models
/// the store, its fencing and the copying.
package struct MigrationRecord: Hashable, Sendable {
  /// How well the copy has been verified.
  package enum Stage: UInt8, Sendable { case copy, tail, shadow }

  package enum Suspension: UInt8, Error, CustomStringConvertible {
    case storeReplaced = 1
    case massDeletion, clone, storeAbandoned

    package var description: String {
      switch self {
      case .storeReplaced: "the store was wiped, restored or replaced"
      case .massDeletion: "more than half of the keys were deleted directly in the store"
      case .clone: "this group was moved or cloned, or another group has taken over the migration"
      case .storeAbandoned: "the group took ownership without the store"
      }
    }
  }

  /// Where a client's call goes.
  package enum Route: Sendable { case group, store, wait, suspended, moved }

  package let id: MigrationID
  package internal(set) var plan: MigrationPlan
  package internal(set) var home: MigrationHome
  package internal(set) var owner: MigrationSide
  package internal(set) var stage = Stage.copy
  /// The index of the last entry that dismissed the previous coordinator.
  package internal(set) var epoch = LogIndex.zero
  /// How often an operator has resumed the migration.
  package internal(set) var generation: UInt16 = 0
  /// The index of the freeze in force.
  package internal(set) var freeze: LogIndex?
  package internal(set) var suspension: Suspension?
  package internal(set) var isFinished = false
  /// Set from a resume that the operator allowed to lose keys until the end of its first copy.
  package internal(set) var acceptsLoss = false
  /// What the store has to prove at each fence; empty before the first.
  package internal(set) var storeIdentity = ""

  package init(id: MigrationID, plan: MigrationPlan, home: MigrationHome) {
    self.id = id
    self.plan = plan
    self.home = home
    owner = plan.origin
  }

  package var phase: MigrationPhase {
    if isFinished { return .finished }
    if suspension != nil { return .suspended }
    if freeze != nil { return .cutover }
    return switch stage {
    case .copy: .copy
    case .tail: .tail
    case .shadow: owner == plan.origin ? .shadow : .switched
    }
  }

  /// Whether the leader may use the store. A mass deletion stops only the copying, since it may be intended.
  package var usesStore: Bool { !isFinished && (suspension == nil || suspension == .massDeletion) }

  package var readRoute: Route {
    if owner == .group { return .group }
    return isFinished ? .moved : usesStore ? .store : .suspended
  }

  package var writeRoute: Route { freeze == nil ? readRoute : .wait }

  /// The number that fences the store. It includes the generation, because a forced group's log may be shorter than
  /// that of the group it replaces.
  package func fencingToken(for epoch: LogIndex) -> UInt64 { UInt64(generation) << 47 &+ epoch.rawValue }

  /// - Returns: the record after `action`; `nil` if this record does not allow it.
  package func applying(_ action: MigrationAction, of proposer: LogIndex, at index: LogIndex) -> Self? {
    guard !isFinished, proposer == epoch else { return nil }
    var next = self
    switch action {
    case .start: return nil
    case .claim: break
    case .identify(let identity): next.storeIdentity = identity
    case .relocate(let home): next.home = home
    case .advance(let stage):
      guard freeze == nil, suspension == nil, stage.rawValue <= self.stage.rawValue + 1 else { return nil }
      next.stage = stage
      next.acceptsLoss = false
    case .copy, .copyDeadlines: guard owner == .store, suspension == nil else { return nil }
    case .settle: guard owner == .store else { return nil }
    case .freeze:
      guard phase == .shadow || phase == .switched else { return nil }
      next.freeze = index
    case .thaw(let frozen), .switchOwner(let frozen):
      guard freeze == frozen else { return nil }
      next.freeze = nil
      if case .switchOwner = action { next.owner = owner.other }
    case .skip(let prefixes): next.plan.skipped += prefixes.filter { !plan.hasSkippedPrefix($0) }
    case .amend(let excluded, let movesDeadlines):
      next.plan = plan.adding(
        MigrationPlan(
          store: plan.store, origin: plan.origin, excluded: excluded, movesDeadlines: movesDeadlines))
    case .suspend(let cause):
      next.suspension = cause
      if cause == .storeAbandoned { next.owner = .group }
    case .resume(let home, let acceptsLoss):
      guard suspension != nil, generation < .max else { return nil }
      next = Self(id: id, plan: plan, home: home)
      next.owner = owner
      next.generation = generation + 1
      next.acceptsLoss = acceptsLoss
    case .finish: next.isFinished = true
    }
    if action.beginsEpoch {
      next.epoch = index
      next.freeze = nil
    }
    return next
  }

  /// Why calls for a key outside the plan are refused.
  package func exclusion(of key: some Collection<UInt8>) -> String {
    let reason =
      if plan.hasSkippedPrefix(key) {
        "under a prefix that --skip leaves out"
      } else if let pattern = plan.pattern(excluding: key) {
        "left out by --exclude '\(printable(pattern.bytes.prefix(200)))'"
      } else {
        "outside the prefix \(printable(plan.prefix))"
      }
    return "the keyspace is being migrated, and the key \(printable(key.prefix(200))) is \(reason)"
  }

  /// Whether the group deletes this key at its deadline. It leaves the keys of the plan to an owning store, until
  /// `finish` has cut the copy off. No side changes during a freeze.
  package func expires(_ key: some Collection<UInt8>) -> Bool {
    freeze == nil && (owner == .group || isFinished || !plan.contains(key))
  }

  /// False if `expires` is false for every key that the keyspace can have.
  package var expiresAnyKey: Bool {
    freeze == nil && (owner == .group || isFinished || !plan.skipped.isEmpty || !plan.excluded.isEmpty)
  }
}

extension ControlTable {
  package func migration(of keyspace: KeyspaceName) -> MigrationRecord? {
    isEmpty
      ? nil : self[ControlKey(kind: .migration, keyspace: keyspace)].flatMap { MigrationRecord(decoding: $0) }
  }

  /// Sorted by keyspace.
  package var migrations: [(keyspace: KeyspaceName, record: MigrationRecord)] {
    records(of: .migration).compactMap { key, value in
      guard let keyspace = key.keyspace, let record = MigrationRecord(decoding: value) else { return nil }
      return (keyspace, record)
    }
  }
}
