import Glibc
import StreamDiffCore

/// An entry of a directory tree that could not be read, or that kept changing.
public struct UnreadEntry: Sendable {
  /// Relative; a directory's path ends in "/", and nothing below it was read either.
  public let path: [UInt8]
  public let error: FileError
}

package struct ScanOptions: Sendable {
  package var exclusions = Exclusions.none
  /// Also reads `FileAttributes`, set-id bits, special files and the top directory itself.
  package var isArchive = false
  package var cache = ScanCache(directory: nil)
  /// Reads the cached files whose stamps would miss a write through a memory mapping. Nothing else would show that a source
  /// has changed, while the cached pieces of a destination or a base are checked when they are used.
  var isSource = false
  /// Set for the destination of a pull.
  var borrowedModes: BorrowedModes?
  /// Set if the scan reads only some files.
  var scope: ReadScope?
  /// Watches each directory before it is listed.
  var watcher: DirectoryWatcher?
  /// Receives the entries that a walk has found, before any is read. An update of a watched tree finds only those that may
  /// have changed. The function may block. It must not capture the location: a watched tree keeps the function between scans,
  /// and a pinned location would keep the file system from being unmounted.
  var didWalk: (@Sendable ([FoundEntry], TreeLocation) throws -> Void)?
  /// Supplies the earlier scan after the walk. The cache file is read only if it returns `nil`. The function may block.
  package var recall: (@Sendable ([FoundEntry]) -> CachedScan?)?
  /// Called before files are read, if every name could be listed.
  var willRead: (@Sendable (GrowingSource) -> Void)?
}

/// Reads a directory tree: first all names, then every file that the cache does not know, several at a time.
package struct DirectoryScan {
  package var content: DirectoryContent
  /// What `content` lacks, though it is there. In key order.
  var unread: [UnreadEntry]
  /// Sockets, pipes and devices, which are left out.
  var skipped: [[UInt8]]
  /// Paths of partial files, which are left out.
  var partialFiles: [[UInt8]]
  /// Files that are setuid or setgid; these bits are not transferred.
  var setIDFiles: [[UInt8]]
  /// Programs of a source that have capabilities, which are not transferred.
  var capabilityFiles: [[UInt8]]
  var excluded: ExcludedPaths
  /// The links that a watched scan has followed.
  var links: LinkStamps
  let cache: ScanCacheFile?
  /// The files outside `ScanOptions.scope`, which are left out.
  var unopened: [[UInt8]] = []
  /// The stamp that the top directory had before it was listed.
  var topStamp: FileStamp?

  /// - Parameter known: stands in for a missing cache file.
  /// - Throws: a `FileError` where the directory itself cannot be read, or nothing can be.
  package static func run(
    _ location: TreeLocation, _ options: ScanOptions, knowing known: CachedScan? = nil, meter: ScanMeter
  ) async throws -> DirectoryScan {
    if let watched = options.cache.watched { return try await watched.scan(location, options, meter: meter) }
    if let known = try await options.cache.next?.scan(location, options, meter: meter) { return known }
    if options.isArchive { try Inode.checkAvailable() }
    // A single file is often a database, and writes through a memory mapping may leave its times unchanged.
    let cache = await FileThreads.run {
      location.file == nil
        ? ScanCacheFile(of: location.path, options, copiesLinks: location.copiedLinks != nil) : nil
    }
    let loadsCache = !options.cache.readsEverything && options.recall == nil
    async let loading = FileThreads.run { loadsCache ? cache?.load() : nil }
    let walk = try await FileThreads.run { try DirectoryWalk(RootedDirectory(opening: location), options) }
    if let didWalk = options.didWalk { try await FileThreads.run { try didWalk(walk.found, location) } }
    var cached = await loading
    if let recall = options.recall { cached = await FileThreads.run { recall(walk.found) ?? cache?.load() } }
    let earlier = cached.map { loaded in
      var loaded = loaded
      loaded.isForSource = options.isSource
      if let known { loaded.written.add(known.written) }
      return loaded
    }
    if let earlier, !options.isArchive, walk.unread.isEmpty {
      let content = try await FileThreads.run {
        earlier.unchangedContent(walk.found, in: try RootedDirectory(opening: location))
      }
      if let content {
        if earlier.hasDeviceNumbers { await FileThreads.run { cache?.save(content) } }
        return result(of: walk, content, unread: [], cache)
      }
    }
    let files = try await ScannedFiles.read(walk.found, in: location, earlier: earlier ?? known, meter) {
      if walk.unread.isEmpty { options.willRead?(GrowingSource(files: $0, location: location)) }
    }
    let unread = (walk.unread + files.unread).inKeyOrder(by: \.path)
    if let top = unread.first, top.path.isEmpty { throw top.error }
    let content = await FileThreads.run {
      let entries = options.isArchive ? files.entries.markingHardLinks() : files.entries
      let (content, isChanged) = earlier?.content(of: entries) ?? (DirectoryContent(entries), true)
      if isChanged { cache?.save(content) }
      return content
    }
    return result(of: walk, content, unread: unread, cache)
  }

  private static func result(
    of walk: DirectoryWalk, _ content: DirectoryContent, unread: [UnreadEntry], _ cache: ScanCacheFile?
  ) -> DirectoryScan {
    DirectoryScan(
      content: content, unread: unread, skipped: walk.skipped, partialFiles: walk.partialFiles,
      setIDFiles: walk.setIDFiles, capabilityFiles: walk.capabilityFiles,
      excluded: ExcludedPaths(walk.excluded), links: walk.links, cache: cache, unopened: walk.unopened,
      topStamp: walk.topStamp)
  }
}

/// The names and statuses in a directory tree, before any file is read. Links are followed only if the tree does so.
package struct DirectoryWalk {
  /// In key order. See `DirectoryScan` for the other results.
  package private(set) var found: [FoundEntry] = []
  package private(set) var unread: [UnreadEntry] = []
  package private(set) var skipped: [[UInt8]] = []
  package private(set) var partialFiles: [[UInt8]] = []
  package private(set) var setIDFiles: [[UInt8]] = []
  private(set) var capabilityFiles: [[UInt8]] = []
  package private(set) var excluded: [[UInt8]] = []
  private(set) var unopened: [[UInt8]] = []
  private(set) var topStamp: FileStamp?
  private(set) var links = LinkStamps()
  private var loops = LoopGuard()
  private var probe = CapabilityProbe()
  private let options: ScanOptions

  /// Begins a walk over parts of a tree, whose results are in the order of its calls.
  init(_ options: ScanOptions) { self.options = options }

  /// Walks everything under `tree` that is not excluded.
  package init(_ tree: RootedDirectory, _ options: ScanOptions) throws(FileError) {
    self.options = options
    if let file = tree.singleFile {
      partialFiles = ((try? tree.names(in: [])) ?? []).filter(file.ownsTemporary)
      do throws(FileError) {
        if let entry = try entry(file.name, tree.status(of: file.name), in: tree) { found = [entry] }
      } catch {
        if error.code == .refused { unread = [UnreadEntry(path: file.name, error: error)] }
      }
      return
    }
    topStamp = tree.stamp(of: [])
    try addTop(of: tree)
    try addAll(list([], of: tree), of: tree)
  }

  /// Adds the top directory itself to an archive.
  mutating func addTop(of tree: RootedDirectory) throws(FileError) {
    guard options.isArchive else { return }
    var top = FoundEntry([], try tree.status(of: []), isArchive: true)
    if let mode = options.borrowedModes?.rootMode { top.mode = mode }
    found.append(top)
  }

  mutating func add(_ entry: FoundEntry) { found.append(entry) }

  /// Adds entries with everything below them.
  /// - Parameter entries: in reverse key order.
  mutating func addAll(_ entries: [FoundEntry], of tree: RootedDirectory) throws(FileError) {
    // A depth-first walk over sorted directories yields key order.
    var waiting = entries
    while let entry = waiting.popLast() {
      found.append(entry)
      guard entry.kind == .directory else { continue }
      options.borrowedModes?.makeListable(entry.path, mode: entry.mode, in: tree)
      options.watcher?.watch(entry.path, in: tree)
      do throws(FileError) { waiting += try list(entry.path, of: tree) } catch {
        try leaveOut(entry.path, because: error)
      }
    }
  }

  /// - Returns: the entries of `directory`, in reverse key order.
  private mutating func list(_ directory: [UInt8], of tree: RootedDirectory) throws(FileError) -> [FoundEntry]
  {
    let names = try tree.names(in: directory).sorted { KeyOrder.precedes($1, $0) }
    guard let first = names.first else { return [] }
    let parent = try tree.parent(of: directory + first).directory
    if !options.isArchive, found.last?.path == directory, parent.accessListBits(of: 0) == nil {
      found[found.count - 1].mayHaveAccessList = false
    }
    var entries: [FoundEntry] = []
    entries.reserveCapacity(names.count)
    for name in names {
      let path = directory + name
      do throws(FileError) {
        guard try admits(path, named: name[...], in: tree) else { continue }
        let status = try status(of: path, named: name[...], in: parent, of: tree)
        if let entry = try entry(path, status, in: tree) { entries.append(entry) }
      } catch {
        try leaveOut(path, because: error)
      }
    }
    // The slash after a directory's name can move it.
    if entries.contains(where: { $0.kind == .directory }) {
      entries.sort { KeyOrder.precedes($1.path, $0.path) }
    }
    return entries
  }

  /// Looks at a name that may no longer exist.
  /// - Returns: `nil` if it does not, or is left out.
  mutating func look(at path: [UInt8], in tree: RootedDirectory) throws(FileError) -> FoundEntry? {
    do throws(FileError) {
      let (parent, name) = try tree.parent(of: path)
      // A link that is left out may lead nowhere.
      if tree.isFollowedLink(name, in: parent), try !admits(path, named: name, in: tree) { return nil }
      let status = try status(of: path, named: name, in: parent, of: tree)
      return try admits(path, named: BytePath(path).name, in: tree)
        ? entry(path, status, in: tree) : nil
    } catch {
      if error.code != .changed, error.errorNumber != ENOTDIR { try leaveOut(path, because: error) }
      return nil
    }
  }

  private mutating func status(
    of path: [UInt8], named name: ArraySlice<UInt8>, in parent: OpenFile, of tree: RootedDirectory
  ) throws(FileError) -> stat {
    let isPolled = options.watcher != nil && tree.isFollowedLink(name, in: parent)
    if isPolled { links.note(path, leadsTo: nil) }
    let status = try tree.status(of: path, named: name, in: parent)
    if isPolled { links.note(path, leadsTo: status) }
    return status
  }

  /// Decides by its name whether an entry belongs to the scan.
  private mutating func admits(_ path: [UInt8], named name: ArraySlice<UInt8>, in tree: RootedDirectory)
    throws(FileError) -> Bool
  {
    if TemporaryName.matches(name) {
      partialFiles.append(path)
      return false
    }
    if options.exclusions.contains(path), !isIncludedDirectory(path, in: tree) {
      excluded.append(path)
      return false
    }
    guard path.count < DirectoryKey.maximumPathBytes else {
      throw FileError(
        .tooLarge, path: tree.display(path), "a path of over \(DirectoryKey.maximumPathBytes - 1) bytes")
    }
    return true
  }

  private func isIncludedDirectory(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    guard options.exclusions.hasExceptions, !options.exclusions.contains(path + [UInt8(ascii: "/")]) else {
      return false
    }
    return (try? tree.status(of: path)).map { $0.isDirectory } ?? false
  }

  private mutating func leaveOut(_ path: [UInt8], because error: FileError) throws(FileError) {
    guard error.concernsOneSource else { throw error }
    unread.append(UnreadEntry(path: path, error: error))
  }

  /// - Returns: `nil` for an entry that is left out.
  private mutating func entry(_ name: [UInt8], _ status: stat, in tree: RootedDirectory) throws(FileError)
    -> FoundEntry?
  {
    if let screen = options.cache.screen {
      let isDirectory = status.isDirectory
      guard screen(isDirectory ? name + [UInt8(ascii: "/")] : name, status) else { return nil }
    }
    var path = name
    switch status.st_mode & S_IFMT {
    case S_IFREG where options.scope?.includes(path) == false:
      unopened.append(path)
      return nil
    case S_IFREG:
      if !options.isArchive, status.st_mode & mode_t(DirectoryRecord.setIDBits) != 0 {
        setIDFiles.append(path)
      }
      if options.isSource, !options.isArchive, probe.hasCapabilities(path, status, in: tree) {
        capabilityFiles.append(path)
      }
    case S_IFDIR:
      path.append(UInt8(ascii: "/"))
      guard options.exclusions.contains(path) else { break }
      excluded.append(path)
      return nil
    case S_IFLNK: break
    default:
      if options.isArchive { break }
      skipped.append(path)
      return nil
    }
    let entry = FoundEntry(path, status, isArchive: options.isArchive)
    if entry.kind == .directory, tree.followsLinks { try loops.enter(entry, of: tree) }
    return entry
  }
}

extension ScanOptions {
  package init(
    exclusions: Exclusions = .none, isArchive: Bool = false, cache: ScanCache = ScanCache(directory: nil)
  ) {
    self.init(exclusions: exclusions, isArchive: isArchive, cache: cache, isSource: false)
  }
}
