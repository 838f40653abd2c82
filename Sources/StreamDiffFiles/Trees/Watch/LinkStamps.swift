import Glibc
import StreamDiffCore

/// What the links of a watched tree led to when a scan followed them.
///
/// inotify reports neither a change of a target outside the tree, nor a switched link further along a chain. A follower
/// therefore polls its links, at a cost that does not depend on the rest of the tree.
struct LinkStamps: Sendable {
  private struct Target {
    /// `nil` if the link could not be followed.
    let stamp: FileStamp?
    /// Whether a second write may have left the stamp as it is. See `StampTrust`.
    let isRecent: Bool
    let isDirectory: Bool
  }

  /// By the link's path, without a directory's "/".
  private var targets: [[UInt8]: Target] = [:]

  var isEmpty: Bool { targets.isEmpty }

  /// The links that lead to directories.
  var directories: [[UInt8]] { targets.filter(\.value.isDirectory).map(\.key) }

  func contains(_ path: [UInt8]) -> Bool { targets[path] != nil }

  /// Call this before the target is read.
  /// - Parameter status: that of the target; `nil` if the link could not be followed.
  mutating func note(_ path: [UInt8], leadsTo status: stat?) {
    let type = status.map { $0.st_mode & S_IFMT }
    let isRecent = type == S_IFREG && status.map(StampTrust.hasSettled) == false
    targets[path] = Target(
      stamp: status.map(FileStamp.init), isRecent: isRecent, isDirectory: type == S_IFDIR)
  }

  /// Takes the result of a walk over a part of the tree.
  mutating func replace(where isCovered: ([UInt8]) -> Bool, with new: LinkStamps) {
    targets = targets.filter { !isCovered($0.key) }.merging(new.targets) { $1 }
  }

  /// The links that a scan must follow again. Blocks.
  func changed(in tree: RootedDirectory) -> [[UInt8]] {
    // In key order, in which parent directories stay open.
    targets.inKeyOrder(by: \.key).filter { path, target in
      guard let status = try? tree.status(of: path) else { return target.stamp != nil }
      return FileStamp(status) != target.stamp || target.isRecent && StampTrust.hasSettled(status)
    }.map(\.key)
  }
}
