import StreamDiffCore

extension PullPatches.Decoded {
  /// Takes back the deletions of partial patches whose content the rest of the pull needs under another name.
  /// - Parameter plan: that of the entire pull.
  func keepingUnfinishedRenames(
    of plan: PullPlan, in before: ComparedContent, _ keyspace: KeyspaceName, _ client: any PullClient
  ) async throws -> Self {
    let (deletions, omitted) = try await FileThreads.run { () throws in
      var deletions = UnfinishedRenames()
      var omitted = Set(plan.changes.lazy.filter { !$0.isDeletion }.map(\.path))
      try content.forEachDifference { operations in
        for operation in operations where DirectoryKey.isRecord(operation.key) {
          let path = Array(operation.key.dropLast())
          omitted.remove(path)
          guard operation.change == .delete, let record = before.record(of: path) else { continue }
          deletions.add(deleted: path, record)
        }
      }
      return (deletions, omitted)
    }
    guard !deletions.isEmpty, (1...UnfinishedRenames.maximumOmitted).contains(omitted.count) else {
      return self
    }
    var renames = deletions
    try await client.forEachRecord(of: omitted.inKeyOrder(), in: keyspace) {
      renames.add(omitted: $1)
    }
    guard !renames.needed.isEmpty else { return self }
    var kept = self
    kept.content = try await FileThreads.run { [needed = renames.needed] () throws in
      // A directory of the patches may have taken the name of such a file.
      try content.replacingLayer(by: content.layer.without(needed)).withoutConflicts()
    }
    return kept
  }
}
