import Glibc
package import StreamDiffCore

/// The source of a session that pushes a directory. Scans it once, and reads its files again when it sends them.
package struct DirectorySource: SyncSource, ContentWrapper {
  package let location: TreeLocation
  /// What the scan has found, including the files that a push leaves out.
  let scanned: DirectoryScan
  package private(set) var content: DirectoryContent
  /// Entries that are there and not in the content. Whoever deletes what the content lacks must not delete these.
  package private(set) var unread: [UnreadEntry]
  /// The names that are there and not in the content, for any reason. See `PlanRules.skipped`.
  private(set) var skippedNames: Set<[UInt8]>
  /// The paths that were found, and were gone when they were read.
  let vanished: [[UInt8]]
  /// When the first scan began, in Unix nanoseconds.
  let start: UInt64
  /// A file that has changed since `start` has at least this time. Some file systems round times down to two seconds.
  var recentTime: UInt64 { start - min(start, 2_000_000_000) }
  /// What a session has found changed since the scan.
  private let changes: SourceChanges
  let options: ScanOptions

  /// Sockets, pipes and devices, which are left out. Printable.
  package var skipped: [String] { scanned.skipped.map { printable($0) } }
  /// Files that are setuid or setgid; these bits are not transferred. Printable.
  package var setIDFiles: [String] { scanned.setIDFiles.map { printable($0) } }
  /// Programs that have capabilities, which are not transferred. Printable.
  package var capabilityFiles: [String] { scanned.capabilityFiles.map { printable($0) } }
  /// The number of partial files of an interrupted pull, which are left out.
  package var partialFiles: Int { scanned.partialFiles.count }

  /// Reads everything in the directory that is not excluded.
  /// - Parameter watched: the tree that has the last scan of this directory.
  /// - Throws: a `FileError` where the directory itself cannot be read.
  package static func scan(
    _ path: String, excluding exclusions: Exclusions = .none, isArchive: Bool = false,
    watched: WatchedTree? = nil, meter: ScanMeter = ScanMeter()
  ) async throws -> DirectorySource {
    var options = ScanOptions(exclusions: exclusions, isArchive: isArchive, isSource: true)
    options.cache.watched = watched
    let location = try await FileThreads.run { () throws in try TreeLocation(directory: path).pinned() }
    return try await scan(location, options, meter: meter)
  }

  static func scan(_ location: TreeLocation, _ options: ScanOptions, meter: ScanMeter) async throws
    -> DirectorySource
  {
    let changes = SourceChanges()
    var location = location
    if options.isSource { location.secrets = options.cache.secrets ?? options.cache.secretsInChangedFiles }
    location.isReleased = options.isSource && options.cache.secrets != nil
    location.asksForWriters = options.isSource
    let scan = try await DirectoryScan.run(location, options, meter: meter)
    return try await DirectorySource(scan, of: location, options, changes, start: changes.start, gone: [])
  }

  /// - Parameter gone: what has vanished since an earlier scan.
  /// - Throws: if the source is a single file, and that is gone.
  private init(
    _ found: DirectoryScan, of location: TreeLocation, _ options: ScanOptions, _ changes: SourceChanges,
    start: UInt64, gone: [[UInt8]]
  ) async throws {
    var scan = found
    let lost = options.isSource ? await scan.vanishedPaths(in: location) : []
    scan.remove(lost)
    if location.file != nil, scan.content.files == 0, scan.unread.isEmpty {
      throw FileError(.changed, path: location.shownPath, "is gone")
    }
    self.location = location
    self.options = options
    self.changes = changes
    self.start = start
    scanned = scan
    content = scan.content
    unread = scan.unread
    skippedNames = Set(scan.unread.map { BytePath($0.path).withoutSlash })
    vanished = gone + lost
  }

  /// The number of files and links.
  package var files: Int { content.files }
  package var countedEntries: Int { files }
  /// The size of all files together.
  package var fileBytes: UInt64 { content.fileBytes }

  /// The paths of the entries whose ACLs are not transferred.
  var accessListPaths: [[UInt8]] {
    content.hasAccessLists ? content.entries.filter { $0.accessListBits != nil }.map(\.path) : []
  }

  /// Finds the setuid and setgid bits of a file in the keyspace where `operation` would change nothing else of it.
  ///
  /// - Returns: the bits that are set there; nil where the records differ in anything else.
  package func setIDBits(_ operation: PlannedOperation) -> UInt16? { content.setIDBits(operation) }

  /// Computes the root digest that the directory would have with what only the keyspace has.
  ///
  /// - Parameters:
  ///   - bits: the setuid and setgid bits of files, by path.
  ///   - strays: pieces that no file lists.
  package func root(withSetIDBits bits: [[UInt8]: UInt16], strays: [DigestRecord]) -> Digest {
    DirectoryContent(
      content.entries.map { entry in
        var entry = entry
        entry.mode |= bits[entry.path] ?? 0
        return entry
      }, orphans: strays
    ).tree.root
  }

  /// The same source without some files.
  func removing(_ paths: Set<[UInt8]>) -> DirectorySource {
    guard !paths.isEmpty else { return self }
    var source = self
    source.content = content.applying(Dictionary(uniqueKeysWithValues: paths.map { ($0, nil) }))
    return source
  }

  /// The source that a push sends.
  /// - Parameters:
  ///   - files: the keyspace keeps its copies of these, and of their side files. The same goes for `unread`.
  ///   - indexes: the keyspace loses these.
  func skipping(_ files: [[UInt8]], dropping indexes: [[UInt8]]) -> DirectorySource {
    let held = Set(files.flatMap(SQLiteUnit.members) + indexes)
    var source = self
    source.unread.removeAll { $0.error.code == .changed && held.contains($0.path) }
    source.skippedNames.formUnion(files)
    let absent =
      source.skippedNames.flatMap { SQLiteUnit.members(of: $0) + [SQLiteUnit.index(of: $0)] } + indexes
    return source.removing(Set(absent).filter { content.entry($0) != nil })
  }

  package func record(of path: [UInt8]) -> DirectoryRecord? { content.entry(path)?.record }

  /// Reads the values of the keys, and checks that each piece is as the scan found it: by its checksum, since the receiver finds
  /// the digest of what it gets, and a wrong one would give it another root.
  ///
  /// - Throws: `SyncLocalError` (`.sourceChanged`) that names the file when it has changed since the scan.
  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try content.values.read(keys, in: RootedDirectory(opening: location), onChange: changes.note, visit)
  }

  package func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try content.values.readLists(keys, visit)
  }

  /// Makes `renewed` look at a path again.
  func noteChange(of path: [UInt8]) { changes.note(path) }

  /// Reads again what has changed since the scan. What changes all the time moves to `unread`, so that another session can
  /// send all the rest. If something is gone, it may have been renamed, so its new name is looked for.
  ///
  /// - Returns: `nil` where no session found a change, or too many did.
  package func renewed() async throws -> DirectorySource? {
    let suspects = changes.paths
    // A watched tree knows what has changed.
    let watched = options.cache.watched
    watched?.distrust(suspects)
    let (changed, gone) = try await FileThreads.run { () throws(FileError) -> ([[UInt8]], [[UInt8]]) in
      let tree = try RootedDirectory(opening: location)
      // The cache file is wrong only about a file that has other bytes under its old stamp.
      let stale = suspects.filter {
        content.entry($0)?.stamp == (try? tree.status(of: $0)).map(FileStamp.init)
      }
      scanned.cache?.forget(stale, of: content)
      return watched == nil ? changes.look(at: scanned.content.entries, in: tree) : ([], [])
    }
    guard let next = changes.next() else { return nil }
    var scan: DirectoryScan
    if let watched {
      scan = try await watched.scan(location, options, meter: ScanMeter())
      scan.withhold(busy(next.restless, in: scan))
    } else {
      let mayBeRenamed = !gone.isEmpty || vanished.contains(where: suspects.contains)
      let added = mayBeRenamed ? await FileThreads.run { newNames() } : []
      let names = suspects.union(changed + gone + added).subtracting(next.restless)
      scan = try await reading(names, hasNewNames: !added.isEmpty, without: next.restless)
    }
    return try await DirectorySource(scan, of: location, options, next, start: start, gone: vanished + gone)
  }

  /// The names to which entries may have moved since the scan. Newer files are left to the next push, or else a program
  /// that keeps creating and deleting files would keep this one from ending. Blocks.
  private func newNames() -> [[UInt8]] {
    ChangedNames(in: self).added.filter {
      $0.stamp.modified <= start || $0.kind == .directory && changes.isPatient
    }
    .map(\.path)
  }

  /// The scan after another look at some paths. Other unread entries are not tried again.
  private func reading(_ paths: Set<[UInt8]>, hasNewNames: Bool, without restless: Set<[UInt8]>) async throws
    -> DirectoryScan
  {
    var scan = scanned
    scan.withhold(busy(restless, in: scan))
    let unread = exchange(&scan.unread, with: []).filter { !paths.contains($0.path) }
    var options = options
    if !hasNewNames { options.didWalk = nil }
    var kept = await FileThreads.run { [scan] in KeptScan(scan, isDestination: false) }
    let names = Dictionary(paths.map { (BytePath($0).withoutSlash, true) }) { first, _ in first }
    _ = try await kept.update(
      names, distrusting: changes.paths.intersection(paths), expecting: WrittenFiles(), in: location, options,
      meter: ScanMeter())
    scan = kept.scan
    scan.unread = (scan.unread + unread).inKeyOrder(by: \.path)
    return scan
  }

  private func busy(_ paths: Set<[UInt8]>, in scan: DirectoryScan) -> [UnreadEntry] {
    paths.filter { scan.content.entry($0) != nil }.map {
      UnreadEntry(path: $0, error: FileError(.changed, "keeps changing; try again when it rests"))
    }
  }
}

extension DirectoryContent {
  var values: FileValues { FileValues(entry: { entry($0) }) }
}
