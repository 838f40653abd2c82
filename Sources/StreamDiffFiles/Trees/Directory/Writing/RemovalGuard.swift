import StreamDiffCore

/// Keeps a pull's removals within its `Clearance`. A round has others only if the keyspace has changed since the verdict, or
/// if the sink has got none. The guard then judges the net change since the scan.
struct RemovalGuard {
  var clearance: Clearance?
  /// The number of removed files and links whose exact content has a new name, for the summary.
  private(set) var renamedFiles: Int = 0
  /// The content before the first change; `nil` if the guard is off.
  private let before: DirectoryContent?
  private let tally: DeletionTally?

  init(_ content: DirectoryContent, isGuarded: Bool, tally: DeletionTally?) {
    before = isGuarded ? content : nil
    self.tally = tally
  }

  /// Checks the staged removals of a round.
  ///
  /// - Parameters:
  ///   - changed: the paths of all files and links that the pull has changed.
  ///   - deleted: those that earlier rounds have removed.
  ///   - kept: the entries that stay although `reported` lacks them.
  /// - Throws: `.tooManyDeletions`. None of the removals may then be made.
  mutating func check(
    _ staged: StagedChanges, changed: Set<[UInt8]>, deleted: Set<[UInt8]>, kept: [[UInt8]: DirectoryEntry],
    in reported: PendingContent
  ) throws {
    let removed = staged.removals.values.filter { !Self.becomesDirectory($0.path, in: reported) }
    guard !removed.isEmpty else { return }
    // A file stays until its content has its new name, so a name that is still to come counts as written.
    var written = Dictionary(
      uniqueKeysWithValues: changed.compactMap { path in reported[path].map { (path, $0) } })
    var seen: Set<Int> = []
    for entry in removed {
      guard let key = entry.contentKey, seen.insert(key).inserted else { continue }
      for name in staged.newNames[key] ?? [] where reported[name] == nil { written[name] = entry }
    }
    renamedFiles += Self.countRenamed(removed, as: written)
    if let before, !removed.allSatisfy({ clearance?.covers($0.path[...]) == true }) {
      let gone = deleted.union(removed.map(\.path)).filter {
        reported[$0] == nil && !Self.becomesDirectory($0, in: reported)
      }
      let plan = try plan(from: before, removing: gone, writing: written)
      do { _ = try Clearance(judging: plan) } catch {
        throw SyncLocalError(error, state: PullRules.lateRefusal)
      }
    }
    guard let tally, clearance?.isTrusted != true else { return }
    let keptFiles = kept.keys.count { !DirectoryKey.isDirectory($0) && reported.content.entry($0) != nil }
    try tally.count(removing: removed, keeping: keptFiles, leaving: reported)
  }

  private static func becomesDirectory(_ path: [UInt8], in reported: PendingContent) -> Bool {
    reported[path + [UInt8(ascii: "/")]] != nil
  }

  private func plan(
    from before: DirectoryContent, removing gone: Set<[UInt8]>, writing written: [[UInt8]: DirectoryEntry]
  )
    throws -> ChangePlan
  {
    var plan = ChangePlan(isDirectory: true)
    plan.heldFiles = before.files
    plan.heldRecords = before.tree.count
    // The finder takes the operations that would make the keyspace equal to the scanned directory.
    var finder = RenameFinder(deletingSide: .local)
    for path in gone.union(written.keys).inKeyOrder() {
      let old = before.entry(path)
      let new = written[path]
      guard old != nil || new != nil else { continue }
      let change: PlannedOperation.Change = old.map { .put(valueBytes: $0.record.encode().count) } ?? .delete
      finder.add([
        PlannedOperation(
          key: DirectoryKey.record(path), change: change, expectation: new == nil ? .absent : .any)
      ])
      let held = old?.contentIDs ?? []
      let added = new?.contentIDs.filter { !held[...].has($0) } ?? []
      finder.add(
        added.map { PlannedOperation(key: $0.shortKey(at: path), change: .delete, expectation: .any) })
      guard let old, gone.contains(path), clearance?.excuses(path[...]) != true else { continue }
      plan.remove(path[...])
      plan.remove(parts: old.recordCount - 1, of: path[...])
    }
    plan.excuse(try finder.find(in: ComparedContent(before, files: before.files)))
    return plan
  }

  /// Each written file accounts for one removed file with the same content or, if it has no pieces, the same last name.
  private static func countRenamed(_ removed: [DirectoryEntry], as written: [[UInt8]: DirectoryEntry]) -> Int
  {
    func key(of entry: DirectoryEntry) -> Int {
      entry.contentKey ?? BytePath(entry.path).name.hashValue
    }
    var newNames: [Int: Int] = [:]
    for entry in written.values { newNames[key(of: entry), default: 0] += 1 }
    return removed.count { entry in
      guard entry.kind != .directory, newNames[key(of: entry), default: 0] > 0 else { return false }
      newNames[key(of: entry), default: 0] -= 1
      return true
    }
  }
}

extension RenameFinder {
  /// Finds the renames of a pull into a directory with this content.
  func find(in destination: ComparedContent) throws -> Renames {
    try find { paths, visit in
      for path in paths {
        guard let record = destination.record(of: path) else {
          preconditionFailure("a compared entry is missing")
        }
        visit(record)
      }
    } localContents: {
      destination.contentIDs(of: $0)
    }
  }
}
