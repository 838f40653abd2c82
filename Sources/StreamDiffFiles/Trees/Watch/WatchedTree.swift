import Glibc
import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Keeps the scan of a directory between the rounds of a continuous transfer, and reads again only what inotify reports.
///
/// A scan finds it in `ScanCache.watched`. Only one scan may run at a time.
package final class WatchedTree: Sendable {
  package enum Role: Sendable {
    case source
    case destination
  }

  /// The last scan, and what it was a scan of.
  private struct Kept {
    var scan: KeptScan
    let root: TreeRoot
    /// Not pinned.
    let location: TreeLocation
    let options: ScanOptions
  }

  private struct State {
    var kept: Kept?
    var history = RootHistory()
    var linkedMounts = LinkedMounts()
    var distrusted: Set<[UInt8]> = []
    /// What pulls have written since the last scan.
    var written = WrittenFiles()
    var lastFullScan = (end: ContinuousClock.now, cost: Duration.zero)
    var nextWatchAttempt = ContinuousClock.now
    var nextLinkPoll = ContinuousClock.now
    /// Set while the kept scan shows directories that are readable only during a pull.
    var hasBorrowedModes = false
    var pollingReason: String?
    var fullScans = 0
    var checkedUntil: UInt64 = 0
  }

  /// How often an idle tree checks what its path leads to. inotify reports neither a switched link nor a new mount.
  private static let rootCheckInterval = Duration.seconds(1)
  private static let watchRetryInterval = Duration.seconds(600)
  /// How often one scan goes on to read the changes that were made while it ran.
  private static let maximumPasses = 3
  /// The first scan may read every file, which says little about the cost of later ones.
  private static let maximumFirstCost = Duration.seconds(1)

  private let role: Role
  let warn: @Sendable (String) -> Void
  private let watcher = DirectoryWatcher()
  private let mounts = MountTable()
  private let state = Mutex(State())

  package init(_ role: Role, warn: @escaping @Sendable (String) -> Void) {
    self.role = role
    self.warn = warn
  }

  package var fullScans: Int { state.withLock { $0.fullScans } }
  /// `nil` before the first scan.
  var isArchive: Bool? { state.withLock { $0.kept?.options.isArchive } }
  /// Whether inotify has reported changes that no scan has read.
  var hasPendingChanges: Bool { watcher.hasChanges() }

  var history: RootHistory {
    get { state.withLock { $0.history } }
    set { state.withLock { $0.history = newValue } }
  }

  /// Whether another directory has taken the place of a source. A push must not delete what it lacks.
  package var isReplaced: Bool { history.isReplaced }

  /// Makes the next scan read these files, because a read has found other bytes than the last one.
  func distrust(_ paths: Set<[UInt8]>) { state.withLock { $0.distrusted.formUnion(paths) } }

  /// Spares the next scan from cutting and hashing files that a pull has just written.
  func expect(_ written: [DirectoryEntry]) {
    state.withLock { state in for entry in written { state.written.add(entry) } }
  }

  // MARK: Unfinished files

  /// In Unix nanoseconds: files that last changed before this were finished when a round checked them.
  var checkedUntil: UInt64 {
    get { state.withLock { $0.checkedUntil } }
    set { state.withLock { $0.checkedUntil = newValue } }
  }

  /// What inotify has seen of a file's writers. Blocks.
  func trace(of path: [UInt8]) -> WriterTraces.Trace { watcher.trace(of: path) }

  /// Returns when nothing has changed for `time`.
  func waitUntilQuiet(for time: Duration, onChange: () -> Void) async throws {
    _ = try await hasChanged()
    var since = ContinuousClock.now
    while true {
      try await Task.sleep(until: since + time)
      guard try await hasChanged() else { return }
      onChange()
      // A change in a directory that was not watched yet has no event.
      since = watcher.lastEvent > since ? watcher.lastEvent : .now
    }
  }

  // MARK: Scanning

  /// Repeats the last scan; `nil` if there was none.
  func scanAgain() async throws -> DirectoryScan? {
    guard let kept = state.withLock({ $0.kept }) else { return nil }
    let location = try await FileThreads.run { () throws in try kept.location.pinned() }
    return try await scan(location, kept.options, meter: ScanMeter())
  }

  /// Scans again, and returns whether anything was written since the last scan. New directories are watched only from now on.
  func hasChanged() async throws -> Bool {
    let (hasEvents, before) = (hasPendingChanges, state.withLock { $0.kept?.scan.scan.content.tree.root })
    return try await scanAgain()?.content.tree.root != before || hasEvents
  }

  /// - Throws: as `DirectoryScan.run`, and if a source is unmounted or moves away during the scan.
  func scan(_ location: TreeLocation, _ given: ScanOptions, meter: ScanMeter) async throws -> DirectoryScan {
    var options = given
    options.cache.watched = nil
    options.watcher = watcher
    var root = try await observeRoot(of: location, options)
    var pass = 1
    let limit = ContinuousClock.now + ChangeBacklog.longestDelayForRemovals
    while true {
      // An `rm -r` may have begun during this round. The deletion guard could accept its first part.
      if role == .source { try await watcher.waitForRemovals(until: limit) }
      var (scan, hasRemovals) = try await catchUp(with: root, location, options, meter)
      let scanned = exchange(&root, with: try await observeRoot(of: location, options))
      let isFinal =
        pass == Self.maximumPasses || location.file != nil || state.withLock { $0.hasBorrowedModes }
      // What seems to be gone may have been renamed during the pass.
      let hasVanished = await !scan.vanishedPaths(in: location).isEmpty
      if !isFinal, root != scanned || hasVanished || hasRemovals && watcher.hasChanges() {
        pass += 1
        continue
      }
      guard role == .source else { return scan }
      guard root == scanned else { throw Self.moved(location) }
      let reason = FileError(
        .io, "is no longer mounted; mount it, or start the push again to go on without it")
      if location.file == nil {
        let linked = try await unmountedPaths(behind: scan.links, in: location).filter {
          !options.exclusions.contains($0)
        }
        scan.withhold((history.unmountedPaths + linked).map { UnreadEntry(path: $0, error: reason) })
      }
      return scan
    }
  }

  private func unmountedPaths(behind links: LinkStamps, in location: TreeLocation) async throws -> [[UInt8]] {
    guard location.copiedLinks != nil else { return [] }
    return try await FileThreads.run { [self] () throws(FileError) -> [[UInt8]] in
      var linked = state.withLock { $0.linkedMounts }
      let paths = try linked.observe(links, in: location, mounts)
      state.withLock { [linked] in $0.linkedMounts = linked }
      return paths
    }
  }

  private func observeRoot(of location: TreeLocation, _ options: ScanOptions) async throws -> TreeRoot {
    let root = try await FileThreads.run { () throws(FileError) -> TreeRoot in
      try self.root(of: location, options)
    }
    history.observe(root)
    if role == .source, let point = history.unmountedRoot {
      throw FileError(.changed, path: printable(point.dropLast()), "is no longer mounted")
    }
    return root
  }

  private func root(of location: TreeLocation, _ options: ScanOptions) throws(FileError) -> TreeRoot {
    let tree = try RootedDirectory(opening: location)
    let status = try tree.root.status(path: location.path)
    guard let resolved = PathText.resolved(location.path), !location.isSuperseded else {
      throw Self.moved(location)
    }
    let path = PathText.bytes(resolved == "/" ? resolved : resolved + "/")
    let watch = watcher.watch([], in: tree)
    return TreeRoot(
      path: path, identity: [UInt64(status.st_dev), UInt64(status.st_ino), UInt64(watch ?? 0)],
      mounts: try mounts.mounts(around: path, excluding: options.exclusions))
  }

  private static func moved(_ location: TreeLocation) -> FileError {
    FileError(.changed, path: location.path, "was moved, replaced or mounted while it was read")
  }

  /// Brings the kept scan up to date.
  /// - Returns: also whether entries may have been removed from it.
  private func catchUp(
    with root: TreeRoot, _ location: TreeLocation, _ options: ScanOptions, _ meter: ScanMeter
  )
    async throws -> (DirectoryScan, hasRemovals: Bool)
  {
    await pollLinks(in: location)
    var changes = watcher.take()
    let before = state.withLock { $0 }
    if changes.hasOverflowed, role == .source {
      warn("\(location.path) changed faster than its events could be queued: scanning all of it")
    }
    var scan: KeptScan
    var removed: [[UInt8]]?
    do {
      if let kept = before.kept, !changes.needsFullScan, kept.root == root, location.file == nil,
        kept.options.isArchive == options.isArchive,
        kept.options.exclusions == options.exclusions, watcher.failure == nil,
        !before.hasBorrowedModes,
        .now < nextFullScan
      {
        scan = kept.scan
        removed = try await scan.update(
          changes.names, distrusting: before.distrusted, expecting: before.written, in: location, options,
          meter: meter)
      } else {
        changes.requestFullScan(now: .zero)
        scan = try await scanAll(location, options, after: before, meter)
      }
    } catch {
      watcher.restore(changes)
      throw error
    }
    watcher.unwatch(removed, missingFrom: scan.scan.content)
    var plain = options
    plain.borrowedModes = nil
    state.withLock { [scan, plain] state in
      state.kept = Kept(scan: scan, root: root, location: location.unpinned, options: plain)
      state.distrusted = []
      state.written = WrittenFiles()
      state.hasBorrowedModes = options.borrowedModes?.isEmpty == false
    }
    reportPolling(of: location.path)
    return (scan.scan, removed.map { !$0.isEmpty } ?? true)
  }

  private func scanAll(
    _ location: TreeLocation, _ options: ScanOptions, after before: State, _ meter: ScanMeter
  )
    async throws -> KeptScan
  {
    let start = ContinuousClock.now
    let retries = before.nextWatchAttempt <= start
    let filter = DirectoryWatcher.Filter(
      exclusions: options.exclusions, isArchive: options.isArchive, tracksExcludedNames: role == .destination,
      singleFile: location.file?.localName)
    watcher.beginFullScan(filter, retries: retries)
    var known: CachedScan?
    if let kept = before.kept, kept.options.isArchive == options.isArchive, location.file == nil,
      !options.cache.readsEverything
    {
      known = await FileThreads.run {
        CachedScan(kept.scan.scan.content.entries, distrusting: before.distrusted)
      }
      known?.written.add(before.written)
      known?.isForSource = options.isSource
    }
    let scan = try await DirectoryScan.run(location, options, knowing: known, meter: meter)
    let kept = await FileThreads.run { [role] in KeptScan(scan, isDestination: role == .destination) }
    let cost = start.duration(to: .now)
    state.withLock { state in
      let isEstimate = before.kept == nil && location.file == nil
      state.lastFullScan = (.now, isEstimate ? min(cost, Self.maximumFirstCost) : cost)
      state.fullScans += 1
      if retries { state.nextWatchAttempt = .now + Self.watchRetryInterval }
    }
    return kept
  }

  // MARK: Waiting

  private var pollingReason: String? {
    watcher.failure
      ?? (watcher.hasSharedFileSystem
        ? "inotify misses remote changes on a network or FUSE file system" : nil)
  }

  /// Adds the followed links that have changed to the watcher's events. See `LinkStamps`.
  private func pollLinks(in location: TreeLocation) async {
    guard let links = state.withLock({ $0.kept?.scan.scan.links }), !links.isEmpty else { return }
    let start = ContinuousClock.now
    let changed = await FileThreads.run { (try? RootedDirectory(opening: location)).map(links.changed) ?? [] }
    watcher.noteReplaced(changed)
    state.withLock { $0.nextLinkPoll = .now + RescanPace.links.interval(after: start.duration(to: .now)) }
  }

  private func reportPolling(of path: String) {
    let reason = pollingReason
    guard state.withLock({ exchange(&$0.pollingReason, with: reason) }) != reason else { return }
    warn(reason.map { "polling \(path) for changes, because \($0)" } ?? "watching \(path) with inotify again")
  }

  private var nextFullScan: ContinuousClock.Instant {
    let (last, isFile) = state.withLock { ($0.lastFullScan, $0.kept?.location.file != nil) }
    let pace: RescanPace = pollingReason != nil ? .poll : isFile ? .file : .audit
    return last.end + pace.interval(after: last.cost)
  }

  /// Returns when a scan may find something new: changes have settled, the path leads elsewhere, or a full scan is due.
  /// - Parameter limit: how long to wait for a first change.
  package func waitForChanges(atMost limit: Duration? = nil) async throws {
    let end = limit.map { ContinuousClock.now + $0 }
    while true {
      try Task.checkCancellation()
      if let rest = watcher.timeUntilDue {
        guard rest > .zero else { return }
        // A writer that closes its file brings the time forward.
        try await Task.sleep(for: min(rest, ChangeBacklog.quietTime))
        continue
      }
      let kept = state.withLock { $0.kept }
      let deadline = [end, kept == nil ? nil : nextFullScan].compactMap(\.self).min()
      if let deadline, deadline <= .now { return }
      let check = ContinuousClock.now + Self.rootCheckInterval
      let hasEvent: Void? = try await withDeadline(min(deadline ?? check, check)) { [watcher] in
        try await watcher.waitForEvent()
      }
      guard hasEvent == nil, let kept else { continue }
      if await FileThreads.run({ [self] in try? root(of: kept.location, kept.options) }) != kept.root {
        return
      }
      if state.withLock({ $0.nextLinkPoll <= .now }) { await pollLinks(in: kept.location) }
    }
  }
}
