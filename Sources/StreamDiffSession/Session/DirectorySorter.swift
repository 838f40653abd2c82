public import StreamDiffCore

/// Puts the operations on a directory into an order in which a session that breaks off anywhere leaves every file at
/// the receiver as it was or as it is to be:
///
/// - a file's parts and pieces, then its record: the record switches it from old to new;
/// - the records of a SQLite database and of its side files together, after all their content;
/// - deletions at the end of the round (`SortedOperations.Stage`);
/// - where a directory takes the name of a file, or a file that of a directory, the old goes before the new comes. For a
///   moment there is nothing of that name, and never both.
public struct DirectorySorter<Source: SyncSource>: OperationSorter {
  private let source: Source
  private let rules: PlanRules
  /// Whether the source has a link at a path that leaves the tree. Only the push of a directory asks: a copy of a keyspace
  /// takes the links that a push was allowed to store.
  private let isOutsideLink: @Sendable ([UInt8]) -> Bool
  public private(set) var deletions = DeletionGuard.Round(isDirectory: true)

  /// A record whose content is still coming.
  private var record: PlannedOperation?
  /// Whether `record` is a link that leaves the tree, so that the pieces which it replaces count as deleted.
  private var isRecordOutsideLink = false
  /// The path whose record is deleted: what follows under it goes or stays with it.
  private var deleted: [UInt8]?
  private var isDeletionSkipped = false
  /// Whether `deleted` is a former side file of a database, which the guard does not count.
  private var isDeletedSideFile: Bool = false
  /// Directories to delete unless something beneath them stays; each lies in the one before.
  private var directories: [PlannedOperation] = []
  /// The last directory that was found to be free of a file of the source.
  private var freeDirectory: [UInt8] = []
  private var names = TakenNames()

  public init(_ source: Source, _ rules: PlanRules) {
    self.init(source, rules) { _ in false }
  }

  package init(_ source: Source, _ rules: PlanRules, isOutsideLink: @escaping @Sendable ([UInt8]) -> Bool) {
    (self.source, self.rules, self.isOutsideLink) = (source, rules, isOutsideLink)
    deletions.plan.isTargetOneFile = rules.replacesPredecessor
  }

  public mutating func sort(_ operations: [PlannedOperation]) throws -> SortedOperations {
    var sorted = SortedOperations()
    for operation in operations {
      try sort(operation, DirectoryKey.path(of: operation.key), into: &sorted)
    }
    return sorted
  }

  public mutating func finish() -> SortedOperations {
    var sorted = SortedOperations()
    releaseRecord(&sorted)
    names.leave(before: nil).forEach { send($0, into: &sorted) }
    leaveDirectories(before: nil, into: &sorted)
    return sorted
  }

  /// Deletes what counts as a deletion.
  private mutating func delete(
    _ operation: PlannedOperation, isFile: Bool, _ stage: SortedOperations.Stage,
    into sorted: inout SortedOperations
  ) {
    if rules.deletions == .guarded { deletions.delete(operation.key, isFile: isFile) }
    sorted.later.append((operation, stage))
  }

  private mutating func sort(
    _ operation: PlannedOperation, _ path: ArraySlice<UInt8>, into sorted: inout SortedOperations
  ) throws {
    if let record, !DirectoryKey.path(of: record.key).elementsEqual(path) { releaseRecord(&sorted) }
    names.leave(before: path).forEach { send($0, into: &sorted) }
    let isRecord = DirectoryKey.isRecord(operation.key)
    if operation.change != .delete {
      guard isRecord else { return sorted.now.append((operation, true)) }
      if operation.expectation == .absent, !DirectoryKey.isDirectory(operation.key.dropLast()) {
        deletions.added += 1
      }
      record = operation
      isRecordOutsideLink =
        rules.deletions == .guarded && operation.expectation != .absent && isOutsideLink(Array(path))
      return
    }
    leaveDirectories(before: path, into: &sorted)
    if isRecord {
      try sortDeletedRecord(operation, Array(path), into: &sorted)
    } else if let deleted, path.elementsEqual(deleted) {
      if isDeletionSkipped {
        sorted.skipped += 1
      } else if isDeletedSideFile {
        sorted.later.append((operation, .contents))
      } else {
        delete(operation, isFile: false, .contents, into: &sorted)
      }
    } else if rules.exclusions.contains(path) {
      sorted.skipped += 1
    } else if record != nil, isRecordOutsideLink {
      deletions.hollow(Array(path))
      delete(operation, isFile: false, .contents, into: &sorted)
    } else {
      sorted.later.append((operation, .contents))  // of a file that has new content, or of none
    }
  }

  private mutating func sortDeletedRecord(
    _ operation: PlannedOperation, _ path: [UInt8], into sorted: inout SortedOperations
  ) throws {
    let isFile = !DirectoryKey.isDirectory(path)
    if isFile { deletions.extra += 1 }
    deleted = path
    // SQLite would apply an old log to the new database, so nothing spares it. A release leaves the decision to its guard.
    let database = rules.succession == .push ? SQLiteUnit.database(ofSideFile: path) : nil
    isDeletedSideFile = try database.map(source.hasDatabase) ?? false
    isDeletionSkipped = !isDeletedSideFile && rules.leavesAlone(path)
    if isDeletionSkipped, isFile, try source.hasRecord(of: path + [UInt8(ascii: "/")]) {
      guard !rules.exclusions.contains(path) else {
        throw SyncLocalError(
          .inTheWay,
          "\(printable(path)) is excluded and stays in the keyspace, but the source has a directory of that name: "
            + "rename the one or delete the other")
      }
      // A directory of the source takes its name.
      isDeletionSkipped = false
      names.deletes(path)
      return sorted.later.append((operation, .removals))
    }
    if isDeletionSkipped {
      guard let file = try fileInTheWay(of: path) else {
        // The directories that hold it stay with it.
        sorted.skipped += 1 + directories.count
        return directories = []
      }
      guard rules.deletions != .none, !rules.exclusions.contains(path) else {
        throw SyncLocalError(
          .inTheWay,
          "\(printable(path)) is to stay in the keyspace, but the source has a file \(printable(file)): "
            + "rename the one or delete the other")
      }
      isDeletionSkipped = false
    }
    names.deletes(path)
    if let database, isDeletedSideFile {
      names.changesSideFile(of: database)
      sorted.later.append((operation, .databases))
    } else if isFile {
      delete(operation, isFile: true, .removals, into: &sorted)
    } else {
      directories.append(operation)
    }
  }

  /// Finds a file of the source that has the name of a directory of `path`, or of `path` itself.
  private mutating func fileInTheWay(of path: [UInt8]) throws -> ArraySlice<UInt8>? {
    for slash in path.indices.reversed() where path[slash] == UInt8(ascii: "/") {
      if freeDirectory.starts(with: path[...slash]) { break }
      if try source.hasRecord(of: Array(path[..<slash])) { return path[..<slash] }
    }
    freeDirectory = path.lastIndex(of: UInt8(ascii: "/")).map { Array(path[...$0]) } ?? []
    return nil
  }

  /// Deletes the directories that do not hold `path`: keys rise, so that nothing that stays can follow in them.
  private mutating func leaveDirectories(before path: ArraySlice<UInt8>?, into sorted: inout SortedOperations)
  {
    while let last = directories.last, path?.starts(with: DirectoryKey.path(of: last.key)) != true {
      directories.removeLast()
      delete(last, isFile: false, .removals, into: &sorted)
    }
  }

  private mutating func releaseRecord(_ sorted: inout SortedOperations) {
    guard let record else { return }
    self.record = nil
    if let released = names.takes(record) { send(released, into: &sorted) }
  }

  private func send(_ released: TakenNames.Released, into sorted: inout SortedOperations) {
    if released.replaces {
      sorted.later.append((released.record, .replacements))
    } else if released.isOfDatabase {
      sorted.later.append((released.record, .databases))
    } else {
      sorted.now.append((released.record, false))
    }
  }
}

/// Tells which records of a round take a name that the receiver has for something else: a directory for a file, or a
/// file for a directory. Paths rise, and between `a` and `a/` others may come (`a-b`), but only such as begin with `a`.
private struct TakenNames {
  struct Released {
    var record: PlannedOperation
    /// Whether it has to wait until what had its name is gone.
    var replaces: Bool
    /// Whether it is a side file, or a database with a side file that changes.
    var isOfDatabase: Bool = false
  }

  /// Files to be deleted, each path the beginning of the next.
  private var deletedFiles: [[UInt8]] = []
  /// The directory that takes a file's name: all beneath it waits with it.
  private var newDirectory: [UInt8]?
  /// Files that are put, each path the beginning of the next. They wait until all paths that begin with theirs have been
  /// seen: those show whether the receiver has a directory of that name, and whether a side file changes.
  private var newFiles: [Released] = []

  /// Notes that all operations on paths before `path` have been seen; `nil`: on all.
  /// - Returns: records that can be sent now.
  mutating func leave(before path: ArraySlice<UInt8>?) -> [Released] {
    func isBeginning(_ name: some Sequence<UInt8>) -> Bool { path?.starts(with: name) == true }
    while let last = deletedFiles.last, !isBeginning(last) { deletedFiles.removeLast() }
    if let directory = newDirectory, !isBeginning(directory) { newDirectory = nil }
    var released: [Released] = []
    while let last = newFiles.last, !isBeginning(DirectoryKey.path(of: last.record.key)) {
      released.append(newFiles.removeLast())
    }
    return released
  }

  /// Notes that the receiver loses what it has at `path`.
  mutating func deletes(_ path: [UInt8]) {
    for index in newFiles.indices {
      let name = DirectoryKey.path(of: newFiles[index].record.key)
      if path.count > name.count, path[name.count] == UInt8(ascii: "/") { newFiles[index].replaces = true }
    }
    if !DirectoryKey.isDirectory(path) { deletedFiles.append(path) }
  }

  mutating func changesSideFile(of database: [UInt8]) {
    let key = DirectoryKey.record(database)
    if let index = newFiles.firstIndex(where: { $0.record.key == key }) {
      newFiles[index].isOfDatabase = true
    }
  }

  /// Notes that `record` is put.
  /// - Returns: the record, once it is known whether it replaces something.
  mutating func takes(_ record: PlannedOperation) -> Released? {
    let path = DirectoryKey.path(of: record.key)
    if newDirectory.map({ path.starts(with: $0) }) == true { return Released(record: record, replaces: true) }
    guard path.isEmpty || path.last == UInt8(ascii: "/") else {
      let database = SQLiteUnit.database(ofSideFile: path)
      if let database { changesSideFile(of: database) }
      newFiles.append(Released(record: record, replaces: false, isOfDatabase: database != nil))
      return nil
    }
    guard record.expectation == .absent, deletedFiles.contains(where: { $0.elementsEqual(path.dropLast()) })
    else {
      return Released(record: record, replaces: false)
    }
    newDirectory = Array(path)
    return Released(record: record, replaces: true)
  }
}

extension SyncSource {
  /// The sorter of a source that may hold either kind of keyspace.
  package func sorter(of kind: KeyspaceKind, _ rules: PlanRules) -> any OperationSorter {
    if kind == .directory { DirectorySorter(self, rules) } else { EntrySorter(rules) }
  }
}
