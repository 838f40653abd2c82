import StreamDiffCore
import Synchronization

/// Remembers the channel that a destination follows, so that a pull of anything else can warn.
///
/// A deployment keeps the name in its own state, and any other destination in the user's cache. Errors are ignored.
package final class ChannelMemory: Sendable {
  /// Limits for the files in the cache.
  private static let maximumFiles: Int = 256
  private static let fileBytes: Int = 1024

  private let path: String
  private let layout: (any PullLayout)?
  private let cacheDirectory: String?
  private let pulled: VersionTag?
  private let readsDefault: Bool
  /// The tag to remember. A single pull that writes in place makes a copy, and follows nothing.
  private let followed: VersionTag?
  private let needsSaving: Mutex<Bool> = Mutex(false)

  /// - Returns: `nil` unless the destination is a path.
  init?(of destination: TransferLocation, from source: any VersionSource, _ options: PullOptions) {
    guard case .path(let path) = destination else { return nil }
    self.path = path
    layout = options.layout
    cacheDirectory = options.cache.directory
    pulled = source.tag
    readsDefault = source.readsDefaultVersion
    followed = layout != nil || source.following != nil ? source.tag : nil
  }

  /// Warns if the destination followed another channel. Call it before the first round.
  func check(warn: (String) -> Void) async {
    let (former, exists) = await FileThreads.run { (self.read(), PathText.exists(self.path)) }
    if readsDefault, former == .stable, exists { return }
    // The cache may still describe an earlier directory at this path.
    needsSaving.withLock { $0 = former != pulled || !exists }
    ChannelHints.warning(for: PathText.display(path), from: former, to: pulled, isDeployment: layout != nil)
      .map(warn)
  }

  /// Whether the destination has followed `stable`, so that it must not fall back to the newest version.
  func followsStable() async -> Bool {
    await FileThreads.run { PathText.exists(self.path) && self.read() == .stable }
  }

  /// Call it after a round that has succeeded, while that holds the lock of a deployment.
  package func save() async {
    guard needsSaving.withLock({ exchange(&$0, with: false) }) else { return }
    await FileThreads.run { [self] in
      guard read() != followed else { return }
      let bytes = Array((followed?.description ?? "").utf8)
      if let layout {
        try? layout.save(channel: bytes, in: path)
      } else if let (files, name) = cacheEntry {
        try? files.write(bytes, as: name, isDurable: false)
        files.prune(keepingFiles: Self.maximumFiles, bytes: Self.maximumFiles * Self.fileBytes)
      }
    }
  }

  private func read() -> VersionTag? {
    let bytes: [UInt8]? =
      if let layout { layout.savedChannel(in: path) } else {
        cacheEntry.flatMap { $0.files.read($0.name, limit: Self.fileBytes) }
      }
    return bytes.flatMap { VersionTag(String(decoding: $0, as: UTF8.self)) }
  }

  /// `nil` if there is no cache, or it lies within the destination.
  private var cacheEntry: (files: PrivateDirectory, name: Digest)? {
    guard let root = PathText.resolved(path),
      let directory = cacheDirectory.flatMap({ ScanCacheFile.resolve($0) }),
      root != "/", !"\(directory)/".hasPrefix("\(root)/")
    else { return nil }
    return (PrivateDirectory(directory, suffix: ".channel"), SHA256.digest(PathText.bytes(root)))
  }
}
