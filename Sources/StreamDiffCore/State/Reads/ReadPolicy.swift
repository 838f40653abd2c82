/// Decides which state answers a client's read. Handlers ask it instead of inspecting migrations themselves.
///
/// A route for `.leader` or `.follower` is valid only after that replica's ReadIndex, because the migration record has to
/// be as current as the data.
package enum ReadPolicy {
  package enum Kind: CaseIterable, Sendable {
    case get, scan, proof, watch
    /// A pull or a comparison.
    case pull
    /// A call of the `Files` service.
    case files
    case export
    /// One round of a mirror, at its source.
    case mirror

    /// Whether a follower may answer a linearizable read of this kind.
    package var isServedByFollowers: Bool {
      switch self {
      case .get, .scan, .watch, .pull, .files: true
      case .proof, .export, .mirror: false
      }
    }
  }

  package enum Consistency: CaseIterable, Sendable { case linearizable, local, snapshot }

  package enum ReplicaState: CaseIterable, Sendable {
    /// Leads, and has applied every write that was acknowledged before the call.
    case leader
    /// Follows, is healthy, and has applied every write that was acknowledged before the call.
    case follower
    /// May lag behind the group.
    case unconfirmed
    /// Waits for a repair.
    case withdrawn
  }

  package enum KeyspaceState: CaseIterable, Sendable {
    /// The keyspace has no migration.
    case ordinary
    /// A migration exists, and the group has the current data.
    case groupOwns
    /// A store has the current data, and the group's copy follows it.
    case storeOwns
    /// A store has the current data and still takes calls, but the group's copy no longer follows it.
    case copySuspended
    /// A store owns the data, and the group must not use it.
    case storeSuspended
    /// The migration has finished with the data in a store.
    case moved

    package init(_ migration: MigrationRecord?) {
      switch migration?.readRoute {
      case nil: self = .ordinary
      case .group, .wait: self = .groupOwns
      case .store: self = migration?.suspension == nil ? .storeOwns : .copySuspended
      case .suspended: self = .storeSuspended
      case .moved: self = .moved
      }
    }
  }

  package enum Source: Sendable {
    case snapshot
    /// This replica's applied state.
    case state
    /// The owning store. A scan of a store without key order reads `caughtUpCopy` instead.
    case store
    /// This replica's state, once it has every write that the owning store acknowledged before the call.
    case caughtUpCopy
  }

  package enum Refusal: Sendable {
    /// The read follows changes, and a snapshot has none.
    case snapshotIsFixed
    case withdrawn, suspended, moved
  }

  package enum Route: Hashable, Sendable {
    case serve(Source)
    /// The leader has to decide.
    case leader
    case refuse(Refusal)
  }

  package static func route(
    _ kind: Kind, _ consistency: Consistency, on replica: ReplicaState, of keyspace: KeyspaceState
  ) -> Route {
    if consistency == .snapshot {
      return kind == .watch || kind == .mirror ? .refuse(.snapshotIsFixed) : .serve(.snapshot)
    }
    // The events of a watch carry their index, so a replica that lags can serve it. A mirror's lag must never be hidden.
    if kind == .watch || (consistency == .local && kind != .mirror) {
      return replica == .withdrawn ? .refuse(.withdrawn) : localRoute(kind, of: keyspace)
    }
    switch replica {
    case .leader: return leaderRoute(kind, of: keyspace)
    // Only the leader reaches a migration's store, and compares reads with it.
    case .follower: return kind.isServedByFollowers && keyspace == .ordinary ? .serve(.state) : .leader
    case .unconfirmed, .withdrawn: return .leader
    }
  }

  /// Pulls and exports always read the group's copy, so that an operator can rescue it. No store holds files.
  private static func leaderRoute(_ kind: Kind, of keyspace: KeyspaceState) -> Route {
    switch (kind, keyspace) {
    case (_, .ordinary), (_, .groupOwns), (.pull, _), (.files, _), (.export, _), (.watch, .storeOwns):
      .serve(.state)
    case (_, .moved): .refuse(.moved)
    case (_, .storeSuspended): .refuse(.suspended)
    case (.get, _), (.scan, _): .serve(.store)
    case (.proof, .storeOwns), (.mirror, .storeOwns): .serve(.caughtUpCopy)
    case (.proof, .copySuspended), (.mirror, .copySuspended), (.watch, .copySuspended): .refuse(.suspended)
    }
  }

  /// A local read accepts a copy that lags, but not one that will never catch up. The progress reports of a watch would
  /// hide a suspension.
  private static func localRoute(_ kind: Kind, of keyspace: KeyspaceState) -> Route {
    switch kind {
    case .get, .scan, .proof: keyspace == .moved ? .refuse(.moved) : .serve(.state)
    case .watch, .pull, .files, .export, .mirror: leaderRoute(kind, of: keyspace)
    }
  }
}

extension LogIndex {
  /// The index of a scan that no watch can continue, because the group's copy was not following the scanned store.
  /// It is the largest integer that every JSON parser preserves.
  package static let unwatchable = LogIndex((1 << 53) - 1)
}
