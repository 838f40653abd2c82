import Glibc
package import StreamDiffCore

/// The scan of a watched tree, with what it takes to bring parts of it up to date.
struct KeptScan: Sendable {
  private(set) var scan: DirectoryScan
  /// A write through one hard link is reported for that name alone.
  private var inodes: PathIndex
  /// A destination is compared with the modes that are on disk, and its files are found by their content.
  private let isDestination: Bool

  init(_ scan: DirectoryScan, isDestination: Bool) {
    self.scan = scan
    self.isDestination = isDestination
    inodes = .byInode(scan.content.entries)
    if isDestination { self.scan.content = scan.content.withAccessListBits.indexed }
  }

  /// Reads changed paths again, and those that could not be read before. The result is that of a full scan.
  ///
  /// - Parameters:
  ///   - names: as in `ChangeBacklog`.
  ///   - distrusted: files that must be read even if their stamps are unchanged.
  /// - Returns: the paths that are gone.
  mutating func update(
    _ names: [[UInt8]: Bool], distrusting distrusted: Set<[UInt8]>, expecting written: WrittenFiles,
    in location: TreeLocation,
    _ options: ScanOptions, meter: ScanMeter
  ) async throws -> [[UInt8]] {
    var names = names
    for path in scan.unread.map(\.path) + distrusted { names[BytePath(path).withoutSlash] = true }
    guard !names.isEmpty else { return [] }
    // A link may lead to another directory by now, whatever the event was.
    for name in names.keys where scan.links.contains(name) { names[name] = true }
    let part = try await FileThreads.run { [self, names] () throws(FileError) in
      try PartialWalk(names, of: scan.content, inodes, in: RootedDirectory(opening: location), options)
    }
    let found = part.walk.found.inKeyOrder(by: \.path)
    if let didWalk = options.didWalk { try await FileThreads.run { try didWalk(found, location) } }
    var known = options.cache.readsEverything ? nil : CachedScan(part.old, distrusting: distrusted)
    known?.written.add(written)
    known?.isForSource = options.isSource
    let files = try await ScannedFiles.read(found, in: location, earlier: known, meter)
    self = await FileThreads.run { [self] in
      var updated = self
      updated.replace(
        part, with: options.isArchive ? files.entries.markingHardLinks() : files.entries, files.unread)
      return updated
    }
    return part.old.map(\.path).filter { scan.content.entry($0) == nil }
  }

  private mutating func replace(_ part: PartialWalk, with entries: [DirectoryEntry], _ unread: [UnreadEntry])
  {
    var changes: [[UInt8]: DirectoryEntry?] = [:]
    for entry in part.old { changes.updateValue(nil, forKey: entry.path) }
    for var entry in entries {
      if isDestination { entry.mode |= entry.accessListBits ?? 0 }
      changes[entry.path] = entry
    }
    scan.content = scan.content.applying(changes)
    inodes.replace(part.old, with: entries)
    let walk = part.walk
    scan.unread = (walk.unread + unread).inKeyOrder(by: \.path)
    scan.skipped = scan.skipped.filter { !part.covers($0) } + walk.skipped
    scan.unopened = scan.unopened.filter { !part.covers($0) } + walk.unopened
    scan.partialFiles = scan.partialFiles.filter { !part.covers($0) } + walk.partialFiles
    scan.setIDFiles = scan.setIDFiles.filter { !part.covers($0) } + walk.setIDFiles
    scan.capabilityFiles = scan.capabilityFiles.filter { !part.covers($0) } + walk.capabilityFiles
    scan.links.replace(where: part.covers, with: walk.links)
    scan.excluded.replace(names: part.names, directories: part.subtrees, with: walk.excluded)
  }
}

/// Walks the changed parts of a tree.
private struct PartialWalk: Sendable {
  private(set) var walk: DirectoryWalk
  /// The names that were looked at, and the directories whose whole content was.
  private(set) var names: Set<[UInt8]> = []
  private(set) var subtrees: Set<[UInt8]> = []
  /// What the earlier scan has in these places.
  private(set) var old: [DirectoryEntry] = []
  private let content: DirectoryContent

  init(
    _ changed: [[UInt8]: Bool], of content: DirectoryContent, _ inodes: PathIndex, in tree: RootedDirectory,
    _ options: ScanOptions
  ) throws(FileError) {
    self.content = content
    walk = DirectoryWalk(options)
    var starts: [[UInt8]: Bool] = [:]
    for var (name, isDeep) in changed {
      // An entry needs its directory, whose own event may not have arrived yet.
      while case let parent = BytePath(name).parent, !parent.isEmpty, content.entry(parent) == nil {
        (name, isDeep) = (BytePath(parent).withoutSlash, true)
      }
      starts[name] = isDeep || starts[name] == true
    }
    for (name, isDeep) in starts.inKeyOrder(by: \.key) {
      try visit(name, isDeep: isDeep, in: tree)
    }
    let stamps =
      walk.found.filter { $0.kind != .directory }.map(\.stamp)
      + old.filter { $0.kind != .directory }.compactMap(\.stamp)
    for inode in Set(stamps.filter { $0.links > 1 }.map(\.identity)) {
      for name in inodes.paths(with: inode.hashValue) { try visit(name, isDeep: false, in: tree) }
    }
  }

  func covers(_ path: [UInt8]) -> Bool {
    if names.contains(path) { return true }
    var directory = BytePath(path).parent
    while !directory.isEmpty, !subtrees.contains(directory) {
      directory = BytePath(directory).parent
    }
    return !directory.isEmpty
  }

  private mutating func visit(_ name: [UInt8], isDeep: Bool, in tree: RootedDirectory) throws(FileError) {
    guard !covers(name) else { return }
    names.insert(name)
    if let entry = content.entry(name) { old.append(entry) }
    guard !name.isEmpty else { return try walk.addTop(of: tree) }
    let path = name + [UInt8(ascii: "/")]
    let found = try walk.look(at: name, in: tree)
    // Another mode may hide or reveal what the directory holds.
    if !isDeep, let found, found.path == path, let before = content.entry(path),
      found.mode == before.mode | (before.accessListBits ?? 0)
    {
      old.append(before)
      return walk.add(found)
    }
    subtrees.insert(path)
    old += content.entries.elements(under: path, path: \.path)
    if let found { try walk.addAll([found], of: tree) }
  }
}

extension DirectoryScan {
  /// Treats paths and everything below them as unreadable, so that a push leaves them as they are in the keyspace.
  mutating func withhold(_ entries: [UnreadEntry]) {
    remove(entries.map(\.path))
    unread = (unread + entries).inKeyOrder(by: \.path)
  }

  /// Forgets paths, and the content below them.
  mutating func remove(_ paths: [[UInt8]]) {
    guard !paths.isEmpty else { return }
    var changes: [[UInt8]: DirectoryEntry?] = [:]
    for name in paths.map({ BytePath($0).withoutSlash }) {
      changes.updateValue(nil, forKey: name)
      for entry in content.entries.elements(under: name + [UInt8(ascii: "/")], path: \.path) {
        changes.updateValue(nil, forKey: entry.path)
      }
    }
    content = content.applying(changes)
    let removed = Set(paths)
    unread.removeAll { removed.contains($0.path) }
  }

  /// The entries that could not be read because they were removed meanwhile, as an editor's temporary file is.
  func vanishedPaths(in location: TreeLocation) async -> [[UInt8]] {
    @Sendable func mayBeGone(_ error: FileError) -> Bool {
      error.code == .changed || error.errorNumber == ENOENT || error.errorNumber == ENOTDIR
    }
    let paths = unread.filter { mayBeGone($0.error) }.map(\.path)
    guard !paths.isEmpty else { return [] }
    return await FileThreads.run {
      guard let tree = try? RootedDirectory(opening: location) else { return [] }
      return paths.filter { path in
        do throws(FileError) { _ = try tree.status(of: path) } catch { return mayBeGone(error) }
        return false
      }
    }
  }
}

extension BytePath {
  /// The path without the final "/" of a directory.
  package var withoutSlash: [UInt8] { DirectoryKey.isDirectory(bytes) ? bytes.dropLast() : bytes }
}
