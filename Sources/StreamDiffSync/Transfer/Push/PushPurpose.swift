import StreamDiffCore
import Synchronization

/// What a push is a part of.
package enum PushPurpose: Sendable {
  case single
  /// The push has no `tag`. The deletion guard, the counts and the base come from the release's channel.
  case release(PendingRelease)
  /// A round of `push --follow`.
  case round(FollowState)

  var release: PendingRelease? { if case .release(let release) = self { release } else { nil } }
  var follow: FollowState? { if case .round(let state) = self { state } else { nil } }
}

/// A release whose push scans the source while the release still reads its channel.
package struct PendingRelease: Sendable {
  let channel: VersionTag
  /// Reviews the source before anything is stored.
  let review: SourceReview
  let records: EarlyRecords
  private let known: AsyncCondition<Baseline?> = AsyncCondition(nil)

  init(on channel: VersionTag, reviewedBy review: SourceReview, records: EarlyRecords) {
    self.channel = channel
    self.review = review
    self.records = records
  }

  func provide(_ baseline: Baseline) { known.update { $0 = baseline } }

  /// Waits for `provide`.
  func baseline() async throws -> Baseline { try await known.waitUnlessCancelled { $0 } }
}

/// What the rounds of `push --follow` share.
package final class FollowState: Sendable {
  let tree: WatchedTree
  let bytecode: BytecodeCheck = BytecodeCheck()
  private let last: Mutex<PushedRound?> = Mutex(nil)

  init(watching tree: WatchedTree) { self.tree = tree }

  var pushed: PushedRound? {
    get { last.withLock { $0 } }
    set { last.withLock { $0 = newValue } }
  }
}
