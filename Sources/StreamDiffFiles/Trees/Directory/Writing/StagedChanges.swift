import StreamDiffCore

/// The changes that a pull has received and not yet made visible: complete files that lack their names, and removals.
///
/// Operations arrive in key order, so the new name of a renamed file may come long after the old name's replacement.
/// A file therefore gets its name early, in a batch, only if it destroys no content that another path may need. All
/// other changes wait for a `RoundCommit`, also across broken connections.
///
/// Replacements wait for the end of a round if they may be part of a rename, or total at most 64 MiB. So do those from
/// a patch that take at most half of the free space, because a killed pull can then use its patch again.
final class StagedChanges {
  enum Source {
    /// The number in a temporary name.
    case temporary(UInt64)
    /// One of the `OriginalFiles`.
    case original
    /// The staged file at this path, which has no temporary name yet.
    case hardLink([UInt8])
  }

  struct File {
    let entry: DirectoryEntry
    /// The entry that the path has on disk.
    let old: DirectoryEntry?
    var source: Source
    /// Whether it has its own name in place of the temporary one. It stays staged until a sync has covered it.
    var isNamed: Bool = false

    /// The key of the content that the file destroys when it gets its name.
    var destroyedKey: Int? { old?.contentKey.flatMap { $0 == entry.contentKey ? nil : $0 } }
  }

  /// A change that was not made.
  indirect enum Setback {
    case skipped(File, reason: String)
    /// The file's local source proved unusable, so the peer must send its content.
    case needsContent(File)
    case notRemoved(DirectoryEntry, reason: String)

    var path: [UInt8] {
      switch self {
      case .skipped(let file, _), .needsContent(let file): file.entry.path
      case .notRemoved(let entry, _): entry.path
      }
    }
  }

  let disk: WritableTree
  let partialFiles: PartialFiles
  let originals: OriginalFiles
  /// Old files whose content no other path needs.
  var expendable: Set<[UInt8]> = []
  private(set) var files: [[UInt8]: File] = [:]
  var removals: [[UInt8]: DirectoryEntry] = [:]
  /// By content key, the paths that are to get the content of an original. The first one to get it ends the entry.
  var newNames: [Int: Set<[UInt8]>] = [:]
  /// For a path, the content keys of the originals that it may continue, as a log that grew before its rotation does.
  private(set) var predecessors: [[UInt8]: [Int]] = [:]
  /// By content key, originals under a `SpareName`.
  private(set) var spares: [Int: DirectoryEntry] = [:]
  /// The caller removes them when it has handled them.
  var setbacks: [Setback] = []
  var onChange: (@Sendable (_ path: [UInt8], _ isDeletion: Bool) -> Void)?
  /// Learns of each entry before it has its name, so that a killed pull leaves none that counts as foreign.
  var record: PullRecord?
  /// Whether the files of a `DatabaseUnit` wait for each other.
  var keepsDatabasesWhole: Bool = false
  private var spareDirectories: Set<[UInt8]> = []
  private var batch: [[UInt8]] = []
  private var batchBytes: UInt64 = 0
  private var batchReplacesFiles = false
  /// The previous batch, which the disk syncs in the background, with the numbers in its temporary names.
  private var syncing: [(path: [UInt8], temporary: UInt64)] = []

  init(_ disk: WritableTree, _ partialFiles: PartialFiles, _ originals: OriginalFiles) {
    self.disk = disk
    self.partialFiles = partialFiles
    self.originals = originals
  }

  func report(_ path: [UInt8], isDeletion: Bool = false) {
    onChange?(path, isDeletion)
  }

  func isLeaving(_ path: [UInt8]) -> Bool { files[path] != nil || removals[path] != nil }

  /// Whether destroying this content would leave it under no name, although the keyspace has it.
  func isNeeded(_ key: Int) -> Bool { newNames[key] != nil && spares[key] == nil }

  /// A path under which the content of a reported file can be read.
  func readablePath(of entry: DirectoryEntry) -> [UInt8] {
    location(of: entry.path) ?? originals.donor(for: entry.record).map(originals.location) ?? entry.path
  }

  /// The name that the newest version of `path` has on disk; `nil` if it has none yet.
  func location(of path: [UInt8]) -> [UInt8]? {
    guard let file = files[path], !file.isNamed else { return path }
    guard case .temporary(let number) = file.source else { return nil }
    return BytePath(path).parent + TemporaryName.make(number)
  }

  /// The path of the entry `name` in the directory of `path`, if it is still to be removed.
  func removal(named name: [UInt8], beside path: [UInt8]) -> [UInt8]? {
    let other = BytePath(path).parent + name
    return [other, other + [UInt8(ascii: "/")]].first { removals[$0] != nil }
  }

  // MARK: Staging

  /// Notes that the keyspace has `content` at `path`, whether or not the pull can write it there.
  func expect(_ content: DirectoryRecord.Content, at path: [UInt8]) {
    releasePredecessors(of: path)
    guard let key = content.key else { return }
    if originals.hasContent(key) {
      newNames[key, default: []].insert(path)
      return
    }
    for earlier in originals.predecessors(of: content, at: path) {
      newNames[earlier, default: []].insert(path)
      predecessors[path, default: []].append(earlier)
    }
  }

  func releasePredecessors(of path: [UInt8]) {
    guard !predecessors.isEmpty else { return }
    for key in predecessors.removeValue(forKey: path) ?? [] { cancelExpectation(of: key, at: path) }
  }

  func cancelExpectation(of key: Int?, at path: [UInt8]) {
    guard let key, newNames[key]?.remove(path) != nil, newNames[key]?.isEmpty == true else { return }
    newNames[key] = nil
  }

  /// Forgets the new names that a new session sends again.
  func cancelUnstagedExpectations() {
    newNames = newNames.mapValues { $0.filter { files[$0] != nil } }.filter { !$0.value.isEmpty }
  }

  /// Finds a local source for a file: an earlier name of its inode, or an original with its content.
  ///
  /// - Parameter refetched: paths for which no original is to be tried.
  /// - Returns: `nil` if the file must be written.
  func reuse(_ record: DirectoryRecord, at path: [UInt8], in content: PendingContent, refetched: Set<[UInt8]>)
    -> (entry: DirectoryEntry, source: Source)?
  {
    if let name = record.attributes?.firstName, let first = content[name], first.isFirstName(of: record) {
      let entry = DirectoryEntry(path, record, content: first.content)
      guard let location = location(of: name) else { return (entry, .hardLink(name)) }
      guard let temporary = try? partialFiles.link(location, beside: path) else { return nil }
      return (entry, .temporary(temporary))
    }
    guard let donor = originals.donor(for: record), !refetched.contains(path),
      content[path]?.file?.listing != record.content
    else { return nil }
    return (DirectoryEntry(path, record, content: donor.content), .original)
  }

  func stage(_ file: File) throws(FileError) {
    let path = file.entry.path
    if let earlier = withdraw(path), earlier.entry.contentKey != file.entry.contentKey {
      cancelExpectation(of: earlier.entry.contentKey, at: path)
    }
    files[path] = file
    record?.announce(file.entry)
    guard case .temporary = file.source, mayGoEarly(file) else { return }
    batch.append(path)
    batchBytes += file.entry.file?.size ?? 0
    if file.old != nil { batchReplacesFiles = true }
    let mayGrow = !batchReplacesFiles && disk.isSyncing
    let limit = mayGrow ? SessionLimits.unsyncedNewFiles : SessionLimits.unsyncedFiles
    guard batch.count >= limit.files || batchBytes >= limit.bytes else { return }
    // Replaced files free their space before more is written.
    if batchReplacesFiles { try nameBatch() } else { try syncBatch() }
    try compactJournal(onlyIfLong: true)
  }

  private func mayGoEarly(_ file: File) -> Bool {
    guard let key = file.destroyedKey else { return true }
    return expendable.contains(file.entry.path) && newNames[key] == nil
  }

  func setTemporary(_ number: UInt64, of path: [UInt8]) { files[path]?.source = .temporary(number) }

  /// Cancels the change of a path, and removes its temporary file.
  @discardableResult
  func withdraw(_ path: [UInt8]) -> File? {
    removals[path] = nil
    guard let file = files.removeValue(forKey: path) else { return nil }
    if file.isNamed {
      try? disk.remove(path)
    } else if case .temporary(let number) = file.source {
      partialFiles.remove(number, of: path)
    }
    return file
  }

  func skip(_ path: [UInt8], _ reason: String) {
    if let file = withdraw(path) { setbacks.append(.skipped(file, reason: reason)) }
  }

  /// Drops the journal entries of files that have their names.
  func compactJournal(onlyIfLong: Bool) throws(FileError) {
    try partialFiles.compactJournal(onlyIfLong: onlyIfLong) {
      files.values.compactMap { file in
        guard case .temporary(let number) = file.source, !file.isNamed, let pieces = file.entry.file?.pieces,
          !pieces.isEmpty
        else { return nil }
        return PullJournal.Entry(path: file.entry.path, temporary: number, pieces: pieces.map(\.item))
      }
    }
  }

  // MARK: Final names

  /// Gives the files of the batch their names. One whose name is taken stays staged.
  func nameBatch() throws(FileError) {
    try nameSyncedFiles(waiting: true)
    guard !batch.isEmpty else { return }
    try disk.sync()
    // In the order of arrival: of two paths that are the same to the file system, the first is written.
    for path in takeBatch() { try nameEarly(path) }
  }

  /// Has the disk sync the batch in the background. `nameSyncedFiles` then gives its files their names.
  private func syncBatch() throws(FileError) {
    try disk.beginSync()
    let paths = takeBatch()
    let synced = exchange(&syncing, with: paths.compactMap { path in temporary(of: path).map { (path, $0) } })
    try name(synced)
  }

  /// Gives the files of the previous batch their names if their sync has ended.
  func nameSyncedFiles(waiting: Bool) throws(FileError) {
    guard !syncing.isEmpty, waiting || !disk.isSyncing else { return }
    try disk.waitForSync()
    try name(exchange(&syncing, with: []))
  }

  private func name(_ synced: [(path: [UInt8], temporary: UInt64)]) throws(FileError) {
    // A path that has been staged again has another file, which that sync has not covered.
    for (path, number) in synced where temporary(of: path) == number { try nameEarly(path) }
  }

  private func nameEarly(_ path: [UInt8]) throws(FileError) {
    if files[path].map(mayGoEarly) == true, database(including: path) == nil { _ = try name(path) }
  }

  /// The database to which a staged change belongs.
  func database(including path: [UInt8], isLocking: Bool = false) -> DatabaseUnit? {
    guard keepsDatabasesWhole else { return nil }
    func willExist(_ path: [UInt8]) -> Bool {
      files[path] != nil && location(of: path).map { DatabaseUnit.isDatabase($0, in: disk.tree) } == true
    }
    let file = files[path]
    let isCandidate =
      DatabaseUnit.mayInclude(path, size: (file?.old ?? removals[path])?.file?.size)
      || DatabaseUnit.mayInclude(path, size: file?.entry.file?.size) && willExist(path)
    return isCandidate
      ? DatabaseUnit(including: path, in: disk.tree, isLocking: isLocking, willExist: willExist) : nil
  }

  private func temporary(of path: [UInt8]) -> UInt64? {
    if case .temporary(let number) = files[path]?.source { number } else { nil }
  }

  /// Leaves the files of the batch to a `RoundCommit`.
  func clearBatch() { (batch, batchBytes, batchReplacesFiles) = ([], 0, false) }

  private func takeBatch() -> [[UInt8]] {
    defer { clearBatch() }
    return batch
  }

  /// Gives a synced file its name. Skips the path when only this file cannot be renamed.
  ///
  /// - Returns: what has the name, and keeps the file from getting it.
  func name(_ path: [UInt8]) throws(FileError) -> WritableTree.Obstacle? {
    guard let file = files[path], case .temporary(let number) = file.source else { return nil }
    record?.flush()
    do throws(FileError) {
      if !file.isNamed,
        let obstacle = try disk.rename(TemporaryName.make(number), to: path, replacing: file.old)
      {
        return obstacle
      }
    } catch {
      guard error.concernsOneEntry(path) else { throw error }
      skip(path, error.detail)
      return nil
    }
    // A rename between two names of one inode leaves both.
    if file.old != nil, file.destroyedKey == nil { partialFiles.remove(number, of: path) }
    files[path] = nil
    releasePredecessors(of: path)
    report(path)
    if !newNames.isEmpty, let key = file.entry.contentKey { newNames[key] = nil }
    return nil
  }

  /// Makes a directory at once, also in place of a file that is still to be removed.
  ///
  /// - Returns: what has the name and stays.
  func makeDirectory(_ path: [UInt8], isNew: Bool) throws(FileError) -> WritableTree.Obstacle? {
    guard !path.isEmpty else { return nil }
    if isNew { record?.announce(DirectoryEntry(path: path, mode: 0, content: .directory)) }
    let file = removals[Array(path.dropLast())]
    if let file, !expendable.contains(file.path) { try setAside(file) }
    return try disk.makeDirectory(path, isNew: isNew, replacing: file)
  }

  /// Gives an old file a spare name, unless its content has one. If the file's directory is removed, the name is in a new,
  /// private directory in the nearest one that stays.
  func setAside(_ old: DirectoryEntry) throws(FileError) {
    try disk.edits?.check(old.path, holds: old)
    try addSpareName(to: old)
  }

  private func addSpareName(to old: DirectoryEntry) throws(FileError) {
    guard let key = old.contentKey else { return }
    if let spare = spares[key] { return originals.spareNames.note(old.path, hasContentOf: spare.path) }
    var directory = BytePath(old.path).parent
    while removals[directory] != nil { directory = BytePath(directory).parent }
    if directory != BytePath(old.path).parent {
      directory += SpareName.random() + [UInt8(ascii: "/")]
      _ = try disk.makeDirectory(directory, isNew: true)
      spareDirectories.insert(directory)
    }
    let spare = directory + SpareName.random()
    try disk.addName(spare, to: old.path)
    spares[key] = DirectoryEntry(spare, old.record, content: old.content)
    originals.spareNames.note(old.path, isSetAsideAs: spare)
  }

  /// Moves spare names out of the directories that a later connection has found deleted.
  func evacuateSpares() throws(FileError) {
    for (key, spare) in spares where removals[BytePath(spare.path).parent] != nil {
      spares[key] = nil
      try addSpareName(to: spare)
      try disk.remove(spare.path)
    }
  }

  /// Removes the spare names of content that has its new name, or needs none.
  func removeSpares() throws(FileError) {
    for (key, spare) in spares where newNames[key] == nil {
      do throws(FileError) {
        try disk.remove(spare.path)
        spares[key] = nil
        if let directory = spareDirectories.remove(BytePath(spare.path).parent) {
          try disk.remove(directory)
        }
      } catch {
        guard error.concernsOneEntry(spare.path) else { throw error }
      }
    }
  }
}
