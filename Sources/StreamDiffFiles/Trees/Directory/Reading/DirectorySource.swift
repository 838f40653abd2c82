import Glibc
public import StreamDiffCore

/// The source of a session that pushes a directory. Scans it once, and reads its files again when it sends them.
public struct DirectorySource: SyncSource {
  package let location: TreeLocation
  package private(set) var content: DirectoryContent
  /// Entries that are there and not in the content. Whoever deletes what the content lacks must not delete these.
  public private(set) var unread: [UnreadEntry]
  /// What a session has found changed since the scan.
  private var changes: SourceChanges
  private let cache: ScanCacheFile?
  let options: ScanOptions
  let excluded: ExcludedPaths
  /// See `DirectoryScan.newestFiles`.
  private(set) var newestFiles: [[UInt8]]

  /// Sockets, pipes and devices, which are left out. Printable.
  public let skipped: [String]
  /// Files that are setuid or setgid; these bits are not transferred. Printable.
  public let setIDFiles: [String]
  /// Programs that have capabilities, which are not transferred. Printable.
  package let capabilityFiles: [String]
  /// The number of partial files of an interrupted pull, which are left out.
  public let partialFiles: Int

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
    location.asksForWriters = options.isSource
    return source(
      of: try await DirectoryScan.run(location, options, meter: meter), location, options, changes)
  }

  private static func source(
    of scan: DirectoryScan, _ location: TreeLocation, _ options: ScanOptions, _ changes: SourceChanges
  ) -> DirectorySource {
    DirectorySource(
      location: location, content: scan.content, unread: scan.unread, changes: changes, cache: scan.cache,
      options: options, excluded: scan.excluded, newestFiles: scan.newestFiles,
      skipped: scan.skipped.map { printable($0) },
      setIDFiles: scan.setIDFiles.map { printable($0) },
      capabilityFiles: scan.capabilityFiles.map { printable($0) },
      partialFiles: scan.partialFiles.count)
  }

  public var tree: MerkleTree { content.tree }
  /// The number of files and links.
  public var files: Int { content.files }
  public var countedEntries: Int { files }
  /// The size of all files together.
  public var fileBytes: UInt64 { content.fileBytes }

  /// The paths of the entries whose ACLs are not transferred.
  var accessListPaths: [[UInt8]] {
    content.hasAccessLists ? content.entries.filter { $0.accessListBits != nil }.map(\.path) : []
  }

  /// Finds the setuid and setgid bits of a file in the keyspace where `operation` would change nothing else of it.
  ///
  /// - Returns: the bits that are set there; nil where the records differ in anything else.
  public func setIDBits(_ operation: PlannedOperation) -> UInt16? { content.setIDBits(operation) }

  /// Computes the root digest that the directory would have with what only the keyspace has.
  ///
  /// - Parameters:
  ///   - bits: the setuid and setgid bits of files, by path.
  ///   - strays: pieces that no file lists.
  public func root(withSetIDBits bits: [[UInt8]: UInt16], strays: [DigestRecord]) -> Digest {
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
    var source = self
    source.content = content.applying(Dictionary(uniqueKeysWithValues: paths.map { ($0, nil) }))
    return source
  }

  package func record(of path: [UInt8]) -> DirectoryRecord? { content.entry(path)?.record }

  public func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  /// Reads the values of the keys, and checks that each piece is as the scan found it: by its checksum, since the receiver finds
  /// the digest of what it gets, and a wrong one would give it another root.
  ///
  /// - Throws: `SyncLocalError` (`.sourceChanged`) that names the file when it has changed since the scan.
  public func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try content.values.read(keys, in: RootedDirectory(opening: location), onChange: changes.note, visit)
  }

  public func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try content.values.readLists(keys, visit)
  }

  /// Reads again what has changed since the scan. What changes all the time or is gone moves to `unread`, so that another session
  /// can send all the rest.
  ///
  /// - Returns: `nil` where no session found a change, or too many did.
  public func renewed() async throws -> DirectorySource? {
    if let watched = options.cache.watched { return try await renewed(by: watched) }
    await FileThreads.run { cache?.forget(changes.paths, of: content) }
    guard let next = changes.next() else { return nil }
    let look = try await FileThreads.run { () throws(FileError) in
      try changes.look(at: Array(content.entries), in: location)
    }
    let files = try await ScannedFiles.read(look.changed, in: location)
    var renewed = self
    renewed.unread += look.lost + files.unread
    renewed.content = await FileThreads.run {
      DirectoryContent(
        (look.unchanged + files.entries).sorted { KeyOrder.precedes($0.path, $1.path) }.markingHardLinks())
    }
    renewed.changes = next
    let newest = files.newestFiles(limit: RecentWrites.examinedFiles)
    renewed.newestFiles = newest + newestFiles.filter { !newest.contains($0) }
    return renewed
  }

  /// A watched tree knows what has changed, so nothing else is looked at.
  private func renewed(by watched: WatchedTree) async throws -> DirectorySource? {
    watched.distrust(changes.paths)
    guard let next = changes.next() else { return nil }
    let (restless, scanned) = (next.restless, content)
    let busy = try await FileThreads.run { [location, cache, changes] () throws(FileError) in
      let tree = try RootedDirectory(opening: location)
      // The cache file is wrong only about a file that has other bytes under its old stamp.
      let stale = changes.paths.filter {
        scanned.entry($0)?.stamp == (try? tree.status(of: $0)).map(FileStamp.init)
      }
      cache?.forget(stale, of: scanned)
      return restless.map { UnreadEntry(path: $0, error: tree.changed($0)) }
    }
    var scan = try await watched.scan(location, options, meter: ScanMeter())
    scan.withhold(busy.filter { scan.content.entry($0.path) != nil })
    return Self.source(of: scan, location, options, next)
  }
}

extension DirectoryContent {
  var values: FileValues { FileValues(entry: { entry($0) }) }
}

extension DirectorySource {
  /// See `UnfinishedFile.init`.
  func unfinishedFile(changedSince time: UInt64, trace: ([UInt8]) -> WriterTraces.Trace) -> UnfinishedFile? {
    UnfinishedFile(among: content.entries, at: location, changedSince: time, trace: trace)
  }

  /// Makes `renewed` read a file again.
  func noteChange(of path: [UInt8]) { changes.note(path) }
}
