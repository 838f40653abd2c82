package import StreamDiffCore

/// Sorts the operations of `push --file`. One file says nothing about the others in the keyspace, so a guarded push
/// refuses to delete any of them, however few, except for the former side files of a database.
struct SingleFileSorter: OperationSorter {
  private let source: DirectorySource
  private let name: [UInt8]
  private let rules: PlanRules
  private var sorter: DirectorySorter<DirectorySource>

  init(_ source: DirectorySource, named name: [UInt8], _ rules: PlanRules) {
    self.source = source
    self.name = name
    self.rules = rules
    sorter = DirectorySorter(source, rules)
  }

  var deletions: DeletionGuard.Round { sorter.deletions }

  mutating func sort(_ operations: [PlannedOperation]) throws -> SortedOperations {
    for operation in operations where operation.change == .delete && rules.deletions == .guarded {
      let path = DirectoryKey.path(of: operation.key)
      guard DirectoryKey.isRecord(operation.key), !path.elementsEqual(name) else { continue }
      if SQLiteUnit.database(ofSideFile: path) == name, try source.hasDatabase(at: name) { continue }
      throw SyncLocalError(
        .tooManyDeletions(count: 1, of: 1),
        "the keyspace also holds \(printable(path)), which --file would delete; nothing has been changed; "
          + "--no-delete keeps it")
    }
    return try sorter.sort(operations)
  }

  mutating func finish() -> SortedOperations { sorter.finish() }
}

extension DirectorySource {
  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    guard let file = location.file, !rules.replacesPredecessor else {
      return DirectorySorter(self, rules) { content.entry($0)?.outwardTarget != nil }
    }
    return SingleFileSorter(self, named: file.name, rules)
  }
}
