import Glibc
public import StreamDiffCore
import Synchronization

/// The sink of a session that pulls into a directory.
///
/// An acknowledgement says that operations were accepted; `seal` makes all of them durable and visible. A pull that
/// breaks off saves no state of the session: the next one compares again with the content of the directory.
public final class DirectorySink: SyncSink {
  private let location: TreeLocation
  private let lock: DestinationLock
  private let borrowed: BorrowedModes?
  /// nil once the sink is closed.
  private let writer: Mutex<DirectoryWriter?>
  private let writes = WriteQueue()
  /// Partial files of an earlier pull that have nothing to reuse. They are removed before the first change, or by
  /// `close`.
  private let useless: Mutex<[[UInt8]]>

  /// Whether later pulls can learn what this one writes.
  let savesRecord: Bool
  let hasInheritedPartialFiles: Bool
  /// The sizes of the files that an earlier pull has begun, and how much of them it has written.
  let inheritedBytes: (total: Int, present: Int)
  /// `nil` in a dry run.
  let savedPatch: SavedPatch?
  let assembled: AssemblyMeter
  private let isOutOfSpace = Atomic(false)

  private let scanned: DirectoryContent
  private let cache: ScanCacheFile?
  private let watched: WatchedTree?
  private let next: NextTreeScan?
  private let attempts: PullAttempts?
  private let suspects = SuspectFiles()
  private let spareNames: SpareNames
  /// Entries that this user may not read: they are written anew, or stay.
  private let unread: [UnreadEntry]
  private static let lostAndFound = Array("\(Volume.lostAndFound)/".utf8)

  /// Sockets, pipes and devices, which a pull leaves alone. Printable.
  public let skipped: [String]
  /// The content when the sink was opened.
  public let before: ComparedContent

  private init(
    _ location: TreeLocation, _ lock: DestinationLock, _ borrowed: BorrowedModes?, scan: DirectoryScan,
    rules: PullRules, partialFiles: [PartialFile],
    useless: [[UInt8]], seed: UInt64
  ) {
    self.location = location
    self.lock = lock
    self.borrowed = borrowed
    self.useless = Mutex(useless)
    skipped = scan.skipped.map { printable($0) }
    hasInheritedPartialFiles = !partialFiles.isEmpty
    inheritedBytes = partialFiles.reduce((0, 0)) { ($0.0 + $1.totalBytes, $0.1 + $1.presentBytes) }
    savedPatch = rules.isDryRun ? nil : Self.savedPatch(of: location, rules)
    scanned = scan.content
    cache = scan.cache
    watched = rules.cache.watched
    next = rules.cache.next
    attempts = rules.attempts
    unread = scan.unread
    let openTree = { @Sendable [root = lock.root] in RootedDirectory(root: root, at: location) }
    let record = rules.records?.open(for: location, lock.root, rules)
    savesRecord = record?.isSaved == true
    let keptFiles = KeptFiles(scan, rules, record, openTree: openTree)
    let writer = DirectoryWriter(
      openTree(), scan, rules, partialFiles, suspects, record, keptFiles, seed: seed)
    var before = ComparedContent(scan.content, files: scan.content.files)
    if rules.records != nil || rules.keepsOthers { before.keptFiles = keptFiles }
    self.before = before
    assembled = writer.staged.originals.assembled
    spareNames = writer.staged.originals.spareNames
    self.writer = Mutex(writer)
  }

  /// Creates the directory if there is none, locks it, scans it, and finds the partial files of an interrupted pull.
  /// Syncs what that pull has left unsynced.
  /// Changes nothing else in an existing directory, except that its owner can list all of it until `close`.
  ///
  /// - Parameter random: makes the temporary names of two runs differ.
  /// - Throws: `FileError`; `.refused` while another pull writes to the directory.
  public static func open(
    _ path: String, rules: PullRules = PullRules(), meter: ScanMeter = ScanMeter(),
    random: UInt64 = .random(in: 0 ... .max)
  ) async throws -> DirectorySink {
    let scope = rules.keepsForeignFiles && rules.singleFile == nil ? rules.records?.memory.scope : nil
    let (location, borrowed, lock) = try await FileThreads.run { () throws in
      let named =
        try rules.singleFile.map { try TreeLocation(file: path, named: $0) } ?? TreeLocation(directory: path)
      let location = try named.pinned(creating: true)
      // An archive sets the mode of the top directory, which may then be read-only.
      let access = R_OK | X_OK | (rules.isArchive ? W_OK : 0)
      let borrowed =
        rules.isDryRun || location.file != nil ? nil : BorrowedModes(root: location, access: access)
      let lock = try DestinationLock(location, isDryRun: rules.isDryRun, under: rules.claim)
      scope?.load { rules.records?.paths(in: location, lock.root, rules.exclusions.selection) }
      return (location, borrowed, lock)
    }
    let options = ScanOptions(
      exclusions: rules.scanExclusions, isArchive: rules.isArchive, cache: rules.cache,
      borrowedModes: borrowed, scope: scope)
    let found = try await DirectoryScan.run(location, options, meter: meter)
    return try await FileThreads.run { () throws(FileError) in
      let tree = RootedDirectory(root: lock.root, at: location)
      if !rules.isDryRun {
        try UnsyncedMark(of: tree).recover { () throws(FileError) in
          try UnsyncedChanges.syncAll(of: found.content, in: tree)
        }
      }
      var scan = found
      scan.content = found.content.withAccessListBits
      // A file that vanished during the scan is simply absent.
      scan.unread.removeAll { $0.error.code == .changed && (try? tree.status(of: $0.path)) == nil }
      // The top directory and the `lost+found` of a new volume alone do not count as content.
      if scan.content.entries.allSatisfy({ $0.path.isEmpty || $0.path == lostAndFound }) {
        scan.content = DirectoryContent([])
      }
      // Only root can read that directory. The writer reports it if a write into it or its removal fails.
      scan.unread.removeAll { $0.path == lostAndFound }
      // A temporary file belongs to one journal entry at most, and the journal itself to none: or a file would be
      // removed that another entry needs.
      var used = Set(PullJournal(tree).names + [savedPatch(of: location, rules).name])
      let journal = try PullJournal(tree).read().filter { !rules.exclusions.contains($0.path) }
      let partialFiles = journal.compactMap { PartialFile($0, in: tree, meter: meter) }.filter {
        used.insert($0.temporaryPath).inserted
      }
      return DirectorySink(
        location, lock, borrowed, scan: scan, rules: rules, partialFiles: partialFiles,
        useless: scan.partialFiles.filter { !used.contains($0) }, seed: random)
    }
  }

  /// A deployment keeps the file outside its trees, because it may build the next one anew.
  private static func savedPatch(of location: TreeLocation, _ rules: PullRules) -> SavedPatch {
    let state = rules.cache.isOfDeployment ? rules.cache.directory : nil
    return SavedPatch(in: state ?? location.path, base: location.file?.temporaryBase ?? 0)
  }

  var spool: SpoolSpace { SpoolSpace(home: location.path) }
  var lastPull: LastPull? { cache?.lastPull }

  /// Whether it is a deployment's next tree, which nobody sees, and has nothing of an earlier pull that is worth keeping.
  var isDisposable: Bool { next != nil && !hasInheritedPartialFiles }

  func withPlacedFiles<Value: Sendable>(_ body: (PlacedFiles) throws -> Value) throws -> Value {
    try withWriter { try body($0.staged.partialFiles.placed) }
  }

  private func openTree() -> RootedDirectory { RootedDirectory(root: lock.root, at: location) }

  func display(_ path: [UInt8]) -> String { openTree().display(path) }

  private func removeUseless() throws(FileError) {
    let tree = openTree()
    for name in useless.withLock({ exchange(&$0, with: []) }) {
      let (parent, last) = try tree.parent(of: name)
      guard withCString(last, { unlinkat(parent.descriptor, $0, 0) }) == 0 || errno == ENOENT else {
        throw .system("remove", path: tree.display(name))
      }
    }
  }

  /// Lets the sink replace files before the end of a round, and write copies as they arrive. Without this it keeps all old
  /// files until then, because any of them may have been renamed.
  func expect(_ changes: ExpectedChanges) {
    writer.withLock { writer in
      writer?.staged.originals.leaving = changes.leaving
      writer?.staged.expendable = changes.expendable
    }
  }

  /// Lets the sink make the removals that the guard has passed, in any round.
  func admit(_ clearance: Clearance) { writer.withLock { $0?.removalGuard.clearance = clearance } }

  /// Whether the disk was full while it held partial files of an earlier pull, which `close` removes.
  var freesSpaceOnClose: Bool { hasInheritedPartialFiles && isOutOfSpace.load(ordering: .relaxed) }

  /// Removes partial files and releases the lock.
  ///
  /// - Parameter keepingPartialFiles: leaves them to the next pull, unless they have filled the disk or a sync has failed.
  public func close(keepingPartialFiles: Bool = false) async { await close { keepingPartialFiles } }

  /// Ends an interrupted pull, and keeps its partial files if one of them is large.
  func closeKeepingLargeFiles() async {
    await close {
      self.savedPatch?.exists == true
        || (try? self.withWriter(\.largestPartialBytes)) ?? 0 >= SavedPatch.leastBytes
    }
  }

  private func close(keepingPartialFilesIf isKept: @escaping @Sendable () -> Bool) async {
    await writes.runInTurn {
      let keepingPartialFiles = isKept()
      if !keepingPartialFiles { try? self.removeUseless() }
      if !keepingPartialFiles || self.isOutOfSpace.load(ordering: .relaxed) { self.savedPatch?.remove() }
      self.writer.withLock { writer in
        writer?.staged.partialFiles.placed.removeAll()
        writer?.keepsPartialFiles = keepingPartialFiles
        writer?.isOutOfSpace = self.isOutOfSpace.load(ordering: .relaxed)
        if let writer {
          self.attempts?.end(with: writer)
          writer.rules.records?.memory.scope.update(
            adding: writer.changedFiles, removing: writer.deletedFiles)
        }
        writer = nil
      }
      if !self.suspects.all.isEmpty { self.next?.save() }
      self.cache?.forget(self.suspects.all, of: self.scanned)
      self.watched?.distrust(self.suspects.all)
      self.borrowed?.restore()
      self.lock.release()
    }
  }

  /// The present content, with the files that a session completed before it broke off.
  public func content() async throws -> any SyncContent {
    await writes.reset()
    return try await FileThreads.run { () throws in
      try self.removeUseless()
      return self.base(try self.withWriter { try $0.resume() })
    }
  }

  public func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    let decoded = try DirectoryRun(run.operations)
    try await writes.submit(bytes: run.operations.bytes.count) {
      try self.withWriter { try $0.apply(decoded) }
    } done: {
      done($0.map { AppliedRun() })
    }
  }

  public func seal() async throws -> any SyncContent {
    try await writes.drain()
    return try await FileThreads.run { () throws in
      // Before the directory gets its mode and time.
      self.savedPatch?.remove()
      let content = try self.withWriter { try $0.settle(self.borrowed) }
      if let next = self.next {
        let changed = try self.withWriter { $0.changedFiles }
        // A file that has only got another mode has not been synced.
        next.noteSynced(
          changed.filter { self.scanned.entry($0)?.contentKey != content.entry($0)?.contentKey })
        next.noteReplaced(
          changed.compactMap(self.scanned.entry).filter { $0.kind == .file && $0.stamp != nil })
        self.advanceTimes(of: changed, in: content, beyond: next.liveTree)
        self.passOn(content)
      } else if self.cache != nil || self.watched != nil {
        try self.withWriter { self.rememberFiles(of: $0) }
      }
      return self.base(content)
    }
  }

  /// See `ServedTime`. An archive keeps its times.
  private func advanceTimes(of changed: Set<[UInt8]>, in content: DirectoryContent, beyond liveTree: String) {
    guard content.entry([]) == nil, PathText.exists(liveTree) else { return }
    let tree = openTree()
    for path in changed.inKeyOrder() {
      guard let entry = content.entry(path), entry.kind == .file, entry.stamp == nil else { continue }
      ServedTime.advance(of: path, in: tree, beyond: liveTree)
    }
  }

  /// Gives a deployment the content of its next tree. Only the pull of an archive links files that it does not write.
  private func passOn(_ content: DirectoryContent) {
    guard let cache else { return }
    let tree = openTree()
    next?.note(
      content.restamped(in: tree, except: suspects.all, keepsKnown: content.entry([]) == nil), for: cache)
  }

  /// Passes the pieces of the written files on to the next scan.
  private func rememberFiles(of writer: DirectoryWriter) {
    let tree = openTree()
    let written = writer.reported.content.writtenEntries(among: writer.changedFiles, in: tree)
    watched?.expect(written)
    guard let cache, WrittenFiles.repays(written, saving: writer.reported.content) else { return }
    // A file can stay untouched although its record has arrived, for example if only its owner differs. The scan has its stamp.
    var untouched: [[UInt8]: DirectoryEntry?] = [:]
    let content = writer.completeContent()
    for entry in content.entries
    where entry.kind == .file && entry.stamp == nil && !writer.changedFiles.contains(entry.path) {
      if let old = scanned.entry(entry.path), old.isCacheable { untouched[entry.path] = old }
    }
    cache.save(content.applying(untouched).stamping(written))
  }

  /// Lists the databases that differ from the keyspace's only in their logs, after the last session.
  /// - Parameter isInKeyspace: also knows the excluded paths.
  func settleDatabases(_ isInKeyspace: ([UInt8]) async throws -> Bool) async throws {
    let excluded = try await FileThreads.run { () throws in
      try self.withWriter { writer in
        try writer.settleStrayLogs()
        return writer.excludedLogs
      }
    }
    for log in excluded where try await isInKeyspace(log) {
      try withWriter {
        $0.skipped.add(log, "it is excluded, but its SQLite database is incomplete without it")
      }
    }
  }

  /// Records what the pull has written, after its last session.
  /// - Parameter isSettled: see `KeptFiles.finish`.
  /// - Throws: why the record lacks some of that.
  func finishRecord(isSettled: Bool) async throws {
    try await FileThreads.run { () throws in
      try self.writer.withLock { writer in
        guard let writer, let record = writer.staged.record.take() else { return }
        writer.keptFiles.finish(
          record, shared: writer.reported.content, kept: writer.kept, skipped: writer.skipped,
          isSettled: isSettled)
        if let failure = record.failure { throw failure }
      }
    }
  }

  /// Records the keyspace's root and paths for the next pull, if this one has reached the root in the source's hello.
  func remember(_ source: Hello?, without exclusions: Exclusions) async {
    guard let cache, let source, let root = source.root else { return }
    await FileThreads.run {
      guard let content = try? self.withWriter({ $0.reported.content }), content.tree.root == root else {
        return
      }
      // A session that finds equal roots has no seal.
      if let next = self.next, next.content == nil, content.tree.root == self.scanned.tree.root {
        self.passOn(content)
      }
      if exclusions.selection == nil { cache.appliedPaths.save(content) }
      let completeRoot = source.completeRoot ?? root
      cache.lastPull.save(completeRoot, pulledAs: root, without: exclusions)
    }
  }

  /// The entries that the last complete pull did not find in the keyspace, and the former state of an archive's directories
  /// that have changed since. Blocks.
  func departures() -> (added: [DirectoryEntry], former: [DirectoryEntry])? {
    if let known = cache?.appliedPaths.departures(of: scanned) { return known }
    let added = before.keptFiles?.additions ?? []
    return added.isEmpty || added.count == scanned.entries.count ? nil : (added, [])
  }

  /// The content when the sink was opened, with its values. Unlike `content`, it changes nothing on disk.
  var scannedBase: DirectoryBase { base(scanned) }

  private func base(_ content: DirectoryContent) -> DirectoryBase {
    DirectoryBase(
      content: content, root: lock.root, location: location, suspects: suspects, spareNames: spareNames)
  }

  public func summary() async throws -> PullSummary {
    try await FileThreads.run { () throws in
      try self.withWriter { writer in
        let content = writer.completeContent()
        var skipped = writer.skipped
        func isExtra(_ path: [UInt8]) -> Bool {
          writer.reported[path] == nil && !writer.skipped.contains(path)
            && !writer.deletedFiles.contains(path)
        }
        for entry in self.unread
        where !writer.changedFiles.contains(entry.path)
          && content.entry(entry.path + [UInt8(ascii: "/")]) == nil
        {
          if writer.rules.keepsForeignFiles, isExtra(entry.path) { continue }
          skipped.add(entry.path, entry.error.code == .changed ? KeptFiles.busyReason : entry.error.detail)
        }
        skipped.add(writer.metadata.unrestored)
        for spare in writer.staged.spares.values {
          skipped.add(spare.path, "holds the content of a renamed file whose new name was skipped")
        }
        let users = writer.kept.filter { isExtra($0.key) && writer.keptFiles.isUsersFile($0.value) }
        let counted = users.isEmpty ? content : content.applying(users.mapValues { _ in nil })
        var summary = PullSummary(
          changed: writer.changedFiles.count, deleted: writer.deletedFiles.count, entries: counted.files,
          bytes: counted.fileBytes, root: counted.tree.root,
          skipped: skipped, setIDFiles: writer.setIDFiles, withoutMode: writer.metadata.withoutMode.count)
        summary.renamed = min(summary.deleted, writer.removalGuard.renamedFiles)
        summary.kept = writer.keptFiles.summary(keeping: writer.kept.keys.filter(isExtra), isExtra: isExtra)
        summary.scannedRoot = content.tree.root
        summary.altered = writer.metadata.altered
        return summary
      }
    }
  }

  /// The present mode of a destination that is one file; `nil` for a directory, or if the file does not exist.
  func fileMode() async -> UInt16? {
    guard let name = location.file?.name else { return nil }
    return await FileThreads.run {
      let status = try? self.openTree().status(of: name)
      return status.map { UInt16($0.st_mode & 0o7777) }
    }
  }

  /// The number of received pieces that belong to no file in the keyspace: a push is still running, or ended early.
  public var orphanedPieces: Int {
    get async throws {
      try await FileThreads.run { () throws in try self.withWriter { $0.orphans.records.count } }
    }
  }

  private func withWriter<Value: Sendable>(_ body: (DirectoryWriter) throws -> Value) throws -> Value {
    try writer.withLock { writer in
      guard let writer else { throw FileError(.io, path: location.path, "is closed") }
      do { return try body(writer) } catch let error as FileError where error.code == .noSpace {
        isOutOfSpace.store(true, ordering: .relaxed)
        throw error
      }
    }
  }
}
