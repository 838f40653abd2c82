/// What the path of a watched tree leads to at one moment.
package struct TreeRoot: Equatable, Sendable {
  /// Absolute, without links, and ends in "/".
  package var path: [UInt8]
  /// Differs between any two directories.
  package var identity: [UInt64]
  package var mounts: [Mount]

  package init(path: [UInt8], identity: [UInt64], mounts: [Mount]) {
    self.path = path
    self.identity = identity
    self.mounts = mounts
  }
}

/// Tells files that were deleted from files that are out of sight, because their directory was replaced or unmounted.
///
/// If another directory has replaced the source, other than through a link, a following push sends its files but
/// deletes nothing and publishes no version. An unmounted file system below the source counts as unreadable. A restart
/// accepts either change.
package struct RootHistory: Sendable {
  private var last: TreeRoot?
  /// Mounts that are gone, with no other in their place.
  private var lost: [Mount] = []
  /// Whether another directory has taken the tree's place. Switching a link does not count: that is how releases are made.
  package var isReplaced = false

  package init() {}

  /// The mount point that held the whole tree, if it is no longer mounted.
  package var unmountedRoot: [UInt8]? { lost.first { last?.path.starts(with: $0.point) == true }?.point }

  /// The mount points below the top directory that are no longer mounted, as relative paths.
  package var unmountedPaths: [[UInt8]] {
    let root = last?.path ?? []
    return lost.filter { $0.point.count > root.count }.map { Array($0.point[root.count...]) }
  }

  package mutating func observe(_ root: TreeRoot) {
    defer { last = root }
    guard let last, last.path == root.path else { return self = RootHistory() }
    if last.identity != root.identity { isReplaced = true }
    guard last.mounts != root.mounts else { return }
    let (before, after) = (Set(last.mounts.map(\.id)), Set(root.mounts.map(\.id)))
    lost += last.mounts.filter { !after.contains($0.id) }
    for mount in root.mounts where !before.contains(mount.id) {
      if let index = lost.firstIndex(where: { $0.point == mount.point }) { lost.remove(at: index) }
    }
  }

  package mutating func forgetLostMounts() { lost = [] }
}
