import Glibc

/// The link through which a web server finds the assets of the former version. All functions block.
///
/// It changes just before `current` does, so that no request finds an asset in neither tree, and so that it never names a version
/// which the switch withdraws. A pull that is killed in between leaves it on the live tree.
///
/// The link keeps no tree from being removed, and goes before its tree does.
extension Deployment {
  static let previousLink = ".streamdiff-previous"

  /// Call it before each switch.
  /// - Parameter tree: see `DeploymentMachine.previousTreeAfterSwitch`.
  func setPrevious(_ tree: TreeName?, warn: (String) -> Void) {
    guard let tree else { return removePreviousLink() }
    let link = "\(PathText.display(path))/\(Self.previousLink)"
    guard previous != nil || !has(Self.previousLink) else {
      return warn(
        "\(link) is no link to a tree, so it stays as it is: remove it to serve the former version's assets")
    }
    let temporary = "\(Self.state)/link"
    let directory = root.root
    unlinkat(directory.descriptor, temporary, 0)
    do throws(FileError) {
      // `makeLink` would give up the caches for it.
      guard symlinkat(Self.place(of: tree), directory.descriptor, temporary) == 0 else {
        throw .system("symlink", path: "\(path)/\(temporary)")
      }
      try rename(temporary, to: Self.previousLink)
    } catch {
      removePreviousLink()
      warn("cannot write \(link), so open pages may miss the former version's assets: \(error)")
    }
  }

  /// Removes a link that the latest switch has not set, for example because a pull was killed.
  func removeStalePreviousLink() {
    guard let previous, previous.serial != current.flatMap({ order.predecessor(of: $0.serial) }) else {
      return
    }
    removePreviousLink()
  }

  /// Leaves anything else with that name alone.
  func removePreviousLink() {
    if previous != nil { unlinkat(root.root.descriptor, Self.previousLink, 0) }
  }

  /// The tree that the link names, even if that is gone.
  var previous: TreeName? { target(of: Self.previousLink) }
}
