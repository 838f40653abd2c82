public import StreamDiffCore

/// Decides for each operation of a round whether it is sent, and when: now, or at the end of the round. What the caller
/// wants left alone is skipped. Made for one round.
public protocol OperationSorter: Sendable {
  /// What this round deletes.
  var deletions: DeletionGuard.Round { get }

  /// - Parameter operations: planned ones, whose keys rise within a round.
  /// - Throws: `SyncLocalError(.inTheWay)`, or what the source throws.
  mutating func sort(_ operations: [PlannedOperation]) throws -> SortedOperations

  /// Returns what still waits, at the end of the round.
  mutating func finish() -> SortedOperations
}

/// Operations in the order in which they are sent.
public struct SortedOperations {
  /// Parts of the end of a round, in their order: by then every value of the round has been read, so that a source that
  /// cannot be read or has changed deletes nothing.
  public enum Stage: Int, CaseIterable, Sendable {
    /// The records of SQLite databases and their side files, where a side file changes.
    case databases
    /// Entries that go: what a directory holds before the directory.
    case removals
    /// Records whose names a removal has made free, a directory before what it holds.
    case replacements
    /// Parts and pieces that no record lists any more.
    case contents
  }

  /// Operations to send now. `isNew` tells those of this call from those that an earlier one had kept back.
  public var now: [(operation: PlannedOperation, isNew: Bool)] = []
  /// Operations to send at the end of the round.
  public var later: [(operation: PlannedOperation, stage: Stage)] = []
  /// How many operations the caller does not want.
  public var skipped = 0

  public init() {}

  var operations: [PlannedOperation] { now.map(\.operation) + later.map(\.operation) }

  /// How many operations are sent, now or later.
  var selected: Int { now.count + later.count }
}

/// Sorts entries that do not depend on each other: deletions last.
package struct EntrySorter: OperationSorter {
  private let rules: PlanRules
  package private(set) var deletions = DeletionGuard.Round(isDirectory: false)

  package init(_ rules: PlanRules) { self.rules = rules }

  package mutating func sort(_ operations: [PlannedOperation]) -> SortedOperations {
    var sorted = SortedOperations()
    for operation in operations {
      guard operation.change == .delete else {
        if operation.expectation == .absent { deletions.added += 1 }
        sorted.now.append((operation, true))
        continue
      }
      deletions.extra += 1
      if rules.leavesAlone(operation.key) {
        sorted.skipped += 1
      } else {
        if rules.deletions == .guarded { deletions.delete(operation.key, isFile: true) }
        sorted.later.append((operation, .removals))
      }
    }
    return sorted
  }

  package func finish() -> SortedOperations { SortedOperations() }
}

/// Keeps operations in key order, and deletes where it finds: for a receiver that builds files.
struct KeyOrderSorter: OperationSorter {
  let deletions: DeletionGuard.Round

  init(of kind: KeyspaceKind) { deletions = DeletionGuard.Round(isDirectory: kind == .directory) }

  func sort(_ operations: [PlannedOperation]) -> SortedOperations {
    var sorted = SortedOperations()
    sorted.now = operations.map { ($0, true) }
    return sorted
  }

  func finish() -> SortedOperations { SortedOperations() }
}
