import StreamDiffCore
import Synchronization

/// What a push is a part of.
package enum PushPurpose: Sendable {
  case single
  /// The push has no `tag`. The deletion guard, the counts and the base come from the release's channel.
  case release(PendingRelease)
  /// A round of `push --follow`.
  case round(PushSeries)

  var release: PendingRelease? { if case .release(let release) = self { release } else { nil } }
  var series: PushSeries? { if case .round(let series) = self { series } else { nil } }
  var follow: FollowState? { series?.follow }
}

/// What a release gives its push. The push scans the source while the release still reads its channel.
package struct PendingRelease: Sendable {
  let channel: VersionTag
  let reviewer: any PushReviewer
  private let known: AsyncCondition<Baseline?> = AsyncCondition(nil)

  package init(on channel: VersionTag, reviewedBy reviewer: any PushReviewer) {
    self.channel = channel
    self.reviewer = reviewer
  }

  package func provide(_ baseline: Baseline) { known.update { $0 = baseline } }

  /// Waits for `provide`.
  func baseline() async throws -> Baseline { try await known.waitUnlessCancelled { $0 } }
}

/// Judges the source of a push before anything is published.
package protocol PushReviewer: Sendable {
  /// Takes the walk of a scan, before any content is read. Blocks.
  /// - Returns: whether the source may have something that must not reach a server before its review.
  func survey(_ found: [FoundEntry], in location: TreeLocation, _ options: PushOptions) throws -> Bool
  /// Reviews a scanned source.
  /// - Returns: `nil` if it may be published.
  func refusal(of attempt: PushAttempt, after baseline: Baseline, in versions: ReleaseVersions)
    async throws -> ClientFailure?
  /// A more precise refusal of a source that a program is still writing; `nil` if there is none.
  func refusal(ofOpen local: LocalSource, _ options: PushOptions) async -> ClientFailure?
}

/// What the rounds of `push --follow` share.
package struct PushSeries: Sendable {
  /// Counts only guarded deletions.
  let tally: DeletionTally?
  let history: AsyncCondition<HistoryWarnings> = AsyncCondition(HistoryWarnings())
  /// Called between each scan and its transfer. An error ends the round.
  var afterScan: (@Sendable () async throws -> Void)?
  /// `nil` unless the source is a directory or a file.
  var follow: FollowState?

  package init(tally: DeletionTally? = nil, afterScan: (@Sendable () async throws -> Void)? = nil) {
    self.tally = tally
    self.afterScan = afterScan
  }
}

/// What a follower knows of its directory or file.
final class FollowState: Sendable {
  let tree: WatchedTree
  let bytecode: BytecodeCheck = BytecodeCheck()
  private let last: Mutex<PushedRound?> = Mutex(nil)

  init(watching tree: WatchedTree) { self.tree = tree }

  var pushed: PushedRound? {
    get { last.withLock { $0 } }
    set { last.withLock { $0 = newValue } }
  }
}
