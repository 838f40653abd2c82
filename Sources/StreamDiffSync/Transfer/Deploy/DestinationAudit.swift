import StreamDiffCore
import Synchronization

/// Checks between the rounds of a follower that DEST still holds what its report says.
final class DestinationAudit: Sendable {
  private static let linkInterval: Duration = .seconds(1)
  /// The pause between two walks of the tree grows with its files, within these bounds.
  private static let walkPauses: ClosedRange<Duration> = .seconds(10) ... .seconds(240)
  private static let pausePerFile: Duration = .milliseconds(20)

  private let path: String
  /// `nil` for a pull that writes in place, which undoes edits by itself.
  private let local: LocalPaths?
  /// Saves reading a touched file at each walk.
  private let latest: Mutex<TreeInspection?> = Mutex(nil)

  init(of path: String, deploying local: LocalPaths?) { (self.path, self.local) = (path, local) }

  /// Runs until it is cancelled.
  func run(expecting expected: DeploymentMachine.Tree, _ note: (DeploymentMachine.Audit) -> Void) async throws
  {
    var walked: String? = expected.name
    var nextWalk = ContinuousClock.now + Self.walkPauses.lowerBound
    while true {
      try await Task.sleep(for: Self.linkInterval)
      guard let local else {
        note(await FileThreads.run { PathText.exists(self.path) } ? .intact(other: nil) : .gone)
        continue
      }
      guard let tree = await FileThreads.run({ Deployment.liveTrees(at: self.path).current }) else {
        walked = nil
        note(.gone)
        continue
      }
      guard exchange(&walked, with: tree.description) != tree.description || .now >= nextWalk else {
        continue
      }
      let seal = await FileThreads.run { TreeSeal(of: tree, at: self.path) }
      let other =
        tree.description == expected.name
        ? nil : seal?.offer ?? .init(.init(version: tree.version ?? 0, root: nil))
      let edits = try await edits(in: tree, seal, local)
      note(edits.map { .edited($0, other: other) } ?? .intact(other: other))
      nextWalk =
        .now
        + min(
          max(Self.pausePerFile * (seal?.fileCount ?? 0), Self.walkPauses.lowerBound),
          Self.walkPauses.upperBound)
    }
  }

  private func edits(in tree: TreeName, _ seal: TreeSeal?, _ local: LocalPaths) async throws -> TreeEdits? {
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
