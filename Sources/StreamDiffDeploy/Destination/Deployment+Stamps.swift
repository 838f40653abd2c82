import Glibc
import StreamDiffCore
import Synchronization

/// Links and removes trees without voiding the scan cache. See `StampRenewal`. All functions block.
extension Deployment {
  struct Stamps {
    fileprivate var renewal: StampRenewal?
    fileprivate var isDeferred: Bool = false
    /// The tree whose files the latest pull has replaced in the next one.
    fileprivate var replacedTree: TreeName?
  }

  /// Lets all removals and links until `saveCache` share one renewal. Nothing may read the cache meanwhile.
  func deferRenewal() { stamps.withLock { $0.isDeferred = true } }

  /// Writes what is only in memory to the scan cache.
  func saveCache() {
    saveReplacedFiles()
    if var renewal = takeRenewal(), let tree = openBase() { renewal.finish(in: tree) }
    nextScan.save()
  }

  /// Call it before a pull into the next tree.
  func expectReplacedFiles() {
    saveReplacedFiles()
    let tree = base
    stamps.withLock { $0.replacedTree = tree }
  }

  private func saveReplacedFiles() {
    let (files, changes) = nextScan.takeReplaced()
    guard let tree = stamps.withLock({ $0.replacedTree.take() }) else { return }
    FormerFiles(at: path).add(files, after: changes, to: tree)
  }

  /// Ends a deferred renewal with the walk of the spare tree.
  func renewStamps(with found: [FoundEntry]) -> CachedScan? {
    var renewal = takeRenewal()
    return renewal?.finish(with: found)
  }

  /// Runs `body`, which may link any file of the current tree. Its argument is `nil` if there is no cache to keep.
  func keepingCache<Value>(_ body: (TreeLinker.LinkObserver?) throws(FileError) -> Value) throws(FileError)
    -> Value
  {
    let wasDeferred = stamps.withLock { exchange(&$0.isDeferred, with: true) }
    beginRenewal()
    defer { if !wasDeferred { saveCache() } }
    guard stamps.withLock({ $0.renewal != nil }) else { return try body(nil) }
    return try body { [self] status in noteNameChange(after: status) }
  }

  /// Removes a tree with one `stat` for each file, which serves both the cache and `isSpared`.
  /// - Parameter isSpared: takes a path within the tree, and its status if that can be read.
  func removeTree(_ top: [UInt8], sparing isSpared: ([UInt8], stat?) -> Bool = { _, _ in false })
    throws(FileError)
  {
    beginRenewal()
    defer { endRenewal() }
    let root = root
    var status: stat?
    try root.removeTree(top) { path in
      status = try? root.status(of: top + path)
      return isSpared(path, status)
    } didUnlink: {
      if let status, status.st_nlink > 1 { noteNameChange(after: status) }
    } until: {
      isInterrupted
    }
  }

  private func noteNameChange(after status: stat) {
    stamps.withLock { $0.renewal?.changes.note(after: status) }
  }

  private func beginRenewal() {
    guard stamps.withLock({ $0.renewal == nil }) else { return }
    saveReplacedFiles()
    guard let base else { return nextScan.save() }
    guard let (content, cache) = nextScan.take() ?? loadCache(of: base) else { return }
    let renewal = StampRenewal(content, for: cache)
    stamps.withLock { $0.renewal = renewal }
  }

  private func endRenewal() {
    if !stamps.withLock({ $0.isDeferred }) { saveCache() }
  }

  /// Also renews the `FormerFiles`.
  private func takeRenewal() -> StampRenewal? {
    let renewal = stamps.withLock { stamps in
      stamps.isDeferred = false
      return stamps.renewal.take()
    }
    guard let renewal else { return nil }
    FormerFiles(at: path).renew(after: renewal.changes, in: (try? deployedTrees()) ?? [])
    return renewal
  }

  /// All trees share one.
  func scanCache(of tree: TreeName) -> ScanCacheFile? {
    ScanCacheFile(of: path(of: tree), ScanOptions(cache: Self.cache(in: path)))
  }

  private func loadCache(of tree: TreeName) -> (content: DirectoryContent, cache: ScanCacheFile)? {
    guard let cache = scanCache(of: tree), let known = cache.load() else { return nil }
    return (known.content(distrusting: []), cache)
  }

  private func openBase() -> RootedDirectory? {
    base.flatMap { try? open($0) }
  }
}
