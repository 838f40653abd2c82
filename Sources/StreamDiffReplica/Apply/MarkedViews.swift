package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// The state as it was at the last marks, for members that need a copy of it. Each is kept for a minute after its last use.
package final class MarkedViews: Sendable {
  package struct Marked: Sendable {
    package var root: GroupRoot
    /// Its trees are up to date.
    package var view: StateView

    package init(root: GroupRoot, view: StateView) { (self.root, self.view) = (root, view) }
  }

  private struct Kept: Sendable {
    var marked: Marked
    /// The first time after its last use that somebody looked; `nil` until then.
    var unusedSince: Duration?
    var wasUsed = false
  }

  private static let lifetime = Duration.seconds(60)
  /// A view keeps records that were replaced since on disk. However often somebody compares the group's states, those that are
  /// in use stay.
  private static let (unusedLimit, limit) = (3, 12)

  private let kept = Mutex<[Kept]>([])

  package func add(_ marked: Marked) {
    kept.withLock { kept in
      kept.append(Kept(marked: marked))
      guard kept.count > Self.unusedLimit else { return }
      if let position = kept.firstIndex(where: { !$0.wasUsed }), position < kept.count - 1 {
        kept.remove(at: position)
      } else if kept.count > Self.limit {
        kept.removeFirst()
      }
    }
  }

  /// - Returns: `nil` if there is none, or no longer.
  package func find(_ index: LogIndex) -> Marked? {
    kept.withLock { kept in
      guard let position = kept.firstIndex(where: { $0.marked.root.entry.index == index }) else { return nil }
      (kept[position].unusedSince, kept[position].wasUsed) = (nil, true)
      return kept[position].marked
    }
  }

  /// Releases what nobody has used for a while.
  /// - Returns: when to look again.
  func expire(now: Duration) -> Duration? {
    // Released outside the lock, since that takes time.
    let (due, expired) = kept.withLock { kept in
      for position in kept.indices where kept[position].unusedSince == nil {
        kept[position].unusedSince = now
      }
      func isExpired(_ each: Kept) -> Bool { now - (each.unusedSince ?? now) >= Self.lifetime }
      let expired = kept.filter(isExpired)
      kept.removeAll(where: isExpired)
      return (kept.compactMap(\.unusedSince).min().map { $0 + Self.lifetime }, expired)
    }
    withExtendedLifetime(expired) {}
    return due
  }

  /// Releases the views that no repair has asked for, since they keep deleted entries on disk.
  func removeUnused() {
    let former = kept.withLock { kept in
      defer { kept.removeAll { !$0.wasUsed } }
      return kept
    }
    withExtendedLifetime(former) {}
  }

  func removeAll() { kept.withLock { $0 = [] } }
}

extension SteppedReplica {
  /// Asks `target` what this replica should do now for a member that needs a repair.
  package func nextStep(of target: inout RepairTarget, now: Duration) -> RepairTarget.Step {
    // Read before the role: the outlook of a deposed leader looks like a lost quorum.
    let outlook = status.outlook(now: now)
    let situation = RepairTarget.Situation(
      isLeader: status.raft.role == .leader, needsRepair: status.withdrawal != nil, outlook: outlook,
      agreement: status.agreement.withLock { $0 })
    return target.next(situation, now: now) { marked.find($0)?.root }
  }
}
