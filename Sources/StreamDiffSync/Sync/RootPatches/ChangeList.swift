import StreamDiffCore

/// The entries at which two contents differ, in key order. Calls block.
///
/// Finding them reads both contents' records, and a directory hashes each key for that. A list that fits its memory is
/// therefore found once. Any other is found again for each use.
package struct ChangeList: Sendable {
  typealias Visit = (_ key: [UInt8], _ old: DigestRecord?, _ new: DigestRecord?) throws -> Void

  /// What a change takes in memory besides its key.
  private static let overheadBytes: Int = 160

  let base: any SyncSource
  let target: any SyncSource
  /// Ascending, and cover all changes.
  let ranges: [KeyRange]
  private var kept: [(old: DigestRecord?, new: DigestRecord?)]?

  package init(from base: any SyncSource, to target: any SyncSource) {
    self.base = base
    self.target = target
    ranges = target.tree.ranges(differingFrom: base.tree)
  }

  /// Finds the changes now, and keeps them unless they need more memory.
  package func keeping(upTo memoryBytes: Int) throws -> ChangeList {
    struct TooLong: Error {}
    var changes: [(old: DigestRecord?, new: DigestRecord?)] = []
    var bytes = 0
    do {
      try forEach { key, old, new in
        bytes += key.count + Self.overheadBytes
        guard bytes <= memoryBytes else { throw TooLong() }
        changes.append((old, new))
      }
    } catch is TooLong {
      return self
    }
    var list = self
    list.kept = changes
    return list
  }

  /// The size of the new values.
  package func putBytes() throws -> Int {
    var bytes = 0
    try forEach { _, _, new in bytes += new?.valueBytes ?? 0 }
    return bytes
  }

  func forEach(_ visit: Visit) throws {
    guard let kept else {
      return try RootPatchContent(source: target).forEachDifference(
        from: RootPatchContent(source: base), in: ranges, visit)
    }
    for (old, new) in kept {
      guard let key = (old ?? new)?.key else { preconditionFailure("a change has neither side") }
      try visit(key, old, new)
    }
  }

  /// Visits the operations that a comparison of the two contents would plan, some at a time.
  func forEachBatch(_ visit: ([PlannedOperation]) throws -> Void) throws {
    var batch: [PlannedOperation] = []
    try forEach { key, old, new in
      batch.append(
        PlannedOperation(
          key: key, change: new.map { .put(valueBytes: $0.valueBytes) } ?? .delete,
          expectation: old.map { .digest($0.digest) } ?? .absent))
      if batch.count == SyncLimits.recordsPerRead { try visit(exchange(&batch, with: [])) }
    }
    if !batch.isEmpty { try visit(batch) }
  }
}
