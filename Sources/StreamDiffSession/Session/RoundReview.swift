import StreamDiffCore

/// Sorts the planned operations of one round, finds the renames among them, and runs the deletion guard.
struct RoundReview: Sendable {
  /// `nil` if the round has no renames, or does without them.
  var finder: RenameFinder?
  private var sorter: any OperationSorter
  /// Keys that the receiver lacks and does not get, because they are due. They are no part of the guard's total.
  private var notCreated: Int = 0
  private let source: any SyncSource
  private let rules: PlanRules

  /// - Parameter entries: how many the receiver holds.
  init(of source: any SyncSource, _ options: SenderOptions, entries: Int) {
    self.source = source
    rules = options.rules
    let kind = options.kind ?? .plain
    switch rules.order {
    case .byKey: sorter = KeyOrderSorter(of: kind)
    case .contentFirst:
      sorter = source.sorter(rules, for: kind)
      if kind == .directory, entries > 0 { finder = RenameFinder(deletingSide: .remote) }
    }
  }

  /// Notes the creations that `SenderDeadlines.select` has dropped in the first round.
  mutating func countUncreated(among planned: [PlannedOperation], selected: [PlannedOperation]) {
    notCreated += planned.count(where: \.isCreation) - selected.count(where: \.isCreation)
  }

  /// - Throws: `.tooManyDeletions` if the round plans far too many already.
  mutating func sort(_ operations: [PlannedOperation], entries: Int, around deadlines: SenderDeadlines? = nil)
    throws -> SortedOperations
  {
    let sorted = try deadlines?.sort(operations, with: &sorter) ?? sorter.sort(operations)
    finder?.add(operations)
    try rules.deletionGuard.check(
      deletions, entries: entries, renamable: finder?.isComplete == true ? source.tree.count : 0)
    return sorted
  }

  /// Returns what still waits, at the end of the round.
  mutating func finishSorting() -> SortedOperations { sorter.finish() }

  mutating func findRenames(on pool: ReadPool) async throws -> Renames {
    guard let finder = finder.take() else { return Renames() }
    return try await pool.run { [source] in try finder.find(reading: source.readDirectoryRecords) }
  }

  /// Judges the round after `finishSorting`. It takes the unrelated files out of `renames`.
  /// - Throws: `.tooManyDeletions`.
  func judge(with renames: inout Renames, entries: Int, on pool: ReadPool) async throws {
    var deletions = deletions
    deletions.plan.excuse(renames)
    let size = (entries: source.tree.count, files: source.countedEntries - notCreated)
    let unrelated = exchange(&renames.unrelated, with: UnrelatedFiles())
    if rules.deletionGuard.refuses(deletions, entries: entries, source: size) {
      try await unrelated.discountSuccessors(
        in: &deletions, of: source, scope: rules.succession, retainedSizes: rules.retainedSizes, on: pool)
    }
    let isCounted = rules.deletionGuard.hasCleared(deletions)
    try rules.deletionGuard.pass(deletions, entries: entries, source: size)
    if !isCounted { try rules.deletionTally?.count(deletions, leaving: source.countedEntries) }
  }

  private var deletions: DeletionGuard.Round {
    var deletions = sorter.deletions
    deletions.plan.target = ChangePlan.Target(source.tree.root)
    return deletions
  }
}

extension PlannedOperation {
  fileprivate var isCreation: Bool { change != .delete && expectation == .absent }
}
