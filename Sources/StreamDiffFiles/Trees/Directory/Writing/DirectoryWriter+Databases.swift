import StreamDiffCore

extension DirectoryWriter {
  /// Begins the end of a round.
  func makeCommit() -> RoundCommit {
    RoundCommit(staged, postponed: postponed, leadingTo: reported) { [self] unit in
      let isPending = unit.members.dropLast().contains {
        skipped.contains($0) || refetched.contains($0) && staged.files[$0] == nil
      }
      return keptFiles.reasonToKeep(unit) ?? (isPending ? RoundCommit.incompleteUnit : nil)
    }
  }

  /// A commit also deletes logs that the pull had meant to keep.
  func note(deleted paths: [[UInt8]]) {
    deletedFiles.formUnion(paths)
    changedFiles.formUnion(paths)
    for path in paths { kept[path] = nil }
  }

  /// Removes the logs that only the destination has, or else lists their databases as skipped. Such a log changes what SQLite
  /// reads, even if the database file is equal to the keyspace's and no session has touched it.
  func settleStrayLogs() throws {
    for found in keptFiles.databasesWithStrayLogs(keeping: kept.keys, in: { reported[$0] != nil }) {
      guard let unit = DatabaseUnit(including: found.path, in: disk.tree, isLocking: true),
        !unit.members.contains(where: skipped.contains)
      else { continue }
      var commit = makeCommit()
      if let reason = try commit.commit(unit) { skipped.add(unit.path, reason) }
      note(deleted: commit.deleted)
      try disk.clearMark()
    }
  }

  /// The logs that the pull would not fetch, although it has their databases.
  var excludedLogs: [[UInt8]] {
    guard staged.keepsDatabasesWhole, !rules.exclusions.isEmpty else { return [] }
    return reported.content.entries.filter { DatabaseUnit.mayInclude($0.path, size: $0.file?.size) }.flatMap {
      entry in
      SQLiteLog.suffixes.map { entry.path + $0.utf8 }.filter {
        rules.exclusions.contains($0) && DatabaseUnit.isDatabase(entry.path, in: disk.tree)
      }
    }
  }
}
