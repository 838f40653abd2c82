import Glibc
import StreamDiffCore

/// Applies the operations of a session to a directory.
///
/// A new file is written beside the old one under a temporary name. When some are complete, one sync makes them
/// durable, and then each is renamed: at any moment a name shows its old content or its new one. Removals, and entries
/// that change their kind, wait for `settle`. Directories get their modes last, because one without write permission
/// cannot be filled.
///
/// A path is skipped when the directory cannot hold it, or the peer lacks some of its content. Its old entry stays, and
/// the records received for it count in `skippedContent`, so that both sides still agree on all the rest.
final class DirectoryWriter {
  /// A complete file or a link under a temporary name.
  private struct Finished {
    let path: [UInt8]
    /// The number in the temporary name.
    let temporary: UInt64
  }

  private let tree: RootedDirectory
  private let disk: WritableTree
  let metadata: MetadataWriter
  private let rules: PullRules
  /// Files that another process kept writing during the scan. It would lose its writes if they were replaced.
  private let busy: Set<[UInt8]>
  /// Entries that this user may not read: neither `reported` nor `kept` has them.
  private let unread: Set<[UInt8]>
  /// Directories that hold something excluded are not removed.
  private let directoriesWithExclusions: Set<[UInt8]>
  /// The content that the peer compares with its own.
  private(set) var reported: PendingContent
  /// Entries that stay although the peer lacks them, or has others: they are not in `reported`.
  private var kept: [[UInt8]: DirectoryEntry] = [:]
  private(set) var skipped = SkippedEntries()
  /// Records that the peer sent for skipped paths.
  private var skippedContent = OrphanedPieces()
  /// Directories, and what they hold, whose name is taken by an entry that this round removes: they come in the next
  /// one.
  private var postponed: Set<[UInt8]> = []
  private var current: FileAssembly?
  private var pending: [Finished] = []
  private var pendingBytes: UInt64 = 0
  /// Complete and synced, but a directory that is still to be removed has their name.
  private var blocked: [Finished] = []
  private var removed: [[UInt8]: DirectoryEntry] = [:]
  private var limit: DeletionLimit?
  /// Directories whose mode on disk is still to be set.
  private var unsettledModes: Set<[UInt8]> = []
  private(set) var orphans = OrphanedPieces()
  private var hash = SHA256()
  private let partialFiles: PartialFiles
  /// Whether `abandon` leaves partial files to the next pull.
  var keepsPartialFiles = false

  /// Files that are setuid or setgid in the keyspace; these bits are not set here.
  private(set) var setIDFiles: Set<[UInt8]> = []
  /// Files and links written or removed; directories are not counted.
  private(set) var changedFiles: Set<[UInt8]> = []
  /// Files and links removed; they are in `changedFiles` too.
  private(set) var deletedFiles: Set<[UInt8]> = []

  /// - Parameter seed: makes temporary names of two runs differ.
  init(
    _ tree: RootedDirectory, _ scan: DirectoryScan, _ rules: PullRules, _ partialFiles: [PartialFile],
    seed: UInt64
  ) {
    self.tree = tree
    self.rules = rules
    disk = WritableTree(tree)
    directoriesWithExclusions = scan.directoriesWithExclusions
    unread = Set(scan.unread.map(\.path))
    busy = Set(scan.unread.filter { $0.error.code == .changed }.map(\.path))
    let content = scan.content
    if rules.isGuarded { limit = DeletionLimit(files: content.files, records: content.tree.count) }
    self.partialFiles = PartialFiles(disk, partialFiles, seed: seed)
    metadata = MetadataWriter(disk, self.partialFiles, withPrivileges: rules.restoresPrivileged)
    reported = PendingContent(content)
  }

  deinit { abandon() }

  /// Ends before `settle`. Removes partial files, or leaves them to the next pull and gives complete files their names.
  /// Files that have theirs already stay.
  func abandon() {
    guard !keepsPartialFiles else {
      try? renamePending()
      return
    }
    interrupt()
    for finished in pending + blocked { partialFiles.remove(finished.temporary, of: finished.path) }
    (pending, blocked) = ([], [])
    partialFiles.removeAll()
    partialFiles.removeJournal()
  }

  /// Keeps the current file as a partial file.
  private func interrupt() {
    if let assembly = current.take() { partialFiles.keep(assembly) }
  }

  /// Begins another session. Gives the files that the earlier one completed their names; one that it had begun keeps
  /// its old content.
  ///
  /// - Returns: the present content, partial files included.
  func resume() throws -> DirectoryContent {
    interrupt()
    // A directory must be empty to be removed.
    let removedDirectories = removed.keys.filter { DirectoryKey.isDirectory($0) }
    if !removedDirectories.isEmpty {
      partialFiles.removeAll { file in removedDirectories.contains { file.path.starts(with: $0) } }
    }
    try partialFiles.compactJournal(onlyIfLong: false)
    try renamePending()
    for finished in exchange(&blocked, with: []) where try rename(finished) != nil {
      // The directory that has its name was still to be removed.
      partialFiles.remove(finished.temporary, of: finished.path)
      reported.revert(finished.path)
    }
    // These pieces are not on disk: the new session must send them again if it needs them.
    (orphans, skippedContent, skipped, postponed) = (OrphanedPieces(), OrphanedPieces(), SkippedEntries(), [])
    for (path, entry) in kept { reported[path] = entry }
    kept.removeAll()
    let content = try applyPending()
    let files = partialFiles.all
    return files.isEmpty ? content : DirectoryContent(content.entries, partialFiles: files)
  }

  // MARK: Operations

  func put(_ key: Span<UInt8>, _ value: Span<UInt8>) throws {
    let key = try DirectoryKey(decoding: key)
    try rules.check(key.path)
    if key.tail == .record { try finishCurrent() }
    if !postponed.isEmpty, postponed.contains(key.path) { return }
    if !skipped.contains(key.path) { try attempt(key.path) { try take(key, value) } }
    if skipped.contains(key.path) { try skippedContent.add(key, value, using: &hash) }
  }

  private func take(_ key: DirectoryKey, _ value: Span<UInt8>) throws {
    switch key.tail {
    case .record:
      let bytes = value.withUnsafeBufferPointer { Array($0) }
      try begin(key.path, try DirectoryRecord(decoding: bytes, path: key.path))
    case .page(let digest):
      try check(value, against: digest, of: key)
      let bytes = value.withUnsafeBufferPointer { Array($0) }
      if try assembly(of: key.path)?.add(page: digest, bytes) != true {
        try orphans.add(key, value, using: &hash)
      }
    case .piece(let digest):
      try check(value, against: digest, of: key)
      let isListed = try value.withUnsafeBytes { bytes throws(FileError) in
        try assembly(of: key.path)?.add(piece: digest, bytes)
      }
      if isListed != true { try orphans.add(key, value, using: &hash) }
    }
  }

  private func check(_ value: Span<UInt8>, against digest: Digest, of key: DirectoryKey) throws(FileError) {
    hash.update(value.bytes)
    guard hash.finish() == digest else {
      throw FileError(
        .refused, path: tree.display(key.path),
        "refused: content that does not have the digest in its key; its source is damaged")
    }
  }

  /// Deletes an entry with its record. A piece or page needs no deletion, as it goes with its record; but when a record
  /// still lists one that is deleted, the peer lacks it.
  func delete(_ key: Span<UInt8>) throws {
    let key = try DirectoryKey(decoding: key)
    try rules.check(key.path)
    guard key.tail == .record else {
      if current?.path != key.path, reported[key.path]?.file?.lists(key.tail) == true {
        try skip(key.path, "the keyspace lacks a part of its content")
      }
      return
    }
    try finishCurrent()
    guard let entry = reported[key.path] else { return }
    reported[key.path] = nil
    guard !key.path.isEmpty, !rules.keepsOthers, !directoriesWithExclusions.contains(key.path) else {
      kept[key.path] = entry
      return
    }
    if !DirectoryKey.isDirectory(key.path) { changedFiles.insert(key.path) }
    removed[key.path] = entry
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
    skipped.add(path, reason)
    changedFiles.remove(path)
    if let assembly = assembly(of: path) {
      current = nil
      try assembly.forEachReceived(using: &hash) { try skippedContent.add($0, of: path) }
      partialFiles.remove(assembly.partialFiles)
      if let target = assembly.target { partialFiles.remove(target.temporary, of: path) }
    }
    reported[path] = nil
    if let old = reported.content.entry(path) { kept[path] = old }
  }

  /// Removes a complete file that cannot get its name, and skips its path.
  private func discard(_ finished: Finished, _ reason: String) throws {
    partialFiles.remove(finished.temporary, of: finished.path)
    var records: [DigestRecord] = []
    reported[finished.path]?.forEachRecord(using: &hash) { records.append($0) }
    for record in records { try skippedContent.add(record, of: finished.path) }
    try skip(finished.path, reason)
  }

  /// Whether the entry `name` in the directory of `path` is still to be removed.
  private func isRemoved(_ name: [UInt8], beside path: [UInt8]) -> Bool {
    let other = DirectoryKey.directory(of: path) + name
    return removed[other] != nil || removed[other + [UInt8(ascii: "/")]] != nil
  }

  /// - Returns: why the path cannot exist beside the other entries; nil where it can.
  private func contradiction(of path: [UInt8]) -> String? {
    if path.isEmpty { return nil }
    if busy.contains(path) { return DirectorySink.busyReason }
    let parent = DirectoryKey.directory(of: path)
    if !parent.isEmpty, reported[parent] == nil {
      return skipped.contains(parent)
        ? "its directory is skipped" : "its directory has no record in the keyspace"
    }
    guard DirectoryKey.isDirectory(path) else { return nil }
    let file = Array(path.dropLast())
    if kept[file] != nil || busy.contains(file) || rules.keepsOthers && unread.contains(file) {
      return "a file that stays has this name"
    }
    return reported[file] == nil ? nil : "the keyspace has a file of this name too"
  }

  /// Returns the current file if it has this path: a record comes before the pages and pieces that it lists.
  private func assembly(of path: [UInt8]) -> FileAssembly? { current?.path == path ? current : nil }

  private func begin(_ path: [UInt8], _ record: DirectoryRecord) throws {
    if !postponed.isEmpty, postponed.contains(DirectoryKey.directory(of: path)) {
      postponed.insert(path)
      return
    }
    if let only = rules.singleFile, path != only {
      throw FileError(.refused, "the keyspace no longer holds just \(printable(only)); pull again")
    }
    if let reason = contradiction(of: path) { return try skip(path, reason) }
    if record.content != .directory, try updateInPlace(path, record) { return }
    switch record.content {
    case .directory:
      if !path.isEmpty, case .sameName(let other) = try disk.makeDirectory(path, isNew: reported[path] == nil)
      {
        guard isRemoved(other, beside: path) else { return try skip(path, Self.sameName(other)) }
        postponed.insert(path)
        return
      }
      reported[path] = DirectoryEntry(path, record, content: .directory)
      if record.attributes == nil { unsettledModes.insert(path) }
    case .link(let target): try create(DirectoryEntry(path, record, content: .link(target: target)))
    case .file where record.attributes?.special?.isDevice == true && !rules.restoresPrivileged:
      try skip(path, "only `pull --archive` creates devices")
    case .file where record.attributes?.special != nil:
      try create(DirectoryEntry(path, record, content: .file(FileContent(pieces: []))))
    case .file:
      changedFiles.insert(path)
      let found = partialFiles.files(of: path)
      current = try FileAssembly(
        path, record: record, old: reported[path]?.file, partialFiles: found, tree: tree
      ) { [partialFiles] items throws(FileError) in try partialFiles.open(path, items, found) }
      partialFiles.release(path)
    }
  }

  /// - Returns: false if the file or link must be written.
  private func updateInPlace(_ path: [UInt8], _ record: DirectoryRecord) throws -> Bool {
    if record.attributes == nil, record.mode & DirectoryRecord.setIDBits != 0 { setIDFiles.insert(path) }
    guard let old = reported[path] else { return false }
    let update = try metadata.update(old, to: record, in: reported)
    if update == .needsRewrite { return false }
    if update == .changed { changedFiles.insert(path) }
    reported[path] = DirectoryEntry(path, record, content: old.content)
    return true
  }

  /// Writes a symbolic link or a special file.
  private func create(_ entry: DirectoryEntry) throws {
    let temporary = try metadata.create(entry.record, beside: entry.path)
    changedFiles.insert(entry.path)
    reported[entry.path] = entry
    try wait(for: Finished(path: entry.path, temporary: temporary), bytes: 0)
  }

  private static func sameName(_ other: [UInt8]) -> String {
    "to the file system its name is the same as \(printable(other)), which exists"
  }

  private func finishCurrent() throws {
    guard let assembly = current else { return }
    try attempt(assembly.path) {
      let file = try assembly.finish()
      guard let target = assembly.target else { preconditionFailure("a finished file is open") }
      try metadata.restore(assembly.record, of: assembly.path, on: target.file)
      current = nil
      partialFiles.remove(assembly.partialFiles.filter { $0.temporary != target.temporary })
      reported[assembly.path] = DirectoryEntry(assembly.path, assembly.record, content: .file(file))
      if !assembly.keepsMode { metadata.withoutMode.insert(assembly.path) }
      try wait(for: Finished(path: assembly.path, temporary: target.temporary), bytes: file.size)
    }
  }

  // MARK: Final names

  private func wait(for finished: Finished, bytes: UInt64) throws {
    pending.append(finished)
    pendingBytes += bytes
    if pending.count >= SessionLimits.unsyncedFiles.files || pendingBytes >= SessionLimits.unsyncedFiles.bytes
    {
      try renamePending()
    }
  }

  private func renamePending() throws {
    guard !pending.isEmpty else { return }
    try disk.sync()
    // In the order of arrival: of two paths that are the same to the file system, the first is written.
    var done = 0
    defer { pending.removeFirst(done) }
    while done < pending.count {
      if try rename(pending[done]) != nil { blocked.append(pending[done]) }
      done += 1
    }
    pendingBytes = 0
    try partialFiles.compactJournal(onlyIfLong: true)
  }

  /// Gives a complete file its name. Skips the path when only this file cannot be renamed.
  ///
  /// - Returns: what has the name, and keeps the file from getting it.
  private func rename(_ finished: Finished) throws -> WritableTree.Obstacle? {
    let isNew = reported.content.entry(finished.path) == nil
    do throws(FileError) {
      return try disk.rename(TemporaryName.make(finished.temporary), to: finished.path, isNew: isNew)
    } catch {
      guard error.concernsOneEntry(finished.path) else { throw error }
      try discard(finished, error.detail)
      return nil
    }
  }

  /// Completes the session: every file gets its name, and everything is durable.
  ///
  /// - Returns: the present content, with the records that only the peer has.
  func settle(_ borrowed: BorrowedModes?) throws -> DirectoryContent {
    try finishCurrent()
    partialFiles.removeAll()
    let content = try applyPending { content in
      partialFiles.removeJournal()
      let isArchive = content.entry([]) != nil
      unsettledModes.formUnion(borrowed?.take(includingRoot: isArchive) ?? [])
      guard isArchive else { return }
      changedFiles.formUnion(try metadata.joinHardLinks(in: content))
      // Any new or removed name has changed the time of its directory.
      unsettledModes.formUnion(content.entries.lazy.map(\.path).filter(DirectoryKey.isDirectory))
    }
    let records = orphans.records + skippedContent.records
    return records.isEmpty ? content : DirectoryContent(content.entries, orphans: records)
  }

  /// Renames, removes and sets the modes of everything that waits for it.
  private func applyPending(beforeModes: (DirectoryContent) throws -> Void = { _ in }) throws
    -> DirectoryContent
  {
    let changes = !(pending.isEmpty && removed.isEmpty && unsettledModes.isEmpty)
    try renamePending()
    try removeAll()
    tree.forget()
    for finished in exchange(&blocked, with: []) {
      switch try rename(finished) {
      case .none: break
      case .directory: try discard(finished, "a directory that stays has this name")
      case .sameName(let other): try discard(finished, Self.sameName(other))
      }
    }
    postponed.removeAll()
    try reported.settle()
    try beforeModes(reported.content)
    unsettledModes.formUnion(exchange(&disk.opened, with: []))
    for path in unsettledModes.sorted(by: { KeyOrder.precedes($1, $0) }) {
      guard let entry = reported[path] ?? kept[path] else { continue }
      do throws(FileError) { try metadata.finish(directory: entry) } catch {
        guard error.concernsOneEntry(path) else { throw error }
        skipped.add(path, error.detail)
      }
    }
    unsettledModes.removeAll()
    if changes || disk.hasUnsyncedMetadata { try disk.sync() }
    return reported.content
  }

  private func removeAll() throws {
    // The others were written again since.
    let removals = removed.filter { reported[$0.key] == nil }
    // A file that becomes a directory does not count as deleted.
    let deleted = removals.values.filter { reported[$0.path + [UInt8(ascii: "/")]] == nil }
    try limit?.check(
      files: deleted.count { !DirectoryKey.isDirectory($0.path) },
      records: deleted.reduce(0) { $0 + $1.recordCount }, noun: "files")
    // In reverse key order: what a directory holds before the directory.
    for path in removals.keys.sorted(by: { KeyOrder.precedes($1, $0) }) {
      do throws(FileError) {
        try disk.remove(path)
        if !DirectoryKey.isDirectory(path) { deletedFiles.insert(path) }
      } catch {
        guard error.concernsOneEntry(path) else { throw error }
        skipped.add(path, error.detail)
        changedFiles.remove(path)
        kept[path] = removals[path]
      }
    }
    removed.removeAll()
  }

  /// Returns the complete content, with the entries that are not in `reported`.
  func completeContent() -> DirectoryContent {
    guard !kept.isEmpty else { return reported.content }
    return DirectoryContent(
      (reported.content.entries + kept.values).sorted { KeyOrder.precedes($0.path, $1.path) })
  }
}
