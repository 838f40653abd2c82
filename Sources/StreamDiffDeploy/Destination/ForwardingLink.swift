import Glibc
import StreamDiffCore

/// The symbolic link that takes the place of an entry which has moved to another tree. A process that still runs in the old
/// tree follows it, and so shares the entry with the new process. Calls block.
///
/// Its text alone identifies it: `../TREE/PATH` at `PATH`, with one more `../` for each parent.
enum ForwardingLink {
  static func text(at path: [UInt8], to tree: TreeName) -> [UInt8] {
    let ascent = String(repeating: "../", count: BytePath(path).parents.count + 1)
    return Array("\(ascent)\(tree)/".utf8) + BytePath(path).withoutSlash
  }

  /// - Returns: `nil` unless the entry at this path is such a link.
  static func destination(at path: [UInt8], in root: RootedDirectory) -> TreeName? {
    guard let found = try? FileReader(root).target(of: path) else { return nil }
    let names = found.split(separator: UInt8(ascii: "/")).dropFirst(BytePath(path).parents.count + 1)
    guard let tree = names.first.flatMap({ TreeName($0) }) else { return nil }
    return found == text(at: path, to: tree) ? tree : nil
  }

  static func exists(at path: [UInt8], in root: RootedDirectory) -> Bool {
    destination(at: path, in: root) != nil
  }

  /// Leaves any other entry alone.
  static func remove(at path: [UInt8], in root: RootedDirectory) {
    if exists(at: path, in: root) { try? root.removeTree(BytePath(path).withoutSlash) }
  }
}
