import StreamDiffCore

/// Makes all `StagedChanges` visible, in an order in which renamed content has a name at every moment.
///
/// An old file is replaced or removed only after its content has its new name. If that name cannot be written, the old
/// file stays. Where changes wait for each other, as in a swap, one file has a `SpareName` meanwhile.
struct RoundCommit {
  /// Files and links that were removed.
  private(set) var deleted: [[UInt8]] = []
  /// Originals that have a new name, and still their old mode and attributes.
  private(set) var moved: [DirectoryEntry] = []

  let staged: StagedChanges
  /// Paths that the next round writes.
  private let postponed: Set<[UInt8]>
  /// The keyspace's entries that the directory has afterwards.
  let result: PendingContent
  /// Why the pull must not change a database.
  let reasonToKeep: (DatabaseUnit) -> String?
  /// The changes to try next, last first.
  private var ready: [[UInt8]] = []
  /// By content key, the changes that would destroy needed content.
  private var waiting: [Int: [[UInt8]]] = [:]
  /// Files whose name is taken by an entry that is still to be removed.
  private var blocked: [(path: [UInt8], obstacle: [UInt8])] = []
  private var needingMetadata: Set<[UInt8]> = []
  /// New paths that take over the inode of an original, with its stamp.
  private var linked: [(path: [UInt8], stamp: FileStamp)] = []

  init(
    _ staged: StagedChanges, postponed: Set<[UInt8]>, leadingTo result: PendingContent,
    reasonToKeep: @escaping (DatabaseUnit) -> String?
  ) {
    self.reasonToKeep = reasonToKeep
    self.staged = staged
    self.postponed = postponed
    self.result = result
  }

  mutating func run() throws {
    staged.clearBatch()
    let paths = staged.files.keys.inKeyOrder()
    for path in paths { try makeTemporaryFile(for: path) }
    staged.originals.endRound()
    try staged.evacuateSpares()
    if !staged.files.isEmpty { try staged.disk.sync() }
    if staged.disk.edits != nil { withdrawEditedLinks() }
    try commitDatabases()
    for key in Array(staged.newNames.keys)
    where staged.originals.keepsContent(key, isLeaving: staged.isLeaving) {
      staged.newNames[key] = nil
    }
    // An old name goes right after its new name has come, and other removals go last.
    let removals = staged.removals.keys.filter { !DirectoryKey.isDirectory($0) }
    for path in removals.sorted(by: { KeyOrder.precedes($1, $0) }) where !postpone(path) {
      ready.append(path)
    }
    // New paths come first, in case they continue a replaced file in a way that was not recognized.
    ready += paths.filter { staged.files[$0]?.old != nil }
    ready += paths.filter { staged.files[$0].map { $0.old == nil } == true }.reversed()
    repeat {
      try makeReadyChanges()
      try removeDirectories()
    } while try unblock() || keepUnrenamedFiles() || breakCycles()
    try staged.removeSpares()
  }

  private mutating func makeTemporaryFile(for path: [UInt8]) throws {
    guard let file = staged.files[path] else { return }
    var temporary: UInt64?
    switch file.source {
    case .temporary: return
    case .original:
      let reuse = try staged.originals.reuse(for: file.entry, replaces: file.old != nil) { [staged] in
        staged.isLeaving($0) && staged.database(including: $0)?.isInUse != true
      }
      temporary = reuse?.temporary
      if reuse?.needsMetadata == true { needingMetadata.insert(path) }
      if let stamp = reuse?.linkedStamp { linked.append((path, stamp)) }
      if reuse == nil, staged.originals.donor(for: file.entry.record) == nil {
        staged.cancelExpectation(of: file.entry.contentKey, at: path)
      }
    case .hardLink(let first):
      if staged.files[first]?.entry.contentKey == file.entry.contentKey,
        let location = staged.location(of: first)
      {
        temporary = try? staged.partialFiles.link(location, beside: path)
      }
    }
    if let temporary { return staged.setTemporary(temporary, of: path) }
    staged.withdraw(path)
    staged.setbacks.append(.needsContent(file))
  }

  /// An original that was edited during the sync keeps its old name, and the next round fetches the new one.
  private func withdrawEditedLinks() {
    for (path, stamp) in linked {
      guard let location = staged.location(of: path), let status = try? staged.disk.tree.status(of: location)
      else { continue }
      let now = FileStamp(status)
      if now.size == stamp.size, now.modified == stamp.modified { continue }
      guard let file = staged.withdraw(path) else { continue }
      staged.cancelExpectation(of: file.entry.contentKey, at: path)
      staged.setbacks.append(.needsContent(file))
    }
  }

  /// Lets the change of `path` wait if it would destroy needed content.
  private mutating func postpone(_ path: [UInt8]) -> Bool {
    guard !staged.newNames.isEmpty,
      let key = staged.files[path]?.destroyedKey ?? staged.removals[path]?.contentKey, staged.isNeeded(key)
    else { return false }
    waiting[key, default: []].append(path)
    return true
  }

  private mutating func makeReadyChanges() throws(FileError) {
    while let path = ready.popLast() {
      if postpone(path) { continue }
      if let file = staged.files[path] { try name(file.entry) } else { try remove(path) }
    }
  }

  mutating func name(_ entry: DirectoryEntry) throws(FileError) {
    let path = entry.path
    let setbacks = staged.setbacks.count
    let predecessors = staged.predecessors[path] ?? []
    if let obstacle = try staged.name(path) {
      let name = if case .sameName(let other) = obstacle { other } else { Array(BytePath(path).name) }
      guard let removal = staged.removal(named: name, beside: path) else {
        return staged.skip(path, obstacle.reason)
      }
      return blocked.append((path, removal))
    }
    guard staged.setbacks.count == setbacks else { return }
    if needingMetadata.contains(path) { moved.append(entry) }
    guard !waiting.isEmpty, let key = entry.contentKey else { return }
    for released in [key] + predecessors { ready += waiting.removeValue(forKey: released) ?? [] }
  }

  mutating func remove(_ path: [UInt8]) throws(FileError) {
    guard let entry = staged.removals.removeValue(forKey: path) else { return }
    do throws(FileError) {
      if entry.kind != .directory { try staged.disk.edits?.check(path, holds: entry) }
      try staged.disk.remove(path)
      if !DirectoryKey.isDirectory(path) { noteDeletion(of: path) }
    } catch {
      guard error.concernsOneEntry(path) else { throw error }
      staged.setbacks.append(.notRemoved(entry, reason: error.detail))
    }
  }

  mutating func noteDeletion(of path: [UInt8]) {
    deleted.append(path)
    staged.report(path, isDeletion: true)
  }

  /// Removes the directories in which no removal waits.
  private mutating func removeDirectories() throws(FileError) {
    var occupied: Set<[UInt8]> = []
    for path in waiting.values.joined() {
      var directory = BytePath(path).parent
      while occupied.insert(directory).inserted { directory = BytePath(directory).parent }
    }
    let directories = staged.removals.keys.filter { DirectoryKey.isDirectory($0) && !occupied.contains($0) }
    // In reverse key order: what a directory holds before the directory.
    for path in directories.sorted(by: { KeyOrder.precedes($1, $0) }) { try remove(path) }
  }

  /// - Returns: whether a change has become ready.
  private mutating func unblock() -> Bool {
    let removals = staged.removals
    ready += blocked.filter { removals[$0.obstacle] == nil }.map(\.path).reversed()
    blocked.removeAll { removals[$0.obstacle] == nil }
    return !ready.isEmpty
  }

  /// Gives up the changes that wait for names which were skipped.
  ///
  /// - Returns: whether there were any.
  private mutating func keepUnrenamedFiles() -> Bool {
    let count = waiting.count
    var keys = Array(waiting.keys)
    while let key = keys.popLast() {
      guard waiting[key] != nil, let names = staged.newNames[key],
        let name = names.min(by: { KeyOrder.precedes($0, $1) }),
        !names.contains(where: { staged.files[$0] != nil || postponed.contains($0) })
      else { continue }
      for path in waiting.removeValue(forKey: key) ?? [] {
        if let next = staged.files[path]?.entry.contentKey { keys.append(next) }
        keep(path, "its content stays here until it has its new name, \(printable(name))")
      }
    }
    return waiting.count < count
  }

  func keep(_ path: [UInt8], _ reason: String) {
    guard let entry = staged.removals.removeValue(forKey: path) else { return staged.skip(path, reason) }
    staged.setbacks.append(.notRemoved(entry, reason: reason))
  }

  /// Sets aside the content that changes still wait for.
  ///
  /// - Returns: whether there was any.
  private mutating func breakCycles() throws(FileError) -> Bool {
    let keys = Array(waiting.keys)
    for key in keys {
      guard let paths = waiting.removeValue(forKey: key),
        let old = staged.files[paths[0]]?.old ?? staged.removals[paths[0]]
      else { continue }
      do throws(FileError) {
        try staged.setAside(old)
        ready += paths
      } catch {
        guard error.concernsOneEntry(old.path) else { throw error }
        for path in paths { keep(path, error.detail) }
      }
      try makeReadyChanges()
    }
    return !keys.isEmpty
  }
}
