package import StreamDiffCore
import Synchronization

/// Notices local edits in the destination of a continuous pull.
///
/// The pull's own writes are reported like any others. They cause no round, because they lead to the root that it has pulled.
///
/// Edits of an NDJSON file or a store are repaired only when the keyspace next changes.
package final class WatchedDestination: Sendable {
  /// The pause after the destination could not be read.
  private static let retryInterval = Duration.seconds(1)

  private static let remedy = "--exclude keeps a path as it is"

  /// What the scans between two rounds have found.
  private struct Edits {
    /// The root that the destination has unless it is edited; `nil` if that is unknown.
    var expected: Digest?
    var arePending = false
  }

  /// For `ScanCache.watched`.
  package let tree: WatchedTree
  private let policy = Mutex(EditPolicy())
  private let edits = Mutex(Edits())
  private let start = ContinuousClock.now
  private let warn: @Sendable (String) -> Void
  private let lastFailure = Mutex<String?>(nil)

  package init(warn: @escaping @Sendable (String) -> Void) {
    tree = WatchedTree(.destination, warn: warn)
    self.warn = warn
  }

  /// Notes whether the round will meet local edits.
  package func roundBegins() async {
    if edits.withLock({ $0.expected != nil }), tree.hasPendingChanges { _ = await scan() }
    // A round that fails may leave some of its own writes.
    edits.withLock { $0.expected = nil }
  }

  /// - Parameter isRepair: whether the round has only undone local edits.
  package func roundEnded(_ result: PullResult, _ options: PullOptions, isRepair: Bool) {
    let root = result.scannedRoot ?? result.summary.root
    edits.withLock { $0.expected = result.isComplete ? root : nil }
    tree.history.forgetLostMounts()
    lastFailure.withLock { $0 = nil }
    let summary = result.summary
    policy.withLock {
      $0.roundEnded(
        leaving: root, hasWritten: summary.entriesChanged > 0, now: start.duration(to: .now))
    }
    let count = summary.entriesChanged
    guard edits.withLock({ exchange(&$0.arePending, with: false) }) || isRepair, count > 0 else { return }
    if isRepair {
      let deleted = result.deleted > 0 ? " (\(result.deleted) deleted)" : ""
      return warn(
        "undid local changes of \(count) \(count == 1 ? "file" : "files") in the destination\(deleted); \(Self.remedy)"
      )
    }
    let what =
      options.deletesOtherFiles
      ? "local changes in the destination" : "any local changes of the keyspace's files"
    warn("this round also undid \(what); \(Self.remedy)")
  }

  /// Tells of a repair that has failed. Whoever writes in the destination must not end the pull that way.
  package func report(failedRepair failure: ClientFailure) {
    edits.withLock { $0.arePending = false }
    guard lastFailure.withLock({ exchange(&$0, with: failure.detail) }) != failure.detail else { return }
    warn("local changes stay in the destination for now: \(failure.detail)")
  }

  /// Returns when the destination needs a round. Call it only between rounds.
  ///
  /// A destination that is gone or unmounted causes none, because the pull would fill the disk below it.
  package func waitForEdit() async throws {
    while true {
      try await tree.waitForChanges()
      guard let root = await scan() else {
        try await Task.sleep(for: Self.retryInterval)
        continue
      }
      let history = tree.history
      guard history.unmountedRoot == nil, history.unmountedPaths.isEmpty,
        let delay = policy.withLock({ $0.delayOfRound(finding: root, now: start.duration(to: .now)) })
      else { continue }
      return try await Task.sleep(for: delay)
    }
  }

  /// - Returns: the root of the destination; `nil` if it cannot be read.
  private func scan() async -> Digest? {
    guard let root = try? await tree.scanAgain()?.content.tree.root else { return nil }
    let isArchive = tree.isArchive == true
    let canMatch = policy.withLock { $0.canMatch(isArchive: isArchive) }
    edits.withLock { edits in
      if let expected = edits.expected { edits.arePending = canMatch && root != expected }
    }
    return root
  }
}

/// Decides whether what a scan finds in a destination calls for a round.
///
/// Some destinations never have the pulled root, such as an archive without its owners. Others are rewritten by a program as soon
/// as the pull has repaired them. Neither may keep the pull busy.
package struct EditPolicy: Sendable {
  /// Rounds in a row that may find the same root, if there is a sign that they have an effect.
  package static let maximumRepeats = 5
  /// An edit this soon after a round may be the round's own effect.
  private static let echoTime = Duration.seconds(2)
  private static let promptRounds = 5
  package static let longestDelay = Duration.seconds(30)

  private var pulled: (root: Digest, hasWritten: Bool, time: Duration)?
  private var hasMatched = false
  /// The root that caused the last round, and how many rounds it has caused.
  private var cause: (root: Digest, rounds: Int)?
  /// Rounds that followed each other closely, without a scan that found the pulled root.
  private var streak = 0

  package init() {}

  /// Whether the destination is known to be able to have the pulled root, so that another root shows an edit.
  func canMatch(isArchive: Bool) -> Bool { hasMatched || !isArchive && pulled?.hasWritten == false }

  package mutating func roundEnded(leaving root: Digest, hasWritten: Bool, now: Duration) {
    // Without --delete, a round accepts new files as they are.
    if root == cause?.root { (cause, streak) = (nil, 0) }
    pulled = (root, hasWritten, now)
  }

  /// - Returns: `nil` if no round is needed.
  package mutating func delayOfRound(finding root: Digest, now: Duration) -> Duration? {
    guard let pulled else { return nil }
    guard root != pulled.root else {
      (hasMatched, cause, streak) = (true, nil, 0)
      return nil
    }
    let rounds = cause.map { $0.root == root ? $0.rounds : 0 } ?? 0
    guard rounds < (hasMatched || pulled.hasWritten ? Self.maximumRepeats : 1) else { return nil }
    cause = (root, rounds + 1)
    streak = now - pulled.time < Self.echoTime ? streak + 1 : 1
    guard streak > Self.promptRounds else { return .zero }
    return min(Self.longestDelay, .milliseconds(100 << min(streak - Self.promptRounds, 10)))
  }
}
