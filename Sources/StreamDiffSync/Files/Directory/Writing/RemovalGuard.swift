import StreamDiffCore

/// Applies the `DeletionLimit` of a pull to the removals that are no renames. As in `RenameFinder`, each written file
/// accounts for one removed file with the same content, with most of it (`EditedCopies`) or, if it has no pieces, with the
/// same last name.
struct RemovalGuard {
  /// The number of removed files and links whose content has a new name.
  private(set) var renamedFiles = 0
  private var limit: DeletionLimit?
  private var tally: DeletionTally?

  init(_ content: DirectoryContent, isGuarded: Bool, tally: DeletionTally?) {
    self.tally = tally
    if isGuarded { limit = DeletionLimit(files: content.files, records: content.tree.count) }
  }

  mutating func waive() { (limit, tally) = (nil, nil) }

  /// Counts the staged removals of a round.
  ///
  /// - Parameter changed: the paths of all files and links that the pull has changed.
  /// - Throws: `.tooManyDeletions`.
  mutating func check(_ staged: StagedChanges, changed: Set<[UInt8]>, in reported: PendingContent)
    throws(SyncLocalError)
  {
    // A file that becomes a directory does not count as deleted.
    let removed = staged.removals.values.filter { reported[$0.path + [UInt8(ascii: "/")]] == nil }
    guard !removed.isEmpty else { return }
    var newNames: [Int: Int] = [:]
    for entry in changed.compactMap({ reported[$0] }) { newNames[Self.key(of: entry), default: 0] += 1 }
    for (key, names) in staged.newNames { newNames[key, default: 0] += names.count { reported[$0] == nil } }
    var deleted: [DirectoryEntry] = []
    for entry in removed {
      let key = Self.key(of: entry)
      if entry.kind != .directory, newNames[key, default: 0] > 0 {
        newNames[key, default: 0] -= 1
      } else {
        deleted.append(entry)
      }
    }
    renamedFiles += removed.count - deleted.count
    if limit != nil { Self.removeEdited(from: &deleted, changed: changed, unclaimed: newNames, in: reported) }
    if deleted.count < removed.count { deleted.removeAll { $0.kind == .directory } }
    try limit?.check(
      files: deleted.count { $0.kind != .directory }, records: deleted.reduce(0) { $0 + $1.recordCount },
      noun: "files")
    try tally?.count(removing: removed, leaving: reported)
  }

  /// - Parameter unclaimed: by key, how many written files account for no removed one yet.
  private static func removeEdited(
    from deleted: inout [DirectoryEntry], changed: Set<[UInt8]>, unclaimed: [Int: Int],
    in reported: PendingContent
  ) {
    guard deleted.contains(where: { $0.contentKey != nil }) else { return }
    var unclaimed = unclaimed
    var samples: [EditedCopies.Sample] = []
    for entry in changed.sorted(by: { KeyOrder.precedes($0, $1) }).compactMap({ reported[$0] }) {
      guard let key = entry.contentKey, unclaimed[key, default: 0] > 0 else { continue }
      unclaimed[key, default: 0] -= 1
      samples.append(EditedCopies.Sample(entry.contentIDs[...]))
    }
    var copies = EditedCopies(among: samples)
    deleted = deleted.sorted { KeyOrder.precedes($0.path, $1.path) }
      .filter { copies.takeCopy(of: $0.contentIDs[...]) == nil }
  }

  private static func key(of entry: DirectoryEntry) -> Int {
    entry.contentKey ?? DirectoryKey.name(of: entry.path).hashValue
  }
}
