import StreamDiffCore

/// The tree in use, for a pull that writes its successor. The deletion guard protects this tree, and not the destination.
package protocol ReplacedTree: Sendable {
  /// Set if the pull continues an unfinished tree. That pull may have had other flags or another keyspace, so its tree cannot
  /// stand in for the current one.
  var currentTree: String? { get }
  /// `nil` if that is unknown. Blocks.
  var isArchive: Bool? { get }

  /// Scans the current tree as a pull with these rules would, and changes nothing.
  func readCurrentTree(like rules: PullRules) async throws -> ComparedContent?

  /// Passes a version that the guard has refused if it comes from the publisher of the current tree, whose own guard has
  /// passed it.
  /// - Returns: `nil` if it does not.
  func trust(_ plan: ChangePlan) async throws -> Clearance?
}

extension PullPlan {
  /// The guard's verdict, for a pull that may replace a deployed tree.
  /// - Throws: `SyncLocalError` if the pull would delete too much, or why the source cannot name its publisher.
  func judge(after earlier: Clearance?, replacing deployed: (any ReplacedTree)?) async throws -> Clearance {
    do { return try await FileThreads.run { () throws in try judge(after: earlier) } } catch {
      guard server?.servedVersion != nil, leavesFiles,
        let clearance = try await deployed?.trust(change)
      else { throw error }
      return clearance
    }
  }
}
