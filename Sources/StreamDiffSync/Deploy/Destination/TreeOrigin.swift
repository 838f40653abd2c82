import Glibc
import StreamDiffCore

/// Where the current tree came from, and which of its files a pull has written. Calls block.
///
/// Two files in the deployment's state hold this. They are not synced: without them the deletion guard applies as usual.
struct TreeOrigin {
  private static let suffix: String = ".origin"

  private let files: PrivateDirectory
  private let path: String

  /// Reading needs no lock.
  init(at path: String) {
    self.path = path
    files = PrivateDirectory(Deployment.statePath(in: path), suffix: Self.suffix)
  }

  init(in deployment: Deployment) { self.init(at: deployment.path) }

  /// See `PullClient.publisher`.
  func publisher(of tree: TreeName) -> String? {
    Self.publisher(of: tree, at: path)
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

  /// The `TreeSeal.pathList` of the files that a pull has written.
  func pulledFiles(of tree: TreeName) -> [UInt8] { Self.read("files", of: tree, in: files) ?? [] }

  /// Plans the removal of files from a tree without reading them. It takes none of them for renamed.
  /// - Parameter list: a `TreeSeal.pathList` of those that do not count.
  func plan(deleting deleted: Set<[UInt8]>, of tree: TreeName, _ local: LocalPaths, except list: [UInt8] = [])
    throws -> ChangePlan
  {
    let counted = Self.paths(deleted, except: list)
    var plan = ChangePlan(isDirectory: true)
    let location = TreeLocation(directory: Deployment.path(of: tree.description, in: path))
    let directory = try RootedDirectory(opening: location)
    let logs = WriteAheadFiles(in: directory, local)
    directory.forEachFile(skipping: local.contains) { path, status in
      guard !logs.holdsNoData(path) else { return }
      // Python adds bytecode by itself, and can do so again.
      guard !PythonCache.contains(path) else { return }
      // About one piece for each 8 KiB.
      let pieces: Int = 1 + Int(status.st_size) >> 13
      plan.heldFiles = (plan.heldFiles ?? 0) + 1
      plan.heldRecords += 1 + pieces
      guard counted.contains(path) else { return }
      plan.remove(path[...])
      plan.remove(parts: pieces, of: path[...])
    }
    return plan
  }

  /// - Parameter list: a `TreeSeal.pathList`.
  static func paths(_ paths: Set<[UInt8]>, except list: [UInt8]) -> Set<[UInt8]> {
    let listed = Set(stride(from: 0, to: list.count - 7, by: 8).map { list[$0..<$0 + 8] })
    return paths.filter { !listed.contains(SHA256.digest($0).bytes.prefix(8)) }
  }

  private static func read(_ name: String, of tree: TreeName, in files: PrivateDirectory) -> [UInt8]? {
    let header: [UInt8] = Array("\(tree)\n".utf8)
    guard let bytes = files.peek(SHA256.digest(Array(name.utf8)), limit: 1 << 30), bytes.starts(with: header),
      bytes.count > header.count
    else { return nil }
    return Array(bytes.dropFirst(header.count))
  }

  private func write(_ name: String, of tree: TreeName, _ bytes: [UInt8]) {
    try? files.write("\(tree)\n".utf8 + bytes, as: SHA256.digest(Array(name.utf8)), isDurable: false)
  }
}
