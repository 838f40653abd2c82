/// The disk space of a tree that is linked from the current one and then updated.
package struct TreeSpaceEstimate: Sendable {
  private static let blockBytes: Int = 4096
  /// For a file's name, and its entries in the seal and in the scan cache.
  private static let bytesPerFile: Int = 512
  /// The scan cache has a digest for each piece of the content.
  private static let contentBytesPerCacheByte: Int = 128
  /// For the other files of the deployment's state.
  private static let stateFiles: Int = 16

  private let contentBytes: Int
  private let changes: Int
  private var reusedBytes: Int = 0
  private var links: Int = 0
  private var directories: Set<[UInt8]> = []

  /// - Parameter changes: the entries that the update writes.
  package init(contentBytes: UInt64, changes: Int) {
    self.contentBytes = Int(min(contentBytes, 1 << 60))
    self.changes = changes
  }

  /// Counts a file of the current tree.
  /// - Parameter bytes: its size if the new version has it too.
  package mutating func addLink(in parents: [[UInt8]], reusing bytes: Int) {
    links += 1
    reusedBytes += bytes
    directories.formUnion(parents)
  }

  package var space: DiskAmount {
    let inodes = changes + directories.count + Self.stateFiles
    let state = (links + changes) * Self.bytesPerFile + contentBytes / Self.contentBytesPerCacheByte
    return DiskAmount(
      bytes: max(contentBytes - reusedBytes, 0) + inodes * Self.blockBytes + state, inodes: inodes)
  }
}
