package import Glibc
import StreamDiffCore

/// Where a transfer remembers the digests of a directory's files, so that the next one reads only those that changed.
///
/// The cache is off for a tree that contains it, so push a home directory with `--exclude /.cache/`. A pull trusts it
/// even on tmpfs and overlayfs, where a write through a memory mapping leaves no trace. Only `--checksum` undoes such a
/// write.
public struct ScanCache: Sendable {
  /// Whether a scan sees an entry, by its path and its status. It may block.
  package typealias Screen = @Sendable ([UInt8], stat) -> Bool

  /// `nil` turns the cache off.
  public var directory: String?
  /// Reads every file and renews the cache, as `--checksum` does.
  public var readsEverything = false
  /// The trees of a deployment share their inodes and therefore one cache, which also lists the files that a pull wrote.
  private(set) var isOfDeployment = false
  /// Keeps the scan in memory between the rounds of a continuous transfer.
  package var watched: WatchedTree?
  /// Set for the pull into the next tree of a deployment.
  package var next: NextTreeScan?
  /// Set for the trees of a deployment, whose scans must not read the application's files.
  package var screen: Screen?
  /// Makes the scan of a source fail at a file with one of these secrets. Such scans have a cache file of their own, so they
  /// skip only files that the same search has passed.
  package var secrets: SecretSearch?
  /// As `secrets`, but it skips all cached files, so that a push with a new token need not read its source again.
  var secretsInChangedFiles: SecretSearch?

  public init(directory: String?) { self.directory = directory }

  package init(ofDeployment directory: String) {
    self.directory = directory
    isOfDeployment = true
  }

  /// `STREAMDIFF_CACHE_DIR` (empty: off), or else `streamdiff/scans` in the user's cache directory.
  public static var standard: ScanCache { ScanCache(directory: UserDirectory.scans) }
}

/// The cache of one directory tree. All failures are ignored, because they only cost time. The file has a checksum, so it
/// needs no sync.
package struct ScanCacheFile: Sendable {
  private static let suffix = ".scan"
  /// Limits for the caches of other trees.
  private static let maximumFiles = 256
  private static let maximumBytes = 1 << 30

  let directory: String
  private let name: Digest
  /// Where its files are. The tree of a deployment may become the current one before its cache is saved.
  private let trees: [String]
  private var files: PrivateDirectory { PrivateDirectory(directory, suffix: Self.suffix) }
  private var path: String { files.path(of: name) }
  /// For a base, the file from the time when it was a searched source. A base is not searched, so it never writes that file.
  private var searchedName: Digest?
  package let appliedPaths: AppliedPaths
  package let lastPull: LastPull

  /// - Parameter copiesLinks: such a scan has other entries, and so a cache of its own.
  /// - Returns: `nil` if the cache is off, or would itself be part of the transfer.
  package init?(of root: String, _ options: ScanOptions, copiesLinks: Bool = false) {
    guard let given = options.cache.directory, let resolved = PathText.resolved(root),
      let directory = Self.resolve(given)
    else { return nil }
    let root = PathText.bytes(resolved == "/" ? resolved : resolved + "/")
    let own = PathText.bytes(directory + "/")
    guard !own.starts(with: root) || options.exclusions.contains(own[root.count...]) else { return nil }
    // A selection has a cache of its own, so that it neither loads nor replaces that of the entire tree.
    let selected: [UInt8] = (options.exclusions.selection?.paths ?? []).flatMap(DirectoryKey.record)
    let manner: UInt8 = (options.isArchive ? 1 : 0) | (copiesLinks ? 2 : 0)
    let identity =
      (options.cache.isOfDeployment ? [] : root + [manner]) + [UInt8](littleEndian: geteuid()) + selected
    self.directory = directory
    trees =
      options.cache.isOfDeployment ? [resolved, "\(PathText.split(given).directory)/current"] : [resolved]
    let name = SHA256.digest(identity)
    let searched = options.cache.secrets.map {
      SHA256.digest(name.bytes + $0.id.bytes + [SecretContent.revision])
    }
    if let searched, options.isSource {
      self.name = searched
    } else {
      self.name = name
      searchedName = searched
    }
    appliedPaths = AppliedPaths(in: directory, named: name)
    lastPull = LastPull(in: directory, named: name)
  }

  /// Resolves a path whose last components may not exist yet.
  package static func resolve(_ path: String) -> String? {
    if let resolved = PathText.resolved(path) { return resolved }
    let (parent, name) = PathText.split(path)
    guard parent != path else { return nil }
    return resolve(parent).map { "\($0 == "/" ? "" : $0)/\(PathText.string(name))" }
  }

  var exists: Bool { PathText.exists(path) }

  package func load() -> CachedScan? { searchedName.flatMap(load(named:)) ?? load(named: name) }

  private func load(named name: Digest) -> CachedScan? {
    files.read(name, limit: Self.maximumBytes).flatMap { CachedScan(decoding: $0, of: trees) }
  }

  func save(_ content: DirectoryContent) {
    guard fileSizeLimit == .max,
      content.entries.contains(where: { $0.isCacheable || $0.awaitsConfirmation }),
      PrivateDirectory.create(directory)
    else {
      return remove()
    }
    files.prune(keepingFiles: Self.maximumFiles, bytes: Self.maximumBytes)
    try? files.replace(name, isDurable: false) {
      try CachedScan.write(content.entries, content.tree, of: trees, to: SpillFile($0, path: path))
    }
  }

  /// Makes the next scan read these files of `content`, because a read has found other bytes than the scan.
  func forget(_ paths: Set<[UInt8]>, of content: DirectoryContent) {
    let stamps = Set(paths.compactMap { content.entry($0)?.stamp })
    guard !stamps.isEmpty, let cached = load() else { return }
    // Removed first, in case there is no space for the new file.
    remove()
    save(cached.content(distrusting: stamps))
  }

  func remove() { unlink(PathText.cString(path)) }
}
