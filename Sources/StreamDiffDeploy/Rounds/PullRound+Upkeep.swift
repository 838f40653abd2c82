import StreamDiffCore
import Synchronization

/// The work after a switch. A follower leaves it to the next round when its channel moves, since that may be a rollback.
extension PullRound {
  /// With so many unfinished removals, pruning no longer yields. Frequent releases would otherwise fill the disk.
  private static let mostUnfinishedRemovals: Int = 4

  func prune(_ trees: TreeSwitcher, previous: TreeName?, in deployment: Deployment) async throws {
    if await FileThreads.run({ deployment.unfinishedRemovals }) < Self.mostUnfinishedRemovals {
      interrupt(deployment) { _ in true }
    }
    defer { deployment.interruption.withLock { $0 = nil } }
    deployment.deferRenewal()
    try await trees.prune(in: deployment, previous: previous, preserving: machine.site.record.preserved)
    if !deployment.isInterrupted { await surveyDatabases() }
  }

  mutating func prepareSpare(_ trees: TreeSwitcher, in deployment: Deployment) async -> Event {
    // A round that is due already links the tree itself, or else comes here again.
    guard driver.source.following?.news.withLock(\.changes) == source.changes else { return .done }
    // The transfer's time ends here.
    endTransfer()
    return await linkSpare(trees, in: deployment)
  }

  private func linkSpare(_ trees: TreeSwitcher, in deployment: Deployment) async -> Event {
    // A new version needs the spare tree, and would only have to link it again.
    let kept = await FileThreads.run { (try? deployment.deployedTrees()) ?? [] }
    let running = machine.site.current?.offer.content.version ?? 0
    interrupt(deployment) { target in
      target.version < running || kept.contains { target.root.map($0.matches) == true }
    }
    defer { deployment.interruption.withLock { $0 = nil } }
    let scans = options.paths.isEmpty && !options.cache.readsEverything
    let isReady = await trees.prepareSpare(in: deployment, scans: scans)
    return isReady || deployment.isInterrupted ? .done : .treeUnusable
  }

  /// Interrupts the deployment's work for good once the channel has moved to such content.
  private func interrupt(
    _ deployment: Deployment, at isUrgent: @escaping @Sendable (MachineReport.Content) -> Bool
  ) {
    guard driver.source.tag != nil, let news = driver.source.following?.news else { return }
    let hasMoved = Mutex(false)
    let (seen, followed) = (source.changes, source.followed)
    deployment.interruption.withLock {
      $0 = {
        hasMoved.withLock { hasMoved in
          if hasMoved { return true }
          let target = news.withLock { $0.changes > seen ? $0.followed.target : nil }
          hasMoved = target != followed && target?.content.map(isUrgent) == true
          return hasMoved
        }
      }
    }
  }
}
