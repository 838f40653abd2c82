import StreamDiffCore

/// Where the current tree came from. Calls block.
///
/// A file in the deployment's state holds this. It is not synced: without it the deletion guard applies as usual.
struct TreeOrigin {
  private static let suffix: String = ".origin"

  private let files: PrivateDirectory

  /// Reading needs no lock.
  init(at path: String) {
    files = PrivateDirectory(Deployment.statePath(in: path), suffix: Self.suffix)
  }

  init(in deployment: Deployment) { self.init(at: deployment.path) }

  /// See `PullClient.publisher`.
  func publisher(of tree: TreeName) -> String? {
    Self.read("publisher", of: tree, in: files).map { String(decoding: $0, as: UTF8.self) }
  }

  /// The publisher of a tree of the deployment at `path`. It takes no lock.
  static func publisher(of tree: TreeName, at path: String) -> String? {
    TreeOrigin(at: path).publisher(of: tree)
  }

  func record(_ seal: TreeSeal, of tree: TreeName) {
    guard seal.version != nil else { return }
    setPublisher(seal.publisher, of: tree)
  }

  func setPublisher(_ text: String?, of tree: TreeName) {
    write("publisher", of: tree, Array((text ?? "").utf8))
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
