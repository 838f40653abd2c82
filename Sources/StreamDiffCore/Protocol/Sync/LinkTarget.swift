/// Judges the target of a symbolic link by its text, without a file system.
package enum LinkTarget {
  /// Whether a relative target climbs above the root of the tree, so that a copy of the tree lacks what the link names.
  ///
  /// A target that climbs out and comes back by the root's name leaves the tree too, because a copy may have another name.
  ///
  /// - Parameter path: the link's path inside the tree.
  /// - Returns: `false` for an absolute target.
  package static func leavesTree(_ target: [UInt8], from path: [UInt8]) -> Bool {
    let (slash, dot) = (UInt8(ascii: "/"), UInt8(ascii: "."))
    guard target.first != slash else { return false }
    var depth = path.split(separator: slash).dropLast().count
    for name in target.split(separator: slash) where name != [dot] {
      depth += name == [dot, dot] ? -1 : 1
      if depth < 0 { return true }
    }
    return false
  }
}
