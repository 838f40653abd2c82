import Glibc
import StreamDiffCore

/// Where the current tree came from, and which of its files a pull has written. Calls block.
///
/// Two files in the deployment's state hold this. They are not synced: without them the deletion guard applies as usual.
struct TreeOrigin {
  private static let suffix: String = ".origin"

  private let files: PrivateDirectory
  private let deployment: Deployment

  init(in deployment: Deployment) {
    self.deployment = deployment
    files = PrivateDirectory(deployment.statePath, suffix: Self.suffix)
  }

  /// See `PullClient.publisher`.
  func publisher(of tree: TreeName) -> String? {
    Self.publisher(of: tree, at: deployment.path)
  }

  /// The publisher of a tree of the deployment at `path`. It takes no lock.
  static func publisher(of tree: TreeName, at path: String) -> String? {
    let files = PrivateDirectory(Deployment.statePath(in: path), suffix: suffix)
    return read("publisher", of: tree, in: files).map { String(decoding: $0, as: UTF8.self) }
  }

  /// - Parameter seal: made before any program could write to the tree.
  func record(_ seal: TreeSeal, of tree: TreeName) {
    guard seal.version != nil else { return }
    write("files", of: tree, seal.pathList)
    setPublisher(seal.publisher, of: tree)
  }

  func setPublisher(_ text: String?, of tree: TreeName) {
    write("publisher", of: tree, Array((text ?? "").utf8))
  }

  /// Applies the deletion guard to those of the deleted files that no pull wrote.
  func checkOtherFiles(among deleted: Set<[UInt8]>, of tree: TreeName, _ local: LocalPaths) throws {
    try check(deleting: deleted, of: tree, local, except: Self.read("files", of: tree, in: files) ?? [])
  }

  /// Applies the deletion guard to files of a tree, and takes none of them for renamed.
  /// - Parameter list: a `TreeSeal.pathList` of those that do not count.
  func check(
    deleting deleted: Set<[UInt8]>, of tree: TreeName, _ local: LocalPaths, except list: [UInt8] = []
  ) throws {
    let written = Set(stride(from: 0, to: list.count - 7, by: 8).map { list[$0..<$0 + 8] })
    var (all, others): ((files: Int, records: Int), (files: Int, records: Int)) = ((0, 0), (0, 0))
    let directory = try RootedDirectory(opening: TreeLocation(directory: deployment.path(of: tree)))
    directory.forEachFile(skipping: local.contains) { path, status in
      // One record, and about one piece for each 8 KiB.
      let records: Int = 2 + Int(status.st_size) >> 13
      all = (all.files + 1, all.records + records)
      guard deleted.contains(path), !written.contains(SHA256.digest(path).bytes.prefix(8)) else { return }
      others = (others.files + 1, others.records + records)
    }
    let state = "no pull wrote them, and nothing has been changed"
    try DeletionGuard.check(others.files, of: all.files, "files", state)
    try DeletionGuard.check(others.records, of: all.records, DeletionGuard.Round.entryNoun, state)
  }

  private static func read(_ name: String, of tree: TreeName, in files: PrivateDirectory) -> [UInt8]? {
    let header: [UInt8] = Array("\(tree)\n".utf8)
    guard let bytes = files.read(SHA256.digest(Array(name.utf8)), limit: 1 << 30), bytes.starts(with: header),
      bytes.count > header.count
    else { return nil }
    return Array(bytes.dropFirst(header.count))
  }

  private func write(_ name: String, of tree: TreeName, _ bytes: [UInt8]) {
    try? files.write("\(tree)\n".utf8 + bytes, as: SHA256.digest(Array(name.utf8)), isDurable: false)
  }
}
