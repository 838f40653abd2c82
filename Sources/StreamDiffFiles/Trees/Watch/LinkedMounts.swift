import StreamDiffCore

/// Tells a linked directory that was emptied from one that was unmounted, as `RootHistory` does for the tree itself.
struct LinkedMounts: Sendable {
  /// By the link's path.
  private var histories: [[UInt8]: RootHistory] = [:]

  /// Call this after each scan. Blocks.
  /// - Returns: the directories of the tree that lie behind links and are no longer mounted.
  mutating func observe(_ links: LinkStamps, in location: TreeLocation, _ table: MountTable) throws(FileError)
    -> [[UInt8]]
  {
    // A link that is dead for a while keeps its history.
    histories = histories.filter { links.contains($0.key) }
    var unmounted: [[UInt8]] = []
    for link in links.directories {
      guard let resolved = PathText.resolved("\(location.path)/\(PathText.string(link))") else { continue }
      let target = PathText.bytes(resolved + "/")
      var history = histories[link] ?? RootHistory()
      history.observe(
        TreeRoot(path: target, identity: [], mounts: try table.mounts(around: target, excluding: .none)))
      histories[link] = history
      let lost = history.unmountedRoot == nil ? history.unmountedPaths : [[]]
      unmounted += lost.map { link + [UInt8(ascii: "/")] + $0 }
    }
    return unmounted
  }
}
