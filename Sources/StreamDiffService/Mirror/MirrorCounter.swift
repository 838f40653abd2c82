import StreamDiffCore

/// Counts the entries of a mirror's source in each round, for the deletion guards.
struct MirrorCounter: Sendable {
  /// Whether a directory push may have been running when the round's view was taken.
  var isDuringPush = false
  /// The count in the previous round.
  private var exact: Int?
  private var reported: Int?

  /// - Parameter changes: the exact difference from the content of the previous call, if it is known.
  mutating func count(
    _ content: ReplicaContent, changes: [PlannedOperation]?, by counter: FileCounter, on pool: ReadPool
  ) async throws
    -> Int
  {
    guard var count = exact, let changes, content.keyspace?.kind == .directory else {
      let count = try await content.userEntries(by: counter, on: pool)
      exact = count
      return count
    }
    for operation in changes where DirectoryKey.isFileRecord(operation.key) {
      count += operation.change == .delete ? -1 : operation.expectation == .absent ? 1 : 0
    }
    exact = count
    return count
  }

  /// The count to report. A push adds the new names of renamed files before it deletes the old ones, so growth counts only
  /// once the push has ended.
  mutating func report(_ count: Int) -> Int {
    let settled = isDuringPush ? min(count, reported ?? count) : count
    reported = settled
    return settled
  }
}

extension ReplicaContent {
  /// The number of entries as a user counts them: in a directory, files and links.
  func userEntries(by counter: FileCounter, on pool: ReadPool) async throws -> Int {
    keyspace?.kind == .directory ? try await counter.files(in: self, on: pool) : tree.count
  }
}
