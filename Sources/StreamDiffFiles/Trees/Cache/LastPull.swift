import StreamDiffCore

/// The root that a keyspace had when a pull last made a directory equal to it, or to its selected part. It tells the next
/// pull's source where a patch should start. Calls block.
///
/// The file is a hint beside the scan cache, and all failures are ignored.
///
///     root of the entire keyspace | SHA-256 of the directory's root, the patterns and the selected paths
package struct LastPull: Sendable {
  private static let maximumFiles: Int = 1024

  private let files: PrivateDirectory
  private let name: Digest

  init(in directory: String, named name: Digest) {
    files = PrivateDirectory(directory, suffix: ".root")
    self.name = name
  }

  package func save(_ completeRoot: Digest, pulledAs root: Digest, without exclusions: Exclusions) {
    let bytes = completeRoot.bytes + Self.state(root, exclusions).bytes
    let old = files.read(name, limit: bytes.count)
    guard bytes != old else { return }
    if old == nil { files.prune(keepingFiles: Self.maximumFiles, bytes: .max) }
    try? files.write(bytes, as: name, isDurable: false)
  }

  /// - Parameter root: the directory's root now.
  func load(at root: Digest, without exclusions: Exclusions) -> (completeRoot: Digest, isIntact: Bool)? {
    var reader = LittleEndianReader(files.read(name, limit: 2 * Digest.byteCount) ?? [])
    guard let completeRoot = reader.digest(), let state = reader.digest() else { return nil }
    return (completeRoot, state == Self.state(root, exclusions))
  }

  private static func state(_ root: Digest, _ exclusions: Exclusions) -> Digest {
    let parts = exclusions.texts.map { Array($0.utf8) } + [[]] + (exclusions.selection?.paths ?? [])
    return SHA256.digest(root.bytes + parts.flatMap { $0 + [0] })
  }
}
