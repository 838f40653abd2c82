package import StreamDiffCore

/// Decides which differences become operations, in which order, and how many deletions are too many.
///
/// It is public only because `SyncSource.sorter` names it.
public struct PlanRules: Sendable {
  /// The order in which a sender brings the operations of a round.
  package enum Order: Hashable, Sendable {
    /// Content before the record that names it, deletions last (`SyncSource.sorter`): for a keyspace.
    case contentFirst
    /// A record before its content, deletions as they are found: for a receiver that builds files.
    case byKey
  }

  /// Every difference, in key order, and no limit for deletions.
  package static var unguarded: PlanRules {
    var rules = PlanRules()
    rules.deletions = .allowed
    rules.order = .byKey
    return rules
  }

  package var order: Order = .contentFirst
  package var deletions: SyncOptions.Deletions = .guarded
  /// Deletes only what has the name of something else in the source, such as a directory that has become a file. For the
  /// receiver of a patch, which does not know `skipped`.
  package var sparesOthers: Bool = false
  /// The names that the source has, but does not send. The receiver keeps them, everything below them, and their SQLite
  /// side files. No name ends in "/".
  package var skipped: Set<[UInt8]> = []
  /// Paths that are left as they are at the receiver; the source lacks them.
  package var exclusions: Exclusions = .none
  /// One for all sessions of a push.
  package var deletionGuard: DeletionGuard = DeletionGuard()
  /// One for all pushes of a continuous copy.
  package var deletionTally: DeletionTally?
  /// Lets the guard pair deleted files with their successors.
  package var retainedSizes: UnrelatedFiles.RetainedSizes?
  package var succession: FileSuccession.Scope = .push

  package init() {}

  /// The source is one file, which may replace its predecessor under another name. See `ChangePlan.isTargetOneFile`.
  package var replacesPredecessor: Bool { succession == .releaseOfOneFile }

  /// Whether the receiver keeps what it has at `path`, although the source lacks it.
  func leavesAlone(_ path: some Collection<UInt8>) -> Bool {
    deletions == .none || sparesOthers || exclusions.contains(path) || isSkipped(Array(path))
  }

  private func isSkipped(_ path: [UInt8]) -> Bool {
    guard !skipped.isEmpty else { return false }
    if skipped.contains(path) || FileNaming.database(ofJournal: path).map(skipped.contains) == true {
      return true
    }
    return path.indices.contains { path[$0] == UInt8(ascii: "/") && skipped.contains(Array(path[..<$0])) }
  }

  /// Lets any number of deletions pass. Rules that delete nothing stay so.
  package mutating func liftGuard() {
    if deletions == .guarded { deletions = .allowed }
    deletionGuard = DeletionGuard()
    deletionTally = nil
  }
}
