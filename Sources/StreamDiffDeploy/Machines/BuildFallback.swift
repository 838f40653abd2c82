import StreamDiffCore

/// What one round tries when it cannot build its target, usually because the disk is full.
///
///     build ─▶ reuseKeptTree ─▶ reuseEditedTree ─▶ freeSpace ─▶ wait for space
///       ▲──────────────────────────────────────────────┘
///
/// An operator's rollback thereby takes the same steps as the way back from a failed `--exec`.
///
/// If no new tree fits, the round switches to the kept one with its added files, and even with edits, which it reports.
/// Nor can a bad version block the rollback through the deletion guard. A single pull makes these exceptions only with
/// a way back after a failed `--exec`.
struct BuildFallback: Sendable {
  typealias Failure = (cause: FailureCause, detail: String, freeBytes: UInt64)

  private var build: DeploymentAction?
  private var hasRepaired: Bool = false
  private var failure: Failure?
  /// What was edited in the kept tree that stands in for the target.
  private(set) var keptEdits: TreeEdits?

  static func triesKeptTree(after cause: FailureCause, isReturning: Bool) -> Bool {
    switch cause {
    case .diskFull: true
    case .damage, .other: isReturning
    default: false
    }
  }

  mutating func start(forbidsLoss: Bool) -> DeploymentAction {
    let build = DeploymentAction.build(forbidsLoss: forbidsLoss)
    self.build = build
    return build
  }

  /// Builds a tree again that was edited before its switch. A round does that once.
  mutating func takeRepair() -> DeploymentAction? { exchange(&hasRepaired, with: true) ? nil : build }

  mutating func tryKeptTree(after failure: Failure) -> DeploymentAction {
    self.failure = failure
    return .reuseKeptTree
  }

  /// Takes a result that has given the round no tree.
  /// - Returns: `nil` if nothing is left to try.
  mutating func next(after action: DeploymentAction, _ event: DeploymentEvent, isReturning: Bool)
    -> DeploymentAction?
  {
    switch (action, event) {
    case (.reuseKeptTree, .treeEdited(let edits)) where isReturning:
      keptEdits = edits
      return .reuseEditedTree
    case (.freeSpace, .done): return build
    case (.freeSpace, _): return nil
    default:
      keptEdits = nil
      return failure?.cause == .diskFull ? .freeSpace : nil
    }
  }

  /// Ends the round. Only a follower can wait for space.
  func giveUp(_ target: SourceOffer?, _ retries: inout RetrySchedule, now: Duration) -> RoundOutcome {
    guard let (cause, detail, free) = failure else { preconditionFailure("no build has failed") }
    guard cause == .diskFull, retries.mode == .following, let target else {
      return retries.fail(target?.content, in: .other, for: cause, detail)
    }
    let text = "\(detail); \(target.content.name) waits for more disk space"
    return retries.waitForSpace(for: target, at: .pull, text, free: free, now: now)
  }
}
