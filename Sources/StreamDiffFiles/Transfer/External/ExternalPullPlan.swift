import StreamDiffCore

/// What a pull will change in another database.
struct ExternalPullPlan: Sendable {
  var written = 0
  var deleted = 0
  /// The covered entries that the destination has now and that are not due. The deletion guard counts against them.
  var held = 0
  /// Only in a dry run.
  var listed: [PullResult.Change] = []
  /// The keys that the destination cannot take, and those that it holds and a keyspace cannot.
  var skipped: SkippedEntries
  /// The covered entries of the destination after the pull.
  let tree: MerkleTree
  var budget: SpaceBudget?

  var changed: Int { written + deleted }

  /// Blocks.
  init(_ changes: EntryChanges, skipped: SkippedEntries, budget: SpaceBudget?, options: PullOptions) throws {
    self.skipped = skipped
    self.budget = budget
    var changes = changes
    var builder = MerkleTreeBuilder()
    while let entry = try changes.next() {
      if let reason = entry.refusal {
        self.skipped.add(entry.key, reason)
        continue
      }
      let old = entry.isExpiring ? nil : entry.old
      if old != nil { held += 1 }
      let result = entry.new ?? (options.deletions == .none ? old : nil)
      if let result { builder.append(key: result.key, digest: result.digest, valueBytes: result.valueBytes) }
      guard entry.needsWrite, entry.new != nil || options.deletions != .none else { continue }
      if let new = entry.new {
        written += 1
        self.budget?.put(
          entry.key, valueBytes: new.valueBytes, replacing: entry.old?.valueBytes,
          addsDeadline: entry.newDeadline != nil && entry.oldDeadline == nil)
      } else {
        deleted += 1
      }
      if options.isDryRun { listed.append(PullResult.Change(path: entry.key, isDeletion: entry.new == nil)) }
    }
    tree = builder.finish()
  }
}
