import StreamDiffCore

/// Finds the renames among the planned operations of one round, and runs the deletion guard on what its sorter deletes.
struct RoundReview: Sendable {
  /// `nil` if the round has no renames, or does without them.
  var finder: RenameFinder?
  /// Keys that the receiver lacks and does not get, because they are due. They are no part of the guard's total.
  var notCreated: Int = 0
  private let source: any SyncSource
  private let options: SyncOptions

  /// - Parameter entries: how many the receiver holds.
  init(of source: any SyncSource, _ options: SyncOptions, entries: Int) {
    self.source = source
    self.options = options
    if options.kind == .directory, options.order == .contentFirst, entries > 0 {
      finder = RenameFinder(deletingSide: .remote)
    }
  }

  /// - Parameter deletions: those of the round so far.
  /// - Throws: `.tooManyDeletions` if the round plans far too many already.
  mutating func check(_ operations: [PlannedOperation], _ deletions: DeletionGuard.Round, entries: Int) throws
  {
    finder?.add(operations)
    try options.deletionGuard.check(
      targeted(deletions), entries: entries, renamable: finder?.isComplete == true ? source.tree.count : 0)
  }

  /// Judges the round, after its sorter has finished.
  /// - Throws: `.tooManyDeletions`.
  mutating func judge(_ planned: DeletionGuard.Round, entries: Int, on pool: ReadPool) async throws -> Renames
  {
    var renames = Renames()
    if let finder = finder.take() {
      renames = try await pool.run { [source] in try finder.find(reading: source.readDirectoryRecords) }
    }
    options.onRenames?(renames)
    var deletions = targeted(planned)
    deletions.plan.excuse(renames)
    let size = (entries: source.tree.count, files: source.countedEntries - notCreated)
    let unrelated = exchange(&renames.unrelated, with: UnrelatedFiles())
    if options.deletionGuard.refuses(deletions, entries: entries, source: size) {
      try await unrelated.discountSuccessors(
        in: &deletions, of: source, scope: options.succession, retainedSizes: options.retainedSizes, on: pool)
    }
    let isCounted = options.deletionGuard.hasCleared(deletions)
    try options.deletionGuard.pass(deletions, entries: entries, source: size)
    if !isCounted { try options.deletionTally?.count(deletions, leaving: source.countedEntries) }
    return renames
  }

  private func targeted(_ planned: DeletionGuard.Round) -> DeletionGuard.Round {
    var deletions = planned
    deletions.plan.target = ChangePlan.Target(source.tree.root)
    return deletions
  }
}
