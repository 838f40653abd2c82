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
  /// The result of the last reading of files that had other modification times.
  private let verified: Mutex<(tree: TreeName, touches: UInt64, isIntact: Bool)?> = Mutex(nil)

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
      let isIntact = if let seal { try await isIntact(tree, seal, local) } else { true }
      note(isIntact ? .intact(other: other) : .edited(other: other))
      nextWalk =
        .now
        + min(
          max(Self.pausePerFile * (seal?.fileCount ?? 0), Self.walkPauses.lowerBound),
          Self.walkPauses.upperBound)
    }
  }

  /// Reads the files only if their times have changed and their sizes have not.
  private func isIntact(_ tree: TreeName, _ seal: TreeSeal, _ local: LocalPaths) async throws -> Bool {
    let place = Deployment.path(of: tree.description, in: path)
    let touches = await FileThreads.run {
      (try? RootedDirectory(opening: TreeLocation(directory: place))).flatMap(seal.listedFiles)?.touches
    }
    guard let touches, touches != 0 else { return touches != nil }
    if let known = verified.withLock({ $0 }), known.tree == tree, known.touches == touches {
      return known.isIntact
    }
    let kept = await FileThreads.run { KeptTree(at: place, seal, beside: place, local) }
    let isIntact = await kept?.root(matching: tree, isArchive: seal.isArchive, local) != nil
    try Task.checkCancellation()
    verified.withLock { $0 = (tree, touches, isIntact) }
    return isIntact
  }
}
