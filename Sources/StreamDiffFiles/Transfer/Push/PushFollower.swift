import StreamDiffCore
import Synchronization

/// Repeats the push of a directory or a file whenever its changes have settled.
///
/// Each round is an ordinary push of the whole `WatchedTree`, so it compares, guards and publishes as any other.
///
/// Only a change of the source writes to the keyspace, so the effects of another push, a revert or a restore stay until
/// the next round overwrites them. Without `--settle`, a slow build spans several rounds, and even a version may hold
/// half of it.
package struct PushFollower: Sendable {
  /// An idle follower compares this often, to warn if the keyspace has changed.
  private static let idleInterval = Duration.seconds(300)
  private static let scanned = ClientFailure(.failed, "the source has not settled yet")

  /// Runs one push.
  package typealias Round = (PushOptions, PushPurpose, any TransferObserver) async throws -> PushResult

  private let source: String
  private let options: PushOptions
  private let settleTime: Duration
  private let observer: RoundObserver
  private let state: FollowState
  private let series: PushSeries
  private var tree: WatchedTree { state.tree }

  /// - Parameter source: its path, for messages.
  /// - Parameter settleTime: a round waits until the source has been quiet for so long.
  package init(
    of source: String, options: PushOptions, series: PushSeries = PushSeries(), settleTime: Duration,
    observer: any TransferObserver
  ) {
    self.source = source
    self.options = options
    self.settleTime = settleTime
    self.observer = RoundObserver(observer)
    state = FollowState(watching: WatchedTree(.source) { observer.warn($0) })
    var series = series
    series.follow = state
    self.series = series
  }

  /// Runs until the task is cancelled. Once the source has been read, it waits for a source that is gone.
  /// - Parameter onChange: takes the result of the first round, and of each one that has changed something or left out other entries.
  package func run(_ round: Round, onChange: (PushResult) -> Void) async throws {
    let loop = FollowLoop(.push, warn: observer.base.warn)
    loop.source = source
    var last: PushResult?
    var wasRefused = false
    try await loop.run {
      try await tree.waitForChanges(atMost: .zero)
      if settleTime > .zero { try await settle(round) }
      // A build that has emptied the source may still be filling it.
      if wasRefused, try await ClientFailure.readingSource(tree.hasChanged) {
        throw ClientFailure(
          .refused,
          "\(source) has not been quiet for 5 s since the deletion guard refused a round; --exclude any file that always changes",
          reason: .tooManyDeletions)
      }
      let result = try await round(options, .round(series), observer)
      wasRefused = false
      observer.endRound()
      if state.pushed?.isRepeated == true { return .complete }
      if last.map(result.isNews) ?? true { onChange(result) }
      last = result
      return result.isComplete ? .complete : .incomplete
    } waitForChange: {
      try await tree.waitForChanges(atMost: $0 ?? Self.idleInterval)
    } classify: { error in
      let failure = ClientFailure(error)
      if failure.cause == .deletionGuard { wasRefused = true }
      if tree.isArchive != nil { loop.policy.expected.insert(.source) }
      return failure
    }
  }

  private func settle(_ round: Round) async throws {
    if tree.isArchive == nil {
      // The first scan starts the watch.
      var scanOnly = series
      scanOnly.afterScan = { throw Self.scanned }
      do { _ = try await round(options, .round(scanOnly), observer) } catch
        where error as? ClientFailure == Self.scanned
      {}
    }
    let warningTime = ContinuousClock.now + settleTime + .seconds(60)
    try await ClientFailure.readingSource {
      try await tree.waitUntilQuiet(for: settleTime) {
        guard .now > warningTime else { return }
        observer.warn(
          "\(source) does not settle, so nothing is pushed: --exclude the files that keep changing")
      }
    }
  }
}

extension PushResult {
  fileprivate func isNews(after last: PushResult) -> Bool {
    summary.root != last.summary.root || summary.entriesChanged + deleted > 0 || version?.isNew == true
      || unread.map(\.path) != last.unread.map(\.path) || held.map(\.path) != last.held.map(\.path)
      || stillDiffers != last.stillDiffers
  }
}

/// Leaves out the warnings that the previous round has given too.
private final class RoundObserver: TransferObserver {
  let base: any TransferObserver
  private let warnings = Mutex((previous: Set<String>(), current: Set<String>()))

  init(_ base: any TransferObserver) { self.base = base }

  func endRound() { warnings.withLock { $0 = ($0.current, []) } }

  func warn(_ message: String) {
    if warnings.withLock({ $0.current.insert(message).inserted && !$0.previous.contains(message) }) {
      base.warn(message)
    }
  }

  func output(_ bytes: [UInt8]) { base.output(bytes) }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    try await base.show(phase, during: body)
  }

  func timing<Value>(_ body: () async throws -> Value) async throws -> Value { try await base.timing(body) }

  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    try await base.guarding(cleanUp, during: body)
  }
}
