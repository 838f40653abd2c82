import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Checks between the rounds of a follower that DEST still holds what its report says.
///
/// It notices a missing tree within a second, and an edited file within 4 minutes, but only by its size, time or mode.
/// The machine repairs the tree at its next version, or at an operator's retry.
final class DestinationAudit: Sendable {
  /// The pause after a round or a finding.
  private static let shortestPause: Duration = .seconds(1)
  /// The pause between two walks of the tree grows with its files, within these bounds.
  private static let walkPauses: ClosedRange<Duration> = .seconds(10) ... .seconds(240)
  private static let pausePerFile: Duration = .milliseconds(20)

  /// What the latest finding was based on.
  private struct Baseline {
    /// `nil` if the link or its tree is gone.
    var tree: String?
    /// `nil` if only an inspection can tell whether the tree has changed.
    var fingerprint: TreeFingerprint?
    var walkPause: Duration = DestinationAudit.walkPauses.lowerBound
  }

  private let path: String
  let local: LocalPaths
  /// Saves reading a touched file at each walk.
  private let latest: Mutex<TreeInspection?> = Mutex(nil)

  init(of path: String, deploying local: LocalPaths) { (self.path, self.local) = (path, local) }

  /// Runs until it is cancelled.
  func run(expecting expected: SiteTree, _ note: (SiteAudit) -> Void) async throws {
    var baseline = Baseline(tree: expected.name)
    while true {
      let nextWalk = ContinuousClock.now + baseline.walkPause
      try await Task.sleep(for: Self.shortestPause)
      try await waitForChange(from: baseline, walkingAt: nextWalk)
      guard let tree = await FileThreads.run({ Deployment.liveTrees(at: self.path).current }) else {
        baseline = Baseline(tree: nil)
        note(.gone)
        continue
      }
      let seal = await FileThreads.run { TreeSeal(of: tree, at: self.path) }
      // The fingerprint comes first, so that an edit during the inspection causes another.
      baseline = await FileThreads.run { self.baseline(of: tree, seal) }
      let other =
        tree.description == expected.name
        ? nil : seal?.offer ?? .init(.init(version: tree.version ?? 0, root: nil))
      let edits = try await edits(in: tree, seal)
      note(edits.map { .edited($0, other: other) } ?? .intact(other: other))
    }
  }

  /// Blocks.
  private func baseline(of tree: TreeName, _ seal: TreeSeal?) -> Baseline {
    guard let seal else { return Baseline(tree: tree.description) }
    let pause = max(Self.pausePerFile * seal.fileCount, Self.walkPauses.lowerBound)
    return Baseline(
      tree: tree.description, fingerprint: TreeFingerprint(of: tree, at: path, seal),
      walkPause: min(pause, Self.walkPauses.upperBound))
  }

  /// Watches the link, but walks the tree: a watch of its directories would miss an edit through a hard link in another tree.
  private func waitForChange(from baseline: Baseline, walkingAt firstWalk: ContinuousClock.Instant)
    async throws
  {
    let nextWalk = Mutex(firstWalk)
    try await PathWatcher.watch([PathText.bytes(Deployment.currentPath(in: path))]) { [path] in
      guard Deployment.liveTrees(at: path).current?.description == baseline.tree else { return nil }
      guard baseline.tree != nil else { return PathWatcher.longestPause }
      let rest = ContinuousClock.now.duration(to: nextWalk.withLock { $0 })
      guard rest <= .zero else { return rest }
      guard baseline.fingerprint?.isCurrent() == true else { return nil }
      nextWalk.withLock { $0 = .now + baseline.walkPause }
      return baseline.walkPause
    }
  }

  private func edits(in tree: TreeName, _ seal: TreeSeal?) async throws -> TreeEdits? {
    guard let seal else { return nil }
    let place = Deployment.path(of: tree.description, in: path)
    let earlier = latest.withLock { $0?.path == place ? $0 : nil }
    var found = await TreeInspection.reading(place, named: tree, seal, local, after: earlier)
    // A reading that was cancelled has found every touched file edited.
    try Task.checkCancellation()
    let edits = found?.edits
    found?.forgetIntactEntries()
    latest.withLock { [found] in $0 = found }
    return edits
  }
}
