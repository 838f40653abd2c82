import Glibc
import StreamDiffCore

/// Applies the operations of a session to a directory.
///
/// A new file is written beside the old one under a temporary name. When some are complete, one sync makes them
/// durable, and then each is renamed: at any moment a name shows its old content or its new one. Removals, and most
/// replacements, wait for `settle` (`StagedChanges`). Directories get their modes last, because one without write
/// permission cannot be filled.
///
/// A path is skipped when the directory cannot hold it, or the peer lacks some of its content. Its old entry stays, and
/// the records received for it count in `skippedContent`, so that both sides still agree on all the rest.
final class DirectoryWriter {
  private let tree: RootedDirectory
  let disk: WritableTree
  let metadata: MetadataWriter
  let rules: PullRules
  let keptFiles: KeptFiles
  /// The content that the peer compares with its own.
  private(set) var reported: PendingContent
  /// Entries that stay although the peer lacks them, or has others: they are not in `reported`. Neither has unread ones.
  var kept: [[UInt8]: DirectoryEntry] = [:]
  var skipped = SkippedEntries()
  /// Records that the peer sent for skipped paths.
  private var skippedContent = OrphanedPieces()
  /// Directories, and what they hold, whose name is taken by an entry that this round removes: they come in the next
  /// one.
  private(set) var postponed: Set<[UInt8]> = []
  private var current: FileAssembly?
  let staged: StagedChanges
  /// The last file that was staged without a `FileAssembly`. The peer may still send its pieces.
  var reused: DirectoryEntry?
  /// The path of some record that has arrived since the last `settle`.
  private var unsealedPath: [UInt8]?
  /// Paths whose local content proved unusable. The next round fetches them in full.
  private(set) var refetched: Set<[UInt8]> = []
  var removalGuard: RemovalGuard
  /// Directories whose mode on disk is still to be set.
  private var unsettledModes: Set<[UInt8]> = []
  private(set) var orphans = OrphanedPieces()
  private var hash = SHA256()
  let partialFiles: PartialFiles
  /// Whether `abandon` leaves partial files to the next pull.
  var keepsPartialFiles = false
  /// Set when a write found the disk full. `abandon` then keeps no partial file.
  var isOutOfSpace = false

  /// Files that are setuid or setgid in the keyspace; these bits are not set here.
  private(set) var setIDFiles: Set<[UInt8]> = []
  /// Files and links written or removed; directories are not counted.
  var changedFiles: Set<[UInt8]> = []
  /// Files and links removed; they are in `changedFiles` too.
  var deletedFiles: Set<[UInt8]> = []

  /// - Parameter seed: makes temporary names of two runs differ.
  init(
    _ tree: RootedDirectory, _ scan: DirectoryScan, _ rules: PullRules, _ partialFiles: [PartialFile],
    _ suspects: SuspectFiles, _ record: PullRecord?, _ keptFiles: KeptFiles, seed: UInt64
  ) {
    self.tree = tree
    self.rules = rules
    // An interrupted pull leaves temporary files, and has not synced its last renames.
    disk = WritableTree(
      tree, mayBeUnsynced: scan.content.entries.isEmpty || !scan.partialFiles.isEmpty,
      syncsOnlyData: rules.cache.isOfDeployment)
    disk.edits = rules.attempts.map { EditGuard(tree, scan, after: $0, undoesEdits: rules.follows) }
    disk.didChangeNames = rules.cache.next?.noteNameChange
    self.keptFiles = keptFiles
    let content = scan.content
    removalGuard = RemovalGuard(content, isGuarded: rules.isGuarded, tally: rules.deletionTally)
    self.partialFiles = PartialFiles(disk, partialFiles, seed: seed)
    metadata = MetadataWriter(disk, self.partialFiles, withPrivileges: rules.restoresPrivileged)
    let originals = OriginalFiles(content, tree, self.partialFiles, metadata, suspects)
    originals.copiesMovedFiles = rules.cache.isOfDeployment
    staged = StagedChanges(disk, self.partialFiles, originals)
    staged.onChange = rules.onChange
    staged.record = record
    staged.keepsDatabasesWhole = !rules.cache.isOfDeployment
    reported = PendingContent(content)
  }

  deinit { abandon() }

  /// Ends before `settle`. Removes partial files, or leaves them to the next pull and gives complete files their names.
  /// Files that have theirs already stay.
  func abandon() {
    defer { try? disk.clearMark() }
    defer { disk.endEarlyNames() }
    if keepsPartialFiles {
      try? staged.nameBatch()
      // After a failed sync the page cache may show bytes that the disk lacks, and the next pull would take them as present.
      guard isOutOfSpace || (try? disk.waitForSync()) == nil else { return }
    }
    interrupt()
    for path in Array(staged.files.keys) { staged.withdraw(path) }
    partialFiles.removeAll()
    partialFiles.removeJournal()
  }

  /// The most bytes in one file that has no name yet.
  var largestPartialBytes: Int {
    let begun = (partialFiles.all + [current?.partialFile].compactMap(\.self)).map(\.presentBytes)
    return (begun + staged.files.values.map { Int(clamping: $0.entry.record.size) }).max() ?? 0
  }

  /// Keeps the current file as a partial file.
  private func interrupt() {
    if let assembly = current.take() { partialFiles.keep(assembly) }
  }

  /// Begins another session. The files that the earlier one completed count as present, although some stay staged. One
  /// that it had begun keeps its old content.
  ///
  /// - Returns: the present content, partial files included.
  func resume() throws -> DirectoryContent {
    interrupt()
    reused = nil
    try staged.nameBatch()
    try handleSetbacks()
    // The deletion of the directory that has such a file's name was still to come.
    for path in Array(staged.files.keys) where reported[path + [UInt8(ascii: "/")]] != nil {
      reported[path] = staged.withdraw(path)?.old
    }
    try staged.compactJournal(onlyIfLong: false)
    staged.cancelUnstagedExpectations()
    // These pieces are not on disk: the new session must send them again if it needs them.
    (orphans, skippedContent, skipped, postponed) = (OrphanedPieces(), OrphanedPieces(), SkippedEntries(), [])
    for (path, entry) in kept { reported[path] = entry }
    kept.removeAll()
    try reported.settle()
    // A piece that no keyspace has keeps the roots apart: a session that finds them equal ends without `settle`.
    let emptyPiece = DirectoryRecord.Item(digest: SHA256.digest([]), length: 0)
    let markers = unsealedPath.map { [DigestRecord(emptyPiece, of: $0, using: &hash)] } ?? []
    return reported.content.including(partialFiles: partialFiles.all, orphans: markers)
  }

  // MARK: Operations

  func apply(_ run: DirectoryRun) throws {
    try run.operations.bytes.span.withUnsafeBytes { try applySteps(of: run, in: $0) }
    try staged.nameSyncedFiles(waiting: false)
    try handleSetbacks()
  }

  func apply(_ step: DirectoryRun.Step, in bytes: UnsafeRawBufferPointer) throws {
    switch step {
    case .put(let path, let values): try put(path, values, in: bytes)
    case .delete(let key): try delete(key)
    }
  }

  private func put(_ path: [UInt8], _ all: DirectoryRun.Values, in bytes: UnsafeRawBufferPointer) throws {
    try rules.check(path)
    if all.first?.tail == .record { try finishCurrent(before: path) }
    var values = all
    if reused?.path == path, let file = reused?.file { values.removeAll { file.lists($0.tail) } }
    if values.isEmpty || !postponed.isEmpty && postponed.contains(path) { return }
    if !skipped.contains(path) { try attempt(path) { try take(path, values, in: bytes) } }
    if skipped.contains(path) { try skippedContent.add(values, of: path, in: bytes, using: &hash) }
  }

  private func take(_ path: [UInt8], _ values: DirectoryRun.Values, in bytes: UnsafeRawBufferPointer) throws {
    guard values.allSatisfy(\.isIntact) else {
      throw FileError(
        .refused, path: tree.display(path),
        "refused: content that does not have the digest in its key; its source is damaged")
    }
    let first = values[values.startIndex]
    var unlisted = values
    switch first.tail {
    case .record: return try begin(path, DirectoryRecord(decoding: Array(first.bytes(in: bytes)), path: path))
    case .page(let digest):
      if try assembly(of: path)?.add(page: digest, Array(first.bytes(in: bytes))) == true { return }
    case .piece: unlisted = try assembly(of: path)?.add(pieces: values, in: bytes) ?? values
    }
    try orphans.add(unlisted, of: path, in: bytes, using: &hash)
  }

  /// Deletes an entry with its record. A piece or page needs no deletion, as it goes with its record; but when a record
  /// still lists one that is deleted, the peer lacks it.
  private func delete(_ key: DirectoryKey) throws {
    try rules.check(key.path)
    guard key.tail == .record else {
      if current?.path != key.path, reported[key.path]?.file?.lists(key.tail) == true {
        try skip(key.path, "the keyspace lacks a part of its content")
      }
      return
    }
    try finishCurrent(before: key.path)
    guard reported[key.path] != nil else { return }
    let entry = onDisk(key.path)
    staged.cancelExpectation(of: staged.withdraw(key.path)?.entry.contentKey, at: key.path)
    staged.releasePredecessors(of: key.path)
    reported[key.path] = nil
    staged.record?.noteAbsence(of: key.path)
    guard !keptFiles.keeps(key.path, holding: entry) else {
      kept[key.path] = entry
      return
    }
    if !DirectoryKey.isDirectory(key.path) { changedFiles.insert(key.path) }
    staged.removals[key.path] = entry
  }

  /// The entry that a path has on disk before its record arrives. `reported` may have a newer one.
  func onDisk(_ path: [UInt8]) -> DirectoryEntry? {
    if let file = staged.files[path] { return file.old }
    return staged.removals[path] ?? reported.content.entry(path)
  }

  // MARK: Skipped paths

  /// Runs `body`, which concerns one path. Skips the path when it fails for a reason that no other path shares.
  private func attempt(_ path: [UInt8], _ body: () throws -> Void) throws {
    do {
      try body()
    } catch let error as FileError where error.concernsOneEntry(path) {
      try skip(path, error.detail)
    }
  }

  /// Leaves the old entry at `path`, and takes nothing more for it in this session.
  private func skip(_ path: [UInt8], _ reason: String) throws {
    partialFiles.remove(partialFiles.files(of: path))
    partialFiles.release(path)
    try partialFiles.placed.skip(path, countingIn: &skippedContent)
    skipped.add(path, reason)
    changedFiles.remove(path)
    if let assembly = assembly(of: path) {
      current = nil
      try assembly.forEachReceived(using: &hash) { try skippedContent.add($0, of: path) }
      partialFiles.remove(assembly.partialFiles)
      if let target = assembly.target { partialFiles.remove(target.temporary, of: path) }
    }
    reported[path] = nil
    if reused?.path == path { reused = nil }
    kept[path] = onDisk(path)
    staged.withdraw(path)
  }

  /// Corrects `reported` for the staged changes that were not made.
  private func handleSetbacks() throws {
    for setback in exchange(&staged.setbacks, with: []) {
      switch setback {
      case .skipped(let file, let reason):
        let path = file.entry.path
        var records: [DigestRecord] = []
        file.entry.forEachRecord(using: &hash) { records.append($0) }
        for record in records { try skippedContent.add(record, of: path) }
        try skip(path, reason)
        kept[path] = file.old
      case .needsContent(let file):
        refetched.insert(file.entry.path)
        reported[file.entry.path] = file.old
      case .notRemoved(let entry, let reason):
        skipped.add(entry.path, reason)
        changedFiles.remove(entry.path)
        kept[entry.path] = entry
      }
    }
  }

  /// - Returns: why the path cannot exist beside the other entries; nil where it can.
  func contradiction(of record: DirectoryRecord, at path: [UInt8]) -> String? {
    if path.isEmpty { return nil }
    let parent = BytePath(path).parent
    if !parent.isEmpty, reported[parent] == nil {
      return skipped.contains(parent)
        ? "its directory is skipped" : "its directory has no record in the keyspace"
    }
    if let reason = keptFiles.obstacle(to: record, at: path, holding: onDisk(path)) { return reason }
    guard DirectoryKey.isDirectory(path) else { return nil }
    let file = Array(path.dropLast())
    if kept[file] != nil { return KeptFiles.fileInTheWay }
    return reported[file] == nil ? nil : "the keyspace has a file of this name too"
  }

  /// Returns the current file if it has this path: a record comes before the pages and pieces that it lists.
  private func assembly(of path: [UInt8]) -> FileAssembly? { current?.path == path ? current : nil }

  private func begin(_ path: [UInt8], _ record: DirectoryRecord) throws {
    if reported[path]?.file?.listing != record.content { staged.expect(record.content, at: path) }
    if !postponed.isEmpty, postponed.contains(BytePath(path).parent) {
      postponed.insert(path)
      return
    }
    if let only = rules.singleFile, path != only {
      throw FileError(.refused, "the keyspace no longer holds just \(printable(only)); pull again")
    }
    if let reason = contradiction(of: record, at: path) { return try skip(path, reason) }
    if record.content != .directory, try updateInPlace(path, record) { return }
    switch record.content {
    case .directory:
      if case .sameName(let other) = try staged.makeDirectory(path, isNew: reported[path] == nil) {
        guard staged.removal(named: other, beside: path) != nil else {
          return try skip(path, WritableTree.Obstacle.sameName(other).reason)
        }
        postponed.insert(path)
        return
      }
      staged.withdraw(path)
      reported[path] = DirectoryEntry(path, record, content: .directory)
      if record.attributes == nil { unsettledModes.insert(path) }
    case .link(let target): try create(DirectoryEntry(path, record, content: .link(target: target)))
    case .file where record.attributes?.special?.isDevice == true && !rules.restoresPrivileged:
      try skip(path, "only `pull --archive` creates devices")
    case .file where record.attributes?.special != nil:
      try create(DirectoryEntry(path, record, content: .file(FileContent(pieces: []))))
    case .file:
      changedFiles.insert(path)
      if let (entry, source) = staged.reuse(record, at: path, in: reported, refetched: refetched) {
        reused = entry
        return try stage(entry, source)
      }
      let found = partialFiles.files(of: path)
      let old = reported[path].flatMap { old in
        old.file.map { (content: $0, path: staged.readablePath(of: old)) }
      }
      current = try FileAssembly(
        path, record: record, old: old, partialFiles: found, tree: tree, meter: staged.originals.assembled
      ) { [partialFiles] items throws(FileError) in try partialFiles.open(path, items, found) }
      if rules.cache.isOfDeployment, let old = reported[path], old.isCacheable {
        current?.oldStamp = old.stamp
      }
      partialFiles.release(path)
    }
  }

  /// - Returns: false if the file or link must be written.
  private func updateInPlace(_ path: [UInt8], _ record: DirectoryRecord) throws -> Bool {
    if record.attributes == nil, record.mode & DirectoryRecord.setIDBits != 0 { setIDFiles.insert(path) }
    guard let old = reported[path] else { return false }
    let update = try metadata.update(old, to: record, in: reported)
    if update == .needsRewrite { return false }
    if update == .changed { noteChange(inPlace: path) }
    reported[path] = DirectoryEntry(path, record, content: old.content)
    return true
  }

  private func noteChange(inPlace path: [UInt8]) {
    if changedFiles.insert(path).inserted { staged.report(path) }
  }

  /// Writes a symbolic link or a special file.
  private func create(_ entry: DirectoryEntry) throws {
    let temporary = try metadata.create(entry.record, beside: entry.path)
    changedFiles.insert(entry.path)
    try stage(entry, .temporary(temporary))
  }

  func stage(_ entry: DirectoryEntry, _ source: StagedChanges.Source, isNamed: Bool = false) throws {
    let file = StagedChanges.File(entry: entry, old: onDisk(entry.path), source: source, isNamed: isNamed)
    reported[entry.path] = entry
    try staged.stage(file)
    try handleSetbacks()
  }

  func finishCurrent(before next: [UInt8] = []) throws {
    if !next.isEmpty { unsealedPath = next }
    reused = nil
    guard let assembly = current else { return }
    let path = assembly.path
    try attempt(path) {
      guard let file = try finishOrRefetch(assembly), let target = assembly.target else { return }
      let replaces = onDisk(path) != nil || keptFiles.isUnread(path) || refetched.contains(path)
      try metadata.finish(file: assembly, replaces: replaces)
      current = nil
      partialFiles.remove(assembly.partialFiles.filter { $0.temporary != target.temporary })
      try stage(DirectoryEntry(path, assembly.record, content: .file(file)), .temporary(target.temporary))
    }
  }

  /// - Returns: nil if the old version lacks a piece although no other process has written to it. The scan cache was
  ///   wrong then, and the path is reported as absent so that the next round fetches all of it.
  private func finishOrRefetch(_ assembly: FileAssembly) throws -> FileContent? {
    let path = assembly.path
    do {
      return try assembly.finish()
    } catch let error as FileError where error.code == .changed {
      staged.originals.suspects.note(path)
      guard let old = reported[path], old.stamp == nil || staged.originals.status(of: old) != nil else {
        throw error
      }
      refetched.insert(path)
      interrupt()
      staged.withdraw(path)
      reported[path] = nil
      return nil
    }
  }

  // MARK: The end of a round

  /// Completes the session: every file gets its name, and everything is durable.
  ///
  /// - Returns: the present content, with the records that only the peer has.
  func settle(_ borrowed: BorrowedModes?) throws -> DirectoryContent {
    try finishCurrent()
    try staged.nameSyncedFiles(waiting: true)
    try handleSetbacks()
    partialFiles.removeAll()
    partialFiles.placed.removeAll()
    try removalGuard.check(staged, changed: changedFiles, deleted: deletedFiles, kept: kept, in: reported)
    var commit = makeCommit()
    try commit.run()
    tree.forget()
    postponed.removeAll()
    note(deleted: commit.deleted)
    try handleSetbacks()
    for entry in commit.moved { try list(entry.path) { try metadata.finish(moved: entry) } }
    try reported.settle()
    partialFiles.removeJournal()
    partialFiles.placed.removeMark()
    disk.endEarlyNames()
    let content = reported.content
    let isArchive = content.entry([]) != nil
    unsettledModes.formUnion(borrowed?.take(includingRoot: isArchive) ?? [])
    if isArchive {
      for path in try metadata.joinHardLinks(in: content) { noteChange(inPlace: path) }
      // Any new or removed name has changed the time of its directory.
      unsettledModes.formUnion(content.entries.lazy.map(\.path).filter(DirectoryKey.isDirectory))
    }
    unsettledModes.formUnion(exchange(&disk.opened, with: []))
    for path in exchange(&unsettledModes, with: []).sorted(by: { KeyOrder.precedes($1, $0) }) {
      guard let entry = reported[path] ?? kept[path] else { continue }
      // The top directory comes last. Removing the mark changes its time, and needs write permission.
      if path.isEmpty { try disk.clearMark() }
      try list(path) { try metadata.finish(directory: entry) }
    }
    // A deployment syncs its whole tree before the switch. The data of each named file is durable already.
    if rules.cache.isOfDeployment { try disk.waitForSync() } else { try disk.finish() }
    unsealedPath = nil
    return content.including(orphans: orphans.records + skippedContent.records)
  }

  /// Runs `body`, and lists the path as skipped when it fails for a reason that no other path shares.
  private func list(_ path: [UInt8], _ body: () throws -> Void) throws {
    do { try body() } catch let error as FileError where error.concernsOneEntry(path) {
      skipped.add(path, error.detail)
    }
  }

  /// Returns the complete content, with the entries that are not in `reported`.
  func completeContent() -> DirectoryContent {
    let others = Array(kept.values) + staged.spares.values
    return reported.content.applying(Dictionary(others.map { ($0.path, $0) }) { first, _ in first })
  }
}
